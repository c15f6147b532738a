package persistence

import (
	"path/filepath"
	"strconv"

	"github.com/leveretmq/leveret/internal/stream"
)

// This file opens the data directories of lower formats than FormatVersion.

// upgradeFormat raises the format version of an older directory to FormatVersion. Existing data is
// not converted; the new number keeps out older versions, which would misread new records.
// pending is true if the disk is full, because a node must be able to start and drain it.
func upgradeFormat(fsys FS) (older, pending bool, err error) {
	b, err := readFile(fsys, formatName, 64)
	if err != nil || string(b) == strconv.Itoa(FormatVersion)+"\n" {
		return false, false, err
	}
	pending, err = tryWriteFormat(fsys)
	return true, pending, err
}

// HadOldFormat reports whether the directory had an older format when the log was opened.
func (l *Log) HadOldFormat() bool { return l.hadOldFormat }

// tryWriteFormat writes FormatVersion. pending is true if the disk is full.
func tryWriteFormat(fsys FS) (pending bool, err error) {
	if err := writeFile(fsys, formatName, []byte(strconv.Itoa(FormatVersion)+"\n")); !IsNoSpace(err) {
		return false, err
	}
	return true, nil
}

// retryFormat completes a pending upgradeFormat, because the taken batches may have records that older versions would
// misread. It lets them pass if the disk is still full, because their settlements may be all that can free it.
func (c *committer) retryFormat() (err error) {
	if l := c.log; l.oldFormat && len(c.batches) > 0 {
		l.oldFormat, err = tryWriteFormat(l.opts.FS)
	}
	return err
}

// plainBucket has the entries of a metadata file up to data format 8, without checksums.
func plainBucket() []byte { return []byte("meta") }

// AddChecksums converts the file in one transaction. It waits until the format number keeps out the earlier versions,
// which would take the file for corrupt.
func (m *boltMeta) AddChecksums() error {
	format, err := readFile(OS(filepath.Dir(m.db.Path())), formatName, 64)
	if err != nil || string(format) != string(formatText())+"\n" {
		return err
	}
	tx, err := m.db.Begin(true)
	if err != nil {
		return err
	}
	defer tx.Rollback() // it does nothing after the commit
	plain, checked := entriesOf(tx)
	if checked {
		return nil
	}
	b, err := tx.CreateBucket(checkedBucket())
	if err == nil {
		err = plain.ForEach(func(key, value []byte) error { return b.Put(key, withChecksum(key, value)) })
	}
	if err == nil {
		err = tx.DeleteBucket(plainBucket())
	}
	if err != nil {
		return err
	}
	return wrapNoSpace(tx.Commit())
}

// hasGapAt reports whether offset lies between p, which was read from c, and the next chunk. Data format 2 allowed
// such gaps within a file.
func (c chunkSpan) hasGapAt(offset uint64, p *stream.Page) bool {
	return p.End <= offset && c.next > offset+1
}

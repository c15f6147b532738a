package persistence

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"
)

// A backup is a tar archive. Its first entry holds the format version. Its last entry, the
// manifest, lists the CRC of every data file; a backup without a manifest is incomplete.
const (
	backupName   = "leveret-backup"
	manifestName = "manifest"
	metaName     = "meta.db"
)

// backupWriter writes a backup archive and builds its manifest.
type backupWriter struct {
	ctx      context.Context
	tar      *tar.Writer
	check    *Checker
	manifest []byte
	buf      []byte
}

func newBackupWriter(ctx context.Context, w io.Writer, check *Checker) *backupWriter {
	return &backupWriter{ctx: ctx, check: check, tar: tar.NewWriter(w), buf: make([]byte, 256<<10)}
}

func (b *backupWriter) begin() error { return b.writeUnlisted(backupName, formatText()) }

func formatText() []byte { return strconv.AppendInt(nil, FormatVersion, 10) }

// writeUnlisted writes an entry without adding it to the manifest.
func (b *backupWriter) writeUnlisted(name string, content []byte) error {
	if err := b.writeHeader(name, int64(len(content))); err != nil {
		return err
	}
	_, err := b.tar.Write(content)
	return err
}

func (b *backupWriter) writeHeader(name string, size int64) error {
	return b.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o600})
}

func (b *backupWriter) writeBytes(name string, content []byte) error {
	return b.writeFile(name, int64(len(content)), bytes.NewReader(content))
}

// writeFile writes an entry of size bytes, read from the concatenation of parts, and adds it to the
// manifest.
func (b *backupWriter) writeFile(name string, size int64, parts ...io.Reader) error {
	if err := b.writeHeader(name, size); err != nil {
		return err
	}
	sum := crc32.New(castagnoli)
	from := &io.LimitedReader{R: contextReader{b.ctx, io.MultiReader(parts...)}, N: size}
	var err error
	if to := io.MultiWriter(b.tar, sum); strings.HasPrefix(name, streamDir) { // the caller has checked the others
		copied := &stickyReader{from: io.TeeReader(from, to)}
		if err = b.check.file(name, size, copied); copied.err != nil && copied.err != io.EOF {
			err = copied.err
		}
	} else {
		_, err = io.CopyBuffer(plainWriter{to}, from, b.buf)
	}
	if err == nil && from.N > 0 {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return fmt.Errorf("copy %s: %w", name, err)
	}
	b.manifest = fmt.Appendf(b.manifest, "%08x %d %s\n", sum.Sum32(), size, name)
	return nil
}

// plainWriter hides every method but Write, so that io.CopyBuffer uses the buffer it is given.
type plainWriter struct{ io.Writer }

// contextReader is a reader that fails once its context is done.
type contextReader struct {
	ctx  context.Context
	from io.Reader
}

func (i contextReader) Read(p []byte) (int, error) {
	if err := i.ctx.Err(); err != nil {
		return 0, err
	}
	return i.from.Read(p)
}

func (b *backupWriter) end() error {
	if err := b.writeUnlisted(manifestName, b.manifest); err != nil {
		return err
	}
	return b.tar.Close()
}

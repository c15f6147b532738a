package persistence

import (
	"encoding/binary"
	"hash/crc32"
	"path/filepath"

	bolt "go.etcd.io/bbolt"
)

// bbolt has no checksums for its data. From data format 9, the entries are in checkedBucket, where each value ends with
// one. No caller sees it, so nothing changes between nodes. A file has only one of the two buckets.

func plainBucket() []byte   { return []byte("meta") }
func checkedBucket() []byte { return []byte("checked") }

func entriesOf(tx *bolt.Tx) (b *bolt.Bucket, checked bool) {
	if b = tx.Bucket(checkedBucket()); b != nil {
		return b, true
	}
	return tx.Bucket(plainBucket()), false
}

// entryChecksum covers the key's length, because the page header that separates a key from its value has no checksum.
func entryChecksum(key, value []byte) uint32 {
	return crc32.Update(crc32.Update(uint32(len(key)), castagnoli, key), castagnoli, value)
}

func withChecksum(key, value []byte) []byte {
	stored := append(make([]byte, 0, len(value)+crc32.Size), value...)
	return binary.LittleEndian.AppendUint32(stored, entryChecksum(key, value))
}

// cutChecksum undoes withChecksum, and reports whether the checksum is right.
func cutChecksum(key, stored []byte) (value []byte, ok bool) {
	n := len(stored) - crc32.Size
	if n < 0 {
		return nil, false
	}
	return stored[:n:n], entryChecksum(key, stored[:n]) == binary.LittleEndian.Uint32(stored[n:])
}

const wrongEntryChecksum = "the value of key %.100q has a wrong checksum"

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

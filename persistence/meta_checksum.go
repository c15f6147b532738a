package persistence

import (
	"encoding/binary"
	"hash/crc32"

	bolt "go.etcd.io/bbolt"
)

// bbolt has no checksums for its data. From data format 9, the entries are in checkedBucket, where each value ends with
// one. No caller sees it, so nothing changes between nodes. A file has only one of the two buckets.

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

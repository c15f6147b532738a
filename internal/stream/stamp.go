package stream

import (
	"encoding/binary"
	"hash/crc32"
)

// A stamp lets a reader use a FormatEntries batch without reading its data. It holds the CRC that the stream protocol
// sends with the data, and a hash of that CRC and of the batch's other fields. It is encoded as the route of the
// batch's record, which all versions store and none interprets.
type stamp [stampSize]byte

const (
	stampSize = 1 + 4 + 8 + 1 // a short string with the CRC and the hash, and an empty one
	// minStampedBytes excludes the batches that are usually merged for delivery, which needs another CRC.
	minStampedBytes = 8 << 10
)

// stampFor returns the stamp of b, if its filters and data have these sizes and its data has this CRC.
func (b *Batch) stampFor(filters, size int, crc uint32) stamp {
	le, fields := binary.LittleEndian, make([]byte, 0, 64)
	for _, v := range [...]uint64{b.Offset, uint64(b.Time), uint64(b.Format), uint64(b.Count), uint64(b.Entries),
		uint64(filters), uint64(size), uint64(crc)} {
		fields = le.AppendUint64(fields, v)
	}
	s := stamp{stampSize - 2}
	le.PutUint32(s[1:], crc)
	le.PutUint64(s[5:], FilterHash(fields))
	return s
}

func (s *stamp) crc() uint32 { return binary.LittleEndian.Uint32(s[1:]) }

// withRoute returns the route of b's record, which it may encode behind header. A batch that was read from a page
// keeps its route, so that replicas store the same bytes.
func (b *Batch) withRoute(header []byte) (route, sameHeader []byte) {
	var s stamp
	switch {
	case b.stamp != nil:
		s = *b.stamp
	case !b.NoNewStamp && b.Format == FormatEntries && len(b.Data) >= minStampedBytes:
		s = b.stampFor(len(b.Filters), len(b.Data), crc32.ChecksumIEEE(b.Data))
	default:
		return emptyRoute, header
	}
	both := append(header, s[:]...)
	return both[len(header):], both[:len(header)]
}

// CRC returns the CRC-32 (IEEE) that Data had when it was published. ok is false if none is stored, or if b is only
// a part of the stored batch.
func (b *Batch) CRC() (crc uint32, ok bool) {
	if b.stamp == nil || *b.stamp != b.stampFor(len(b.Filters), len(b.Data), b.stamp.crc()) {
		return 0, false
	}
	return b.stamp.crc(), true
}

package records

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// Builder appends an uncompressed batch without a producer to a buffer. The caller passes the same
// buffer, as the previous call returned it, to each method. The zero value has no open batch.
type Builder struct {
	start                       int // of the open batch in the buffer
	count                       int
	baseTimestamp, maxTimestamp int64
}

// Size returns the number of bytes that Append would add for r.
func (w *Builder) Size(r *Record) int {
	header, delta := 0, r.Timestamp-w.baseTimestamp
	if w.count == 0 {
		header, delta = HeaderSize, 0
	}
	size := r.size(delta, w.count)
	return header + varintSize(int64(size)) + size
}

// size returns the encoded size of r after its size field.
func (r *Record) size(timestampDelta int64, offsetDelta int) int {
	return 1 + varintSize(timestampDelta) + varintSize(int64(offsetDelta)) + bytesSize(r.Key) + bytesSize(r.Value) +
		varintSize(int64(r.HeaderCount)) + len(r.HeaderData)
}

// Append adds a record, and ignores r.OffsetDelta. If no batch is open, it starts one at offset.
// Otherwise offset must follow that of the previous record.
func (w *Builder) Append(dst []byte, offset uint64, r *Record) []byte {
	if w.count == 0 {
		*w = Builder{start: len(dst), baseTimestamp: r.Timestamp, maxTimestamp: r.Timestamp}
		dst = appendBatchHeader(dst, offset, r.Timestamp)
	}
	delta := r.Timestamp - w.baseTimestamp
	dst = append(binary.AppendVarint(dst, int64(r.size(delta, w.count))), 0)
	dst = binary.AppendVarint(binary.AppendVarint(dst, delta), int64(w.count))
	dst = appendBytes(appendBytes(dst, r.Key), r.Value)
	w.count, w.maxTimestamp = w.count+1, max(w.maxTimestamp, r.Timestamp)
	return append(binary.AppendVarint(dst, int64(r.HeaderCount)), r.HeaderData...)
}

// Finish completes the open batch, if there is one. It ends at the end of dst.
func (w *Builder) Finish(dst []byte) {
	if w.count > 0 {
		Batch(dst[w.start:]).finish(w.count, w.count, w.maxTimestamp)
		w.count = 0
	}
}

// MaxGap is the largest number of offsets that one batch can span.
const MaxGap = math.MaxInt32

// AppendGap appends a batch that spans count offsets, from 1 to MaxGap, and has no records. Kafka's
// log compaction leaves such batches, so consumers continue after them.
func AppendGap(dst []byte, offset uint64, count int) []byte {
	start := len(dst)
	dst = appendBatchHeader(dst, offset, NoTimestamp)
	Batch(dst[start:]).finish(count, 0, NoTimestamp)
	return dst
}

// MarkerSize is the number of bytes that AppendMarker adds.
const MarkerSize = HeaderSize + 17

// AppendMarker is like AppendGap, but the batch has a control record at its first offset: the commit marker of no
// producer.
func AppendMarker(dst []byte, offset uint64, count int) []byte {
	var w Builder
	// The key is a version and the type COMMIT, and the value is a version and a coordinator's epoch.
	dst = w.Append(dst, offset, &Record{Timestamp: NoTimestamp, Key: []byte{0, 0, 0, 1}, Value: make([]byte, 6)})
	b := Batch(dst[w.start:])
	b[attributesAt+1] = transactionalBit | controlBit
	b.finish(count, 1, NoTimestamp)
	return dst
}

// AppendHeader appends a header for Record.HeaderData. A nil value is null.
func AppendHeader[T ~string | ~[]byte](dst []byte, name T, value []byte) []byte {
	return appendBytes(append(binary.AppendVarint(dst, int64(len(name))), name...), value)
}

func appendBatchHeader(dst []byte, offset uint64, timestamp int64) []byte {
	var h [HeaderSize]byte
	binary.BigEndian.PutUint64(h[:], offset)
	binary.BigEndian.PutUint32(h[leaderEpochAt:], math.MaxUint32)
	h[magicAt] = magic
	binary.BigEndian.PutUint64(h[baseTimestampAt:], uint64(timestamp))
	for i := producerIDAt; i < countAt; i++ {
		h[i] = 0xff // the producer's ID, epoch and sequence are -1
	}
	return append(dst, h[:]...)
}

func (b Batch) finish(offsets, count int, maxTimestamp int64) {
	binary.BigEndian.PutUint32(b[lengthAt:], uint32(len(b)-leaderEpochAt))
	binary.BigEndian.PutUint32(b[lastDeltaAt:], uint32(offsets-1))
	binary.BigEndian.PutUint32(b[countAt:], uint32(count))
	b.seal(maxTimestamp)
}

func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return append(dst, 1) // -1
	}
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}

func bytesSize(b []byte) int { return varintSize(int64(len(b))) + len(b) }

func varintSize(v int64) int { return (bits.Len64(uint64(v<<1^v>>63)|1) + 6) / 7 }

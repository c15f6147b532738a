package wire

import (
	"encoding/binary"
	"hash/crc32"
	"math"
)

// HeaderSize is the size of a frame without fields: its size, key and version.
const HeaderSize = 4 + 2 + 2

// Frame is a frame that is being appended to a buffer. Each method returns the extended frame.
type Frame struct {
	b     []byte
	start int // where the frame begins in b
}

// Begin starts a frame at the end of dst.
func Begin(dst []byte, key Key, version uint16) Frame {
	return Frame{dst, len(dst)}.Uint32(0).Uint16(uint16(key)).Uint16(version)
}

// End sets the frame's size, and returns the buffer that now ends with the frame.
func (f Frame) End() []byte {
	binary.BigEndian.PutUint32(f.b[f.start:], uint32(len(f.b)-f.start-4))
	return f.b
}

// Uint8 appends v.
func (f Frame) Uint8(v uint8) Frame { return Frame{append(f.b, v), f.start} }

// Uint16 appends v.
func (f Frame) Uint16(v uint16) Frame { return Frame{binary.BigEndian.AppendUint16(f.b, v), f.start} }

// Uint32 appends v.
func (f Frame) Uint32(v uint32) Frame { return Frame{binary.BigEndian.AppendUint32(f.b, v), f.start} }

// Uint64 appends v.
func (f Frame) Uint64(v uint64) Frame { return Frame{binary.BigEndian.AppendUint64(f.b, v), f.start} }

// Count appends the length of an array.
func (f Frame) Count(n int) Frame { return f.Uint32(uint32(n)) }

// Code appends a response code.
func (f Frame) Code(c Code) Frame { return f.Uint16(uint16(c)) }

// Raw appends b without a length.
func (f Frame) Raw(b []byte) Frame { return Frame{append(f.b, b...), f.start} }

// Text appends a string, of which it keeps the 32,767 bytes that the encoding can hold.
func (f Frame) Text(s string) Frame {
	s = s[:min(len(s), math.MaxInt16)]
	return Frame{append(f.Uint16(uint16(len(s))).b, s...), f.start}
}

// Texts appends an array of strings.
func (f Frame) Texts(all []string) Frame {
	f = f.Count(len(all))
	for _, s := range all {
		f = f.Text(s)
	}
	return f
}

// Properties appends a map of strings.
func (f Frame) Properties(ps Properties) Frame {
	f = f.Count(len(ps))
	for _, p := range ps {
		f = f.Text(p.Key).Text(p.Value)
	}
	return f
}

// OffsetSpec appends an offset specification.
func (f Frame) OffsetSpec(s OffsetSpec) Frame {
	if f = f.Uint16(uint16(s.Type)); s.Type == OffsetAbsolute || s.Type == OffsetTimestamp {
		f = f.Uint64(s.Value)
	}
	return f
}

// AppendHeartbeat appends a Heartbeat frame.
func AppendHeartbeat(dst []byte) []byte { return Begin(dst, Heartbeat, 1).End() }

// AppendConfirm appends a PublishConfirm frame.
func AppendConfirm(dst []byte, publisher uint8, ids []uint64) []byte {
	f := Begin(dst, PublishConfirm, 1).Uint8(publisher).Count(len(ids))
	for _, id := range ids {
		f.b = binary.BigEndian.AppendUint64(f.b, id)
	}
	return f.End()
}

// Chunk is the unit of delivery: consecutive messages, encoded as entries.
type Chunk struct {
	Offset  uint64 // of the first message
	Time    int64  // in Unix milliseconds
	Entries uint16
	Records uint32   // the number of messages; a sub-batch is one entry with many messages
	Data    [][]byte // the entries, in pieces that are concatenated
	CRC     uint32   // of the entries; AppendDeliver computes it if it is 0
}

// The fixed parts of a chunk's header, as RabbitMQ's storage engine Osiris defines it.
const (
	chunkMagic      = 0x50 // magic number 5, version 0
	chunkTypeUser   = 0
	chunkEpoch      = 1 // RabbitMQ counts leaders here, and clients ignore it
	chunkHeaderSize = 48
	chunkCRCAt      = 32 // the position of the CRC, which the length of the data follows
)

// DeliverOverhead is the most bytes that a Deliver frame has in addition to its entries.
const DeliverOverhead = HeaderSize + 1 + 8 + chunkHeaderSize

// AppendDeliverHeader appends the start of a Deliver frame, which size bytes of entries must follow. It ignores c.Data.
func AppendDeliverHeader(dst []byte, version uint16, subscription uint8, committed uint64, c *Chunk, size int) []byte {
	f := Begin(dst, Deliver, version).Uint8(subscription)
	if version >= 2 {
		f = f.Uint64(committed)
	}
	f = f.Uint8(chunkMagic).Uint8(chunkTypeUser).Uint16(c.Entries).Uint32(c.Records)
	f = f.Uint64(uint64(c.Time)).Uint64(chunkEpoch).Uint64(c.Offset)
	f = f.Uint32(c.CRC).Uint32(uint32(size)).Uint64(0) // no trailer and no Bloom filter
	binary.BigEndian.PutUint32(f.b[len(dst):], uint32(len(f.b)-len(dst)-4+size))
	return f.b
}

// AppendDeliver appends a Deliver frame. Only version 2 includes committed, which tells the client
// where the stream ends.
func AppendDeliver(dst []byte, version uint16, subscription uint8, committed uint64, c *Chunk) []byte {
	size := 0
	for _, piece := range c.Data {
		size += len(piece)
	}
	dst = AppendDeliverHeader(dst, version, subscription, committed, c, size)
	data := len(dst)
	for _, piece := range c.Data {
		dst = append(dst, piece...)
	}
	if c.CRC == 0 {
		binary.BigEndian.PutUint32(dst[data-chunkHeaderSize+chunkCRCAt:], crc32.ChecksumIEEE(dst[data:]))
	}
	return dst
}

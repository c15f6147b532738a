package stream

import (
	"encoding/binary"
	"iter"
)

// Format identifies how the messages of a batch are encoded. The values are stored on disk.
type Format uint8

const (
	// FormatMessage is one AMQP 0-9-1 message, as package queue stores it; see Batch.Message.
	FormatMessage Format = 0
	// FormatEntries is a sequence of entries of the RabbitMQ stream protocol; see package entries.
	FormatEntries Format = 1
	// FormatKafka is one Kafka record batch of version 2, still compressed; see package records.
	FormatKafka Format = 2
	// FormatJump stands for offsets that never had a message; see jump.go. Its Count is 1, so use Batch.End.
	FormatJump Format = 253
	// FormatGap stands for messages that were aborted or compacted. It has no data.
	FormatGap Format = 254
	// FormatLost stands for messages that no replica can read. It has no data.
	FormatLost Format = 255
)

// MaxBatchEntries limits the entries of one batch.
const MaxBatchEntries = 512

// Batch is a run of consecutive messages that were published together. It is stored as it arrived,
// and is converted only when another protocol reads it.
type Batch struct {
	Offset  uint64 // offset of the first message
	Time    int64  // when the leader accepted the batch, in Unix milliseconds; see timeline.go
	Count   uint32 // number of messages, at least 1
	Entries uint16 // number of entries in Data; a sub-batch is one entry with many messages
	Format  Format
	// NoNewStamp keeps Record from computing a stamp. It is set in every batch that was read from a page.
	// The flag is not sent to a leader on another node.
	NoNewStamp bool
	stamp      *stamp // the stored one
	// Filters holds the FilterHash of each entry, in 8 little-endian bytes. It is empty if no entry
	// has a filter value.
	Filters []byte
	Data    []byte
}

// End returns the offset after the batch's last message.
func (b *Batch) End() uint64 {
	if b.Format == FormatJump {
		return binary.LittleEndian.Uint64(b.Data[jumpSize-8:])
	}
	return b.Offset + uint64(b.Count)
}

// Message splits the data of a FormatMessage batch. props may start with broker metadata, which
// package queue knows how to remove.
func (b *Batch) Message() (route, props, body []byte, ok bool) { return splitPayload(b.Data) }

// NoFilter is the hash of an entry that has no filter value.
const NoFilter = 0

// FilterHash returns the hash under which a filter value is stored: 64-bit FNV-1a, but never
// NoFilter.
func FilterHash[T ~string | ~[]byte](value T) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(value) {
		h = (h ^ uint64(value[i])) * 1099511628211
	}
	return max(h, 1)
}

// Filter returns the hash of the filter value of entry i, or NoFilter.
func (b *Batch) Filter(i int) uint64 {
	if len(b.Filters) < 8*(i+1) {
		return NoFilter
	}
	return binary.LittleEndian.Uint64(b.Filters[8*i:])
}

// Record is the stored form of a batch. The message store and the segment files hold the same
// payload: Route, the length of Props in 4 little-endian bytes, Props and Body.
type Record struct {
	Offset uint64
	Time   int64
	Count  uint32
	// IsBatch is false for a FormatMessage. Otherwise Props holds the batch header.
	IsBatch            bool
	Route, Props, Body []byte
}

// Size returns the size of the record's payload.
func (r *Record) Size() int { return len(r.Route) + 4 + len(r.Props) + len(r.Body) }

// emptyRoute is the route of a record that holds no AMQP message: two empty short strings.
var emptyRoute = []byte{0, 0}

// IsBatchRoute reports whether a record with this route can be a batch. A large batch can have a stamp as its route.
func IsBatchRoute(route []byte) bool {
	return len(route) == len(emptyRoute) || len(route) == stampSize && route[0] == stampSize-2
}

// batchHeaderSize is the size of a batch header without its filter hashes: the format, the message
// count and the entry count.
const batchHeaderSize = 1 + 4 + 2

// Record returns the stored form of b, which aliases b.Data. It encodes the header into scratch.
func (b *Batch) Record(scratch []byte) Record {
	r := Record{Offset: b.Offset, Time: b.Time, Count: b.Count}
	if b.Format == FormatMessage {
		r.Route, r.Props, r.Body, _ = b.Message()
		return r
	}
	header := binary.LittleEndian.AppendUint32(append(scratch[:0], byte(b.Format)), b.Count)
	header = append(binary.LittleEndian.AppendUint16(header, b.Entries), b.Filters...)
	r.IsBatch, r.Body = true, b.Data
	r.Route, r.Props = b.withRoute(header)
	return r
}

// splitPayload splits the payload of a record.
func splitPayload(p []byte) (route, props, body []byte, ok bool) {
	if len(p) == 0 || len(p) < 2+int(p[0]) {
		return nil, nil, nil, false
	}
	n := 2 + int(p[0]) + int(p[1+int(p[0])])
	if len(p) < n+4 || uint64(binary.LittleEndian.Uint32(p[n:])) > uint64(len(p)-n-4) {
		return nil, nil, nil, false
	}
	end := n + 4 + int(binary.LittleEndian.Uint32(p[n:]))
	return p[:n:n], p[n+4 : end : end], p[end:], true
}

// In a chunk and in a Page, each payload follows a prefix with its size and its time. batchBit is
// set in the size if the record is a batch. Data format 2 wrote a lost message as an empty payload.
const (
	prefixSize = 4 + 8
	batchBit   = 1 << 31
)

// appendRecord appends r with its prefix.
func appendRecord(dst []byte, r *Record) []byte {
	size := uint32(r.Size())
	if r.IsBatch {
		size |= batchBit
	}
	dst = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(dst, size), uint64(r.Time))
	dst = binary.LittleEndian.AppendUint32(append(dst, r.Route...), uint32(len(r.Props)))
	return append(append(dst, r.Props...), r.Body...)
}

// AppendBatchPrefix appends what precedes the payload of a batch's record in a chunk.
func AppendBatchPrefix(dst []byte, size uint32, ms int64) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(dst, size|batchBit), uint64(ms))
}

// decode reads the first record of data into b, except for its offset. It returns the encoded size
// of the record, or 0 if data is empty or malformed.
func (b *Batch) decode(data []byte) (n int) {
	if len(data) < prefixSize {
		return 0
	}
	size := binary.LittleEndian.Uint32(data)
	if uint64(size&^batchBit) > uint64(len(data)-prefixSize) {
		return 0
	}
	n = prefixSize + int(size&^batchBit)
	*b = Batch{Offset: b.Offset, Time: int64(binary.LittleEndian.Uint64(data[4:])), Count: 1, Entries: 1,
		Data: data[prefixSize:n]}
	if size == 0 {
		b.Format = FormatLost
	}
	if size&batchBit == 0 {
		return n
	}
	route, header, body, ok := splitPayload(b.Data)
	if !ok || len(header) < batchHeaderSize || Format(header[0]) == FormatMessage {
		return 0
	}
	if b.NoNewStamp = true; len(route) == stampSize {
		b.stamp = (*stamp)(route)
	}
	b.Format, b.Filters, b.Data = Format(header[0]), header[batchHeaderSize:], body
	b.Count, b.Entries = binary.LittleEndian.Uint32(header[1:]), binary.LittleEndian.Uint16(header[5:])
	if b.Count == 0 || b.Format == FormatJump && len(body) != jumpSize {
		return 0
	}
	return n
}

// Page is the result of one read: consecutive batches in their stored form. A page starts with the
// batch that contains the requested offset, so Offset can be lower than that offset.
type Page struct {
	Offset uint64 // offset of the first message
	End    uint64 // offset after the last message
	Data   []byte
}

// Empty reports whether the page has no messages.
func (p Page) Empty() bool { return p.End <= p.Offset }

// Batches iterates over the page. The batch is valid until the next iteration, and its slices alias
// p.Data.
func (p Page) Batches() iter.Seq[*Batch] {
	return func(yield func(*Batch) bool) {
		b := Batch{Offset: p.Offset}
		for data := p.Data; ; {
			n := b.decode(data)
			if n == 0 {
				return
			}
			end := b.End()
			if !yield(&b) {
				return
			}
			b.Offset, data = end, data[n:]
		}
	}
}

// Valid reports whether Data decodes to exactly the offsets from Offset to End.
func (p Page) Valid() bool {
	whole := p.cut(0, ^uint64(0))
	return whole.End == p.End && len(whole.Data) == len(p.Data)
}

// cut returns the batches of p that end after from and start before to. It ignores p.End.
func (p Page) cut(from, to uint64) Page {
	b, start, at := Batch{Offset: p.Offset}, 0, 0
	for b.Offset < to {
		n := b.decode(p.Data[at:])
		if n == 0 {
			break
		}
		if at, b.Offset = at+n, b.End(); b.Offset <= from {
			start, p.Offset = at, b.Offset
		}
	}
	return Page{Offset: p.Offset, End: b.Offset, Data: p.Data[start:at]}
}

// lostPage returns a page with one batch for the first of the unreadable offsets in r.
func lostPage(r Range, jumps Jumps) Page {
	b := jumps.standIn(r, FormatLost, 0)
	return Page{Offset: r.First, End: b.End(), Data: appendRecord(nil, new(b.Record(nil)))}
}

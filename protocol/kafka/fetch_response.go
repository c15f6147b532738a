package kafka

import (
	"encoding/binary"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// fetchResponse is a response to Fetch. kmsg would copy the records twice more, to join the pages of
// each partition and to encode them, so writeTo passes them to the socket from where they are.
type fetchResponse struct {
	kmsg.FetchResponse // only ErrorCode is used
	request            *kmsg.FetchRequest
	partitions         []fetchedPartition // in the order of the request
	buffers            []*message.Body    // hold the records
	used               int                // bytes of the last buffer
}

// piece is a run of record batches. buffer must be retained for as long as data is used.
type piece struct {
	data   []byte
	buffer *message.Body
}

// reserve returns an empty slice with a capacity of at least size bytes. The buffers grow with the
// response, so a request that waits with few records holds little memory.
func (r *fetchResponse) reserve(pool *message.BodyPool, size int) []byte {
	const smallest, largest = 32 << 10, 1 << 20
	n := len(r.buffers)
	if n == 0 || len(r.buffers[n-1].Bytes())-r.used < size {
		r.buffers, r.used = append(r.buffers, pool.Get(max(size, min(smallest<<min(n, 8), largest)))), 0
	}
	free := r.buffers[len(r.buffers)-1].Bytes()[r.used:]
	return free[:0:len(free)]
}

// keep returns data, which was appended to the result of reserve, as a piece.
func (r *fetchResponse) keep(space, data []byte) piece {
	if len(data) <= cap(space) { // otherwise append has moved it to memory of its own
		r.used += len(data)
	}
	return piece{data, r.buffers[len(r.buffers)-1]}
}

// encoding is true for a flexible version.
type encoding bool

// appendLength appends the length of an array or of bytes.
func (flexible encoding) appendLength(b []byte, n int) []byte {
	if flexible {
		return binary.AppendUvarint(b, uint64(n+1))
	}
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

// appendEnd ends a structure without tagged fields.
func (flexible encoding) appendEnd(b []byte) []byte {
	if flexible {
		return append(b, 0)
	}
	return b
}

// writeTo appends the response, with its size and header, and releases the buffers.
func (r *fetchResponse) writeTo(s *frontend.Segment, h header) {
	be, e := binary.BigEndian, encoding(r.request.IsFlexible())
	sizeAt, before := len(s.Bytes()), s.Size()
	b := be.AppendUint32(be.AppendUint32(s.Bytes(), 0), uint32(h.correlation))
	b = be.AppendUint32(e.appendEnd(b), 0) // the throttle time
	if h.version >= 7 {
		b = be.AppendUint32(be.AppendUint16(b, uint16(r.ErrorCode)), 0) // no session
	}
	b = e.appendLength(b, len(r.request.Topics))
	rest := r.partitions
	for _, t := range r.request.Topics {
		switch {
		case h.version >= firstFetchByID:
			b = append(b, t.TopicID[:]...)
		case r.request.IsFlexible():
			b = append(e.appendLength(b, len(t.Topic)), t.Topic...)
		default:
			b = append(be.AppendUint16(b, uint16(len(t.Topic))), t.Topic...)
		}
		b = e.appendLength(b, len(t.Partitions))
		for i := range t.Partitions {
			p := &rest[i]
			b = be.AppendUint16(be.AppendUint32(b, uint32(p.index)), uint16(p.code))
			b = be.AppendUint64(be.AppendUint64(b, uint64(p.end)), uint64(p.stable()))
			if h.version >= 5 {
				b = be.AppendUint64(b, uint64(p.start))
			}
			b = e.appendLength(b, 0) // no aborted transactions
			if h.version >= 11 {
				b = be.AppendUint32(b, math.MaxUint32) // no preferred replica
			}
			b = e.appendLength(b, p.size)
			for _, piece := range p.pieces {
				if len(piece.data) < frontend.MinRefBytes {
					b = append(b, piece.data...)
				} else {
					s.Extend(b)
					s.AppendRef(piece.data, piece.buffer)
				}
			}
			b = e.appendEnd(b)
		}
		b, rest = e.appendEnd(b), rest[len(t.Partitions):]
	}
	b = e.appendEnd(b)
	s.Extend(b)
	be.PutUint32(b[sizeAt:], uint32(s.Size()-before-4))
	for _, buffer := range r.buffers {
		buffer.Release()
	}
}

package frontend

import (
	"net"

	"github.com/leveretmq/leveret/internal/message"
)

// MinRefBytes is the size from which a body should be written directly from its shared memory, with
// Segment.AppendRef. Smaller bodies should be copied into the segment, because one large write costs
// less than many small ones.
const MinRefBytes = 16 << 10

// maxPooledSegmentBytes is the capacity above which a segment is not reused.
const maxPooledSegmentBytes = 1 << 20

// Segment is a part of a connection's output that is written with one call. It consists of a buffer
// and, at given positions, references to pieces of large bodies. Writer.Lock returns the segment to
// append to, which is valid until the writer is unlocked.
type Segment struct {
	b          []byte
	refs       []ref
	bodies     []*message.Body // the bodies that refs point into; released by reset
	size       int             // bytes in b and all refs together
	deliveries int             // how many of these bytes belong to deliveries
	parts      [][]byte        // reused by writeTo
}

// ref is a piece of a large body that is written between b[:at] and b[at:].
type ref struct {
	at    int
	piece []byte
}

// Bytes returns the buffer, for an encoder to append to. The caller passes the result to Extend.
func (s *Segment) Bytes() []byte { return s.b }

// Extend replaces the buffer with b, which must be the result of appending to Bytes.
func (s *Segment) Extend(b []byte) {
	s.size += len(b) - len(s.b)
	s.b = b
}

// AppendRef appends piece, which is a part of body, without copying it. The segment retains body
// until it has been written.
func (s *Segment) AppendRef(piece []byte, body *message.Body) {
	if n := len(s.bodies); n == 0 || s.bodies[n-1] != body {
		s.bodies = append(s.bodies, body.Retain())
	}
	s.refs = append(s.refs, ref{len(s.b), piece})
	s.size += len(piece)
}

// Size returns the number of bytes in the segment, including referenced ones.
func (s *Segment) Size() int { return s.size }

// maxOvertakenBytes is how many bytes of deliveries confirms may overtake. That is a few messages,
// which cost less to move than to send.
const maxOvertakenBytes = 4 << 10

// overtake moves the confirms that follow the first n bytes to the front, if those n bytes are only
// a few deliveries. A client that publishes and consumes on one connection then receives the confirm
// before the delivery, as with RabbitMQ; tests rely on that. Confirms never overtake replies and
// returned messages, because their order carries meaning.
func (s *Segment) overtake(n int) {
	var confirms [256]byte
	added := len(s.b) - n
	if n == 0 || s.deliveries != n || n > maxOvertakenBytes || added > len(confirms) || len(s.refs) > 0 {
		return
	}
	copy(confirms[:], s.b[n:])
	copy(s.b[added:], s.b[:n])
	copy(s.b, confirms[:added])
}

// KeepOrder keeps the confirms that are being appended from overtaking deliveries. Only the encode function of a
// Confirmer may call it.
func (s *Segment) KeepOrder() { s.deliveries = 0 }

// segmentEnd is the length that a segment had at some time.
type segmentEnd struct{ bytes, refs, size int }

// truncate drops what was appended after end.
func (s *Segment) truncate(end segmentEnd) {
	clear(s.refs[end.refs:])
	s.b, s.refs, s.size = s.b[:end.bytes], s.refs[:end.refs], end.size
}

// writeTo writes the whole segment to nc.
func (s *Segment) writeTo(nc net.Conn) error {
	secure := tlsSocketOf(nc)
	if len(s.refs) == 0 && secure == nil {
		_, err := nc.Write(s.b)
		return err
	}
	s.parts = s.parts[:0]
	at := 0
	for _, r := range s.refs {
		s.parts = append(s.parts, s.b[at:r.at], r.piece)
		at = r.at
	}
	s.parts = append(s.parts, s.b[at:])
	defer clear(s.parts)
	if secure != nil {
		return secure.write(s.size, s.parts)
	}
	parts := net.Buffers(s.parts) // a copy of the slice header, which WriteTo changes
	_, err := parts.WriteTo(nc)
	return err
}

// reset empties s for reuse and releases the bodies that it refers to.
func (s *Segment) reset() {
	for _, b := range s.bodies {
		b.Release()
	}
	clear(s.refs)
	clear(s.bodies)
	s.b, s.refs, s.bodies, s.size, s.deliveries = s.b[:0], s.refs[:0], s.bodies[:0], 0, 0
}

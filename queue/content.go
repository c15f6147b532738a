package queue

import (
	"bytes"
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/message"
)

// A location is a uint64 that tells where a message's contents are. Its top bits select the kind:
//
//	0...                   a position in the log (never 0)
//	10 chunk:30 offset:32  in the queue's arena
//	11 index:62            pending: a message of the batch that is being committed
//
// A pending location never outlives its batch.
const (
	locArena   = 1 << 63
	locPending = 1<<63 | 1<<62
	locKind    = locPending
	chunkBits  = 30
)

func inLog(loc uint64) bool     { return loc&locArena == 0 }
func inArena(loc uint64) bool   { return loc&locKind == locArena }
func isPending(loc uint64) bool { return loc&locKind == locPending }

// Content is a message in its wire encoding. The slices alias memory that the Content does not own,
// so code that keeps the message must copy them. The exception is a Shared body, which can be
// retained by reference.
type Content struct {
	Route  []byte // exchange and routing key, each an AMQP short string
	Props  []byte // property flags and list
	Body   []byte
	Shared *message.Body // reference-counted memory that contains Body; if nil, Body must be copied
	Hidden *string       // broker metadata that consumers must not see; almost always nil
	// Native is the envelope of a message that was published in another protocol than AMQP 0-9-1: a
	// kind byte, and what package convert needs to restore the original around Body. It is opaque here,
	// and usually empty. It stays valid when Route or Props change, but not when Body does.
	Native []byte
}

// Clone returns a copy of c that owns its memory, and so has no Shared body.
func (c *Content) Clone() Content {
	return Content{Route: bytes.Clone(c.Route), Props: bytes.Clone(c.Props), Body: bytes.Clone(c.Body),
		Hidden: c.Hidden, Native: bytes.Clone(c.Native)}
}

// Size returns the number of bytes in the slices of c.
func (c *Content) Size() int { return len(c.Route) + len(c.Props) + len(c.Body) + len(c.Native) }

// contentCache holds the message contents that a queue has in memory.
type contentCache struct {
	arena arena     // contents that are not in the log
	pages pageCache // contents that were read from disk
}

// Native and Hidden are stored in front of the properties, in this order, each after a marker and its
// length as a little-endian uint32. A marker is a flags word that announces no property, so the
// properties of a real message end after it; see message.PropertyView.Scan.
const (
	hiddenMarker = "\x00\x01"
	nativeMarker = "\x00\x03"

	prefixHeaderLen = 2 + 4 // a marker and a length
)

// payloadSize returns the stored size of c. A payload consists of the route, the length of the
// properties as a little-endian uint32, the properties and the body.
func (c *Content) payloadSize() int { return c.headSize() + len(c.Body) }

// headSize returns the size of the payload's head, which is everything except the body.
func (c *Content) headSize() int {
	n := len(c.Route) + 4 + len(c.Props)
	if c.Hidden != nil {
		n += prefixHeaderLen + len(*c.Hidden)
	}
	if len(c.Native) > 0 {
		n += prefixHeaderLen + len(c.Native)
	}
	return n
}

// storedProps returns the properties in their stored form. If Native or Hidden precede them, the result
// is built in *scratch.
func (c *Content) storedProps(scratch *[]byte) []byte {
	if c.Hidden == nil && len(c.Native) == 0 {
		return c.Props
	}
	*scratch = c.appendStoredProps((*scratch)[:0])
	return *scratch
}

func (c *Content) appendStoredProps(dst []byte) []byte {
	if len(c.Native) > 0 {
		dst = binary.LittleEndian.AppendUint32(append(dst, nativeMarker...), uint32(len(c.Native)))
		dst = append(dst, c.Native...)
	}
	if c.Hidden != nil {
		dst = binary.LittleEndian.AppendUint32(append(dst, hiddenMarker...), uint32(len(*c.Hidden)))
		dst = append(dst, *c.Hidden...)
	}
	return append(dst, c.Props...)
}

// appendHead appends the payload without the body to dst.
func (c *Content) appendHead(dst []byte) []byte {
	dst = append(dst, c.Route...)
	if c.Hidden == nil && len(c.Native) == 0 {
		return append(binary.LittleEndian.AppendUint32(dst, uint32(len(c.Props))), c.Props...)
	}
	return c.appendStoredProps(binary.LittleEndian.AppendUint32(dst, uint32(c.headSize()-len(c.Route)-4)))
}

// parseContent splits a stored payload (see payloadSize) into slices that alias it. It returns the
// zero Content if the payload is malformed. That indicates a bug, because the log verifies its
// records.
func parseContent(payload []byte) Content {
	n := routeLen(payload)
	if n == 0 || len(payload) < n+4 {
		return Content{}
	}
	p := n + 4 + int(binary.LittleEndian.Uint32(payload[n:]))
	if p < n+4 || p > len(payload) {
		return Content{}
	}
	props, native, hidden := payload[n+4:p:p], []byte(nil), (*string)(nil)
	if len(props) > prefixHeaderLen && props[0] == 0 {
		props, native, hidden = splitStoredProps(props)
	}
	return Content{Route: payload[:n:n], Props: props, Body: payload[p:], Hidden: hidden, Native: native}
}

// splitStoredProps reverses appendStoredProps.
func splitStoredProps(stored []byte) (props, native []byte, hidden *string) {
	native, props, _ = cutPrefix(stored, nativeMarker)
	value, props, ok := cutPrefix(props, hiddenMarker)
	if ok {
		hidden = new(string(value))
	}
	return props, native, hidden
}

// cutPrefix separates the value after marker from the rest of stored. If stored does not start with
// such a value, all of it is the rest.
func cutPrefix(stored []byte, marker string) (value, rest []byte, ok bool) {
	if len(stored) <= prefixHeaderLen || string(stored[:len(marker)]) != marker {
		return nil, stored, false
	}
	b, n := stored[prefixHeaderLen:], binary.LittleEndian.Uint32(stored[len(marker):])
	if uint64(n) > uint64(len(b)) {
		return nil, stored, false
	}
	return b[:n:n], b[n:], true
}

// routeLen returns the total length of the two short strings at the start of b, or 0 if they are
// truncated.
func routeLen(b []byte) int {
	if len(b) == 0 {
		return 0
	}
	n := 1 + int(b[0])
	if n >= len(b) {
		return 0
	}
	n += 1 + int(b[n])
	if n > len(b) {
		return 0
	}
	return n
}

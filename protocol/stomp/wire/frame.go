// Package wire parses and encodes the frames of STOMP 1.0 to 1.2.
//
// Like RabbitMQ, it treats all versions alike: lines may end with CR LF, and headers are escaped in every frame,
// including CONNECT. Parsing does not allocate once a Parser has seen a similar frame, and encoding appends to the
// caller's buffer.
package wire

import "bytes"

// Key identifies a header that the server interprets in SEND, ACK and NACK, so that finding it needs no search.
type Key uint8

// The keys. Those from Destination on do not become AMQP 0-9-1 headers.
const (
	Other Key = iota
	ContentLength
	Receipt
	Transaction
	ID
	MessageID
	Destination
	ContentType
	ContentEncoding
	Persistent
	Priority
	CorrelationID
	ReplyTo
	Expiration
	AMQPMessageID
	Timestamp
	Type
	UserID
	AppID
	keyCount
)

func keyOf(name []byte) Key {
	switch string(name) {
	case "content-length":
		return ContentLength
	case "receipt":
		return Receipt
	case "transaction":
		return Transaction
	case "id":
		return ID
	case "message-id":
		return MessageID
	case "destination":
		return Destination
	case "content-type":
		return ContentType
	case "content-encoding":
		return ContentEncoding
	case "persistent":
		return Persistent
	case "priority":
		return Priority
	case "correlation-id":
		return CorrelationID
	case "reply-to":
		return ReplyTo
	case "expiration":
		return Expiration
	case "amqp-message-id":
		return AMQPMessageID
	case "timestamp":
		return Timestamp
	case "type":
		return Type
	case "user-id":
		return UserID
	case "app-id":
		return AppID
	}
	return Other
}

// Header is an unescaped header.
type Header struct {
	Key         Key
	Name, Value []byte
}

// Frame is a received frame. Its slices point into the Parser and its input.
type Frame struct {
	Command []byte
	Headers []Header // in the order of the frame; of a repeated header, only the first
	Body    []byte
	Raw     []byte // the whole frame, as it was received

	index [keyCount]uint8 // the position of each key in Headers, counted from 1; 0 if it is absent
}

// Header returns the header with a key other than Other, or nil.
func (f *Frame) Header(k Key) *Header {
	if i := f.index[k]; i > 0 {
		return &f.Headers[i-1]
	}
	return nil
}

// Get returns the value of the header with a key other than Other.
func (f *Frame) Get(k Key) (value []byte, ok bool) {
	if h := f.Header(k); h != nil {
		return h.Value, true
	}
	return nil, false
}

// Lookup returns a copy of the value of any header.
func (f *Frame) Lookup(name string) (value string, ok bool) {
	for i := range f.Headers {
		if h := &f.Headers[i]; string(h.Name) == name {
			return string(h.Value), true
		}
	}
	return "", false
}

// TrimValues removes the leading spaces of all values, which STOMP 1.0 allows.
func (f *Frame) TrimValues() {
	for i := range f.Headers {
		f.Headers[i].Value = bytes.TrimLeft(f.Headers[i].Value, " ")
	}
}

// add adds a header unless the frame already has it.
func (f *Frame) add(name, value []byte) {
	k := keyOf(name)
	if k == Other {
		for i := range f.Headers {
			if bytes.Equal(f.Headers[i].Name, name) {
				return
			}
		}
	} else if f.index[k] > 0 {
		return
	}
	f.Headers = append(f.Headers, Header{k, name, value})
	f.index[k] = uint8(len(f.Headers))
}

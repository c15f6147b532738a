package wire

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/internal/stream/entries"
)

// ErrUnknownCommand means that a client may not send a frame with this key and version.
var ErrUnknownCommand = errors.New("unknown command or version")

// Request is a frame from a client, other than Publish. Its command determines which fields are
// set. It does not alias the frame.
type Request struct {
	Key         Key
	Correlation uint32
	ID          uint8  // of the publisher or the subscription
	Stream      string // or the super stream
	// Name is the publisher's or consumer's reference, the SASL mechanism, the virtual host, the
	// routing key, or the reason of Close.
	Name        string
	Offset      OffsetSpec // StoreOffset sets only the value
	Credit      uint16
	Code        Code
	Properties  Properties // or the arguments of a new stream
	Streams     []string   // of Metadata, or the partitions of a new super stream
	BindingKeys []string
	SASLData    string
	FrameMax    uint32
	Heartbeat   uint32 // in seconds
	Versions    []VersionRange
}

// ParseRequest decodes the fields of a frame.
func ParseRequest(key Key, version uint16, fields []byte) (Request, error) {
	r, d := Request{Key: key}, Decoder{rest: fields}
	if version != 1 {
		return r, ErrUnknownCommand
	}
	switch key {
	case Heartbeat:
	case Credit:
		r.ID, r.Credit = d.Uint8(), d.Uint16()
	case StoreOffset:
		r.Name, r.Stream, r.Offset.Value = d.Text(), d.Text(), d.Uint64()
	case Tune, Tune | Response: // clients differ in the key that they respond with
		r.Key, r.FrameMax, r.Heartbeat = Tune, d.Uint32(), d.Uint32()
	default:
		if r.Correlation = d.Uint32(); !r.decodeCorrelated(&d) {
			return r, ErrUnknownCommand
		}
	}
	return r, d.Finish()
}

// decodeCorrelated decodes the fields after the correlation ID. It returns false for an unknown key.
func (r *Request) decodeCorrelated(d *Decoder) bool {
	switch r.Key {
	case DeclarePublisher:
		r.ID, r.Name, r.Stream = d.Uint8(), d.Text(), d.Text()
	case QueryPublisherSequence, QueryOffset, Route:
		r.Name, r.Stream = d.Text(), d.Text()
	case DeletePublisher, Unsubscribe:
		r.ID = d.Uint8()
	case Subscribe:
		r.ID, r.Stream, r.Offset, r.Credit = d.Uint8(), d.Text(), d.OffsetSpec(), d.Uint16()
		r.Properties = optionalProperties(d)
	case ResolveOffsetSpec:
		r.Stream, r.Offset, r.Properties = d.Text(), d.OffsetSpec(), optionalProperties(d)
	case Create:
		r.Stream, r.Properties = d.Text(), d.Properties()
	case CreateSuperStream:
		r.Stream, r.Streams, r.BindingKeys, r.Properties = d.Text(), d.Texts(), d.Texts(), d.Properties()
	case Delete, Partitions, StreamStats, DeleteSuperStream:
		r.Stream = d.Text()
	case Metadata:
		r.Streams = d.Texts()
	case PeerProperties:
		r.Properties = d.Properties()
	case SASLHandshake:
		d.Raw(d.Len()) // the reference lists a mechanism here, which clients do not send
	case SASLAuthenticate:
		r.Name, r.SASLData = d.Text(), string(d.Bytes())
	case Open:
		r.Name = d.Text()
	case Close:
		r.Code, r.Name = d.Code(), d.Text()
	case ExchangeCommandVersions:
		r.Versions = d.Versions()
	case ConsumerUpdate | Response:
		r.Code, r.Offset = d.Code(), d.OffsetSpec()
		d.Raw(d.Len()) // the reference lists a value for every type of offset
	default:
		return false
	}
	return true
}

// optionalProperties reads a map that clients omit if it is empty.
func optionalProperties(d *Decoder) Properties {
	if d.Len() == 0 {
		return nil
	}
	return d.Properties()
}

// Messages iterates over a Publish frame without allocating. Next sets the exported fields other
// than Publisher and Count. The slices alias the frame.
type Messages struct {
	Publisher uint8
	Count     int // the number of entries in the frame

	ID     uint64 // the publishing ID
	Filter []byte // the filter value; empty if there is none
	Entry  []byte // one message or a sub-batch, encoded as package entries describes

	filtered bool // version 2
	rest     []byte
}

// ParsePublish prepares m for a Publish frame. It verifies that the frame consists of whole entries,
// but does not look into sub-batches. Like RabbitMQ, it accepts more entries than the frame announces:
// the .NET client counts too few after its filter function has thrown.
func (m *Messages) ParsePublish(version uint16, fields []byte) error {
	if version != 1 && version != 2 {
		return ErrUnknownCommand
	}
	if len(fields) < 5 {
		return ErrTruncated
	}
	m.Publisher, m.filtered, m.Filter, m.rest, m.Count = fields[0], version == 2, nil, fields[5:], 0
	for count := binary.BigEndian.Uint32(fields[1:]); uint32(m.Count) < count || len(m.rest) > 0; m.Count++ {
		if !m.Next() {
			return ErrTruncated
		}
	}
	m.rest = fields[5:]
	return nil
}

// Next advances to the next entry. It returns false at the end of the frame.
func (m *Messages) Next() bool {
	b := m.rest
	if len(b) < 8+2 {
		return false
	}
	m.ID, b = binary.BigEndian.Uint64(b), b[8:]
	if m.filtered {
		n := int(int16(binary.BigEndian.Uint16(b)))
		if b = b[2:]; n < -1 || n > len(b) {
			return false
		}
		n = max(n, 0) // -1 stands for null
		m.Filter, b = b[:n], b[n:]
	}
	_, size, ok := entries.Cut(b)
	if ok {
		m.Entry, m.rest = b[:size], b[size:]
	}
	return ok
}

package remote

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Integers in frames are varints, and byte strings are prefixed with their length. Lengths are
// checked against the frame, so no input makes a node allocate more than the frame's size.

// errMalformed is the error for a frame that this version cannot decode.
var errMalformed = errors.New("malformed queue RPC frame")

// parser reads the body of a frame. After the first error all its methods return zero values.
type parser struct{ codec.Reader }

func newParser(body []byte) *parser { return &parser{codec.NewReader(body)} }

func (p *parser) string() string { return string(p.Bytes()) }

// bools reads the flags that message.AppendBits wrote.
func (p *parser) bools(flags ...*bool) {
	b := p.Byte()
	for i, f := range flags {
		*f = b&(1<<i) != 0
	}
}

func (p *parser) table() message.Table {
	t, err := message.ParseFields(p.Bytes())
	if err != nil {
		p.Fail()
	}
	return t
}

// err returns errMalformed if the frame was truncated or invalid, or has unread bytes.
func (p *parser) err() error {
	if p.Failed() || p.More() {
		return errMalformed
	}
	return nil
}

func appendTable(dst []byte, t message.Table) []byte {
	return codec.AppendBytes(dst, message.AppendTable(nil, t)[4:]) // drop the table's own length prefix
}

// Flags that announce the optional parts of a message's content.
const (
	hasHidden = 1 << iota
	hasNative
)

// appendContent appends a message's content.
func appendContent(dst []byte, c *queue.Content) []byte {
	dst = codec.AppendBytes(codec.AppendBytes(codec.AppendBytes(dst, c.Route), c.Props), c.Body)
	flags := len(dst)
	dst = append(dst, 0)
	if c.Hidden != nil {
		dst[flags] |= hasHidden
		dst = codec.AppendBytes(dst, *c.Hidden)
	}
	if len(c.Native) > 0 {
		dst[flags] |= hasNative
		dst = codec.AppendBytes(dst, c.Native)
	}
	return dst
}

// content reads what appendContent wrote. The result aliases the frame.
func (p *parser) content() queue.Content {
	c := queue.Content{Route: p.Bytes(), Props: p.Bytes(), Body: p.Bytes()}
	flags := p.Byte()
	if flags&hasHidden != 0 {
		hidden := p.string()
		c.Hidden = &hidden
	}
	if flags&hasNative != 0 {
		c.Native = p.Bytes()
	}
	return c
}

// appendError appends an error for an AMQP client. err may be nil.
func appendError(dst []byte, err error) []byte {
	if err == nil {
		return append(dst, 0)
	}
	e := new(message.Error)
	if !errors.As(err, &e) {
		e = &message.Error{Code: message.InternalError, Text: err.Error()}
	}
	dst = binary.AppendUvarint(dst, uint64(e.Code))
	return codec.AppendBytes(message.AppendBits(dst, e.Connection, errors.Is(err, queue.ErrNodeDown)), e.Text)
}

func (p *parser) error() error {
	code := message.Code(p.Uvarint())
	if code == 0 {
		return nil
	}
	e := &message.Error{Code: code}
	var nodeDown bool
	if p.bools(&e.Connection, &nodeDown); nodeDown {
		e.Cause = queue.ErrNodeDown
	}
	e.Text = p.string()
	return e
}

// annotation is a call to queue.Batch.Annotate. All annotations of a batch precede its settlements.
type annotation struct {
	consumerID uint32
	deliveryID uint64
	encoded    []byte
}

// appendAnnotations appends an opAnnotate for each annotation of a batch.
func appendAnnotations(dst []byte, p queue.PeerBatch) []byte {
	p.EachAnnotation(func(c *queue.Consumer, id uint64, encoded []byte) {
		dst = annotation{c.RemoteID(), id, encoded}.append(dst)
	})
	return dst
}

func (a annotation) append(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, opAnnotate), uint64(a.consumerID))
	return codec.AppendBytes(binary.AppendUvarint(dst, a.deliveryID), a.encoded)
}

func (p *parser) annotation() annotation {
	return annotation{uint32(p.Uvarint()), p.Uvarint(), p.Bytes()}
}

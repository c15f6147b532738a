package streamtest

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

const (
	initialCredit  uint16 = 10   // chunks per subscription
	offsetAbsolute uint16 = 4    // the type of an offset specification that has an offset
	dataSection           = 0x75 // the descriptor of the AMQP 1.0 section that holds a body
)

// Conn is a connection with at most one publisher. It is not safe for concurrent use, and reads only
// during a call. Calls have no timeout by default. After an error other than a refused request, the
// caller must close it.
type Conn struct {
	// OnUpdate is called when a single active consumer becomes active or inactive. It returns the
	// offset at which an active consumer starts.
	OnUpdate func(subscription byte, active bool) (offset uint64)

	client   Client
	detach   func() bool // from the context of Dial
	confirms []uint64    // received, and not yet returned by Confirm
	chunks   []Chunk     // received, and not yet returned by Next
}

// Dial connects as the user guest to the default virtual host. The connection is dropped when ctx
// ends, which also interrupts a call.
func Dial(ctx context.Context, address string) (*Conn, error) {
	return DialAs(ctx, address, "guest", "guest")
}

// DialAs is Dial for another user.
func DialAs(ctx context.Context, address, user, password string) (*Conn, error) {
	return dial(ctx, address, user, password, false)
}

// DialVerifying is Dial with the client property verifies_crc, which allows the server to use sendfile.
func DialVerifying(ctx context.Context, address string) (*Conn, error) {
	return dial(ctx, address, "guest", "guest", true)
}

func dial(ctx context.Context, address, user, password string, verifiesCRC bool) (*Conn, error) {
	socket, err := testkit.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c := &Conn{client: Client{Conn: socket, untimed: true, verifiesCRC: verifiesCRC}}
	c.detach = context.AfterFunc(ctx, func() { socket.Close() })
	if err := c.client.Open(user, password, "/"); err != nil {
		c.Close()
		return nil, fmt.Errorf("log in at %s: %w", address, err)
	}
	c.client.handle = c.handle
	return c, nil
}

// Close drops the connection.
func (c *Conn) Close() {
	c.detach()
	c.client.Close()
}

// SetTimeout makes calls fail once the given time has passed.
func (c *Conn) SetTimeout(d time.Duration) {
	_ = c.client.SetDeadline(time.Now().Add(d)) // a closed connection fails the next call
}

// DeleteStream deletes a stream.
func (c *Conn) DeleteStream(stream string) error { return c.client.Call(Delete, stream) }

// DeclarePublisher declares the connection's publisher. A name enables deduplication.
func (c *Conn) DeclarePublisher(stream, name string) error {
	return c.client.Call(DeclarePublisher, uint8(0), name, stream)
}

// Publish sends one frame of messages with consecutive publishing IDs. It does not wait for confirms.
func (c *Conn) Publish(firstID uint64, bodies ...[]byte) error {
	fields := []any{uint8(0), uint32(len(bodies))}
	for i, body := range bodies {
		fields = append(fields, firstID+uint64(i), appendFields([]byte{0x00, 0x53, dataSection, 0xb0}, body))
	}
	return c.client.Send(publish, fields...)
}

// PublishWithKey is Publish for one message with a compaction key.
func (c *Conn) PublishWithKey(id uint64, key string, body []byte) error {
	const annotations, map32, symbol32, string32 uint8 = 0x72, 0xd1, 0xb3, 0xb1
	pairs := appendFields(nil, uint32(2), symbol32, []byte("x-kafka-key"), string32, []byte(key))
	message := appendFields([]byte{0x00, 0x53, annotations, map32}, pairs)
	message = appendFields(append(message, 0x00, 0x53, dataSection, 0xb0), body)
	return c.PublishEncoded(id, message)
}

// PublishEncoded sends one message in the encoding of AMQP 1.0.
func (c *Conn) PublishEncoded(id uint64, message []byte) error {
	return c.client.Send(publish, uint8(0), uint32(1), id, message)
}

// Confirm waits for the next confirm and returns its publishing ID.
func (c *Conn) Confirm() (id uint64, err error) {
	for len(c.confirms) == 0 {
		if err := c.client.readFrame(); err != nil {
			return 0, err
		}
	}
	id, c.confirms = c.confirms[0], c.confirms[1:]
	return id, nil
}

// Sequence returns the last publishing ID that a stream has stored for a named publisher, or 0.
func (c *Conn) Sequence(stream, name string) (uint64, error) {
	d, err := c.client.call(QuerySequence, name, stream)
	return d.uint64(), err
}

// StoreOffset stores an offset under a name. The protocol has no response for it.
func (c *Conn) StoreOffset(stream, name string, offset uint64) error {
	return c.client.Send(StoreOffset, name, stream, offset)
}

// Offset returns the offset that is stored under a name, or 0 if there is none.
func (c *Conn) Offset(stream, name string) (uint64, error) {
	d, err := c.client.call(QueryOffset, name, stream)
	if errors.Is(err, NoOffset) {
		return 0, nil
	}
	return d.uint64(), err
}

// Subscribe starts a subscription at the chunk that contains offset. properties holds keys and values
// in turn.
func (c *Conn) Subscribe(subscription byte, stream string, offset uint64, properties ...string) error {
	fields := []any{subscription, stream, offsetAbsolute, offset, initialCredit, uint32(len(properties) / 2)}
	for _, p := range properties {
		fields = append(fields, p)
	}
	return c.client.Call(subscribe, fields...)
}

// Next waits for the next chunk of any subscription, and grants credit for another one.
func (c *Conn) Next() (chunk Chunk, err error) {
	for len(c.chunks) == 0 {
		if err := c.client.readFrame(); err != nil {
			return chunk, err
		}
	}
	chunk, c.chunks = c.chunks[0], c.chunks[1:]
	return chunk, c.client.Send(credit, chunk.Subscription, uint16(1))
}

func (c *Conn) handle(key uint16, d *decoder) error {
	switch key {
	case publishConfirm:
		d.uint8()
		for n := d.uint32(); n > 0 && d.err == nil; n-- {
			c.confirms = append(c.confirms, d.uint64())
		}
		return nil
	case publishError:
		d.take(1 + 4)
		return fmt.Errorf("publishing ID %d was refused: %v", d.uint64(), Code(d.uint16()))
	case deliver:
		chunk, err := parseChunk(d)
		c.chunks = append(c.chunks, chunk)
		return err
	case consumerUpdate:
		correlation, subscription, active := d.uint32(), d.uint8(), d.uint8() != 0
		return c.client.Send(key|response, correlation, codeOK, offsetAbsolute, c.OnUpdate(subscription, active))
	case metadataUpdate:
		return errors.New("the server sent a metadata update")
	case closeKey:
		return closeError(*d)
	}
	return fmt.Errorf("%w: unknown command 0x%02x", ErrMalformed, key)
}

// Chunk is one delivery, with the bodies of consecutive messages.
type Chunk struct {
	Subscription byte
	Offset       uint64 // of the first message
	Bodies       [][]byte
}

// parseChunk decodes version 1 of the Deliver command. It does not support sub-batches.
func parseChunk(d *decoder) (Chunk, error) {
	c := Chunk{Subscription: d.uint8()}
	d.take(2) // version and type
	entries, records := uint32(d.uint16()), d.uint32()
	d.take(16) // timestamp and epoch
	c.Offset = d.uint64()
	checksum, size := d.uint32(), int(d.uint32())
	d.take(8) // the sizes of the trailer and the filter
	data := decoder{rest: d.take(size)}
	if d.err != nil || entries == 0 || entries != records || crc32.ChecksumIEEE(data.rest) != checksum {
		return c, fmt.Errorf("%w: the chunk at offset %d has a wrong size, count or CRC", ErrMalformed, c.Offset)
	}
	for range entries {
		body, ok := parseBody(data.bytes())
		if !ok || data.err != nil {
			return c, fmt.Errorf("%w: the chunk at offset %d has an entry without a body", ErrMalformed, c.Offset)
		}
		c.Bodies = append(c.Bodies, body)
	}
	return c, nil
}

// parseBody returns the joined data sections of an AMQP 1.0 message.
func parseBody(message []byte) (body []byte, ok bool) {
	d := decoder{rest: message}
	for len(d.rest) > 0 && d.err == nil {
		if d.uint16() == 0x0080 { // the long form of a descriptor
			d.take(7)
		}
		section, value := d.uint8(), []byte(nil)
		switch d.uint8() >> 4 { // this half of a type code gives the width of the value's size
		case 0xa, 0xc:
			value = d.take(int(d.uint8()))
		case 0xb, 0xd:
			value = d.bytes()
		}
		if section == dataSection {
			body, ok = append(body, value...), true
		}
	}
	return body, ok && d.err == nil
}

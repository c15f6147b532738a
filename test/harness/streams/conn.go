package streams

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/leveretmq/leveret/internal/testnet"
)

const (
	dialTimeout = 3 * time.Second
	maxFrame    = 64 << 20
	credit      = 10 // chunks per subscription
)

// ErrMetadataUpdate means that the broker has ended the connection's use of a stream.
var ErrMetadataUpdate = errors.New("the broker sent a metadata update")

// Conn is a connection with at most one publisher. It is not safe for concurrent use, and reads only
// during a call. After an error other than a Code, the caller must close it.
type Conn struct {
	// OnUpdate is called when a single active consumer becomes active or inactive. It returns the
	// offset at which an active consumer starts.
	OnUpdate func(subscription byte, active bool) (offset uint64)

	socket      net.Conn
	detach      func() bool // from the context of Dial
	in          *bufio.Reader
	correlation int
	confirms    []uint64 // received, and not yet returned by Confirm
	chunks      []Chunk  // received, and not yet returned by Next
}

// Dial connects as the user guest to the default virtual host. The connection is dropped when ctx
// ends, which also interrupts a call.
func Dial(ctx context.Context, address string) (*Conn, error) {
	socket, err := testnet.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c := &Conn{socket: socket, in: bufio.NewReaderSize(socket, 64<<10)}
	c.detach = context.AfterFunc(ctx, func() { socket.Close() })
	if err := c.login(); err != nil {
		c.Close()
		return nil, fmt.Errorf("log in at %s: %w", address, err)
	}
	return c, nil
}

func (c *Conn) login() error {
	const plain = "\x00guest\x00guest"
	_, err := c.call(keyPeerProperties, frame{}.u32(1).text("product").text("leveret-tests"))
	if err == nil {
		_, err = c.call(keySASLHandshake, nil)
	}
	if err == nil {
		_, err = c.call(keySASLAuthenticate, append(frame{}.text("PLAIN").u32(len(plain)), plain...))
	}
	if err == nil {
		_, err = c.await(keyTune)
	}
	if err == nil { // no heartbeats
		err = c.send(newFrame(keyTune | responseBit).u32(1 << 20).u32(0))
	}
	if err == nil {
		_, err = c.call(keyOpen, frame{}.text("/"))
	}
	return err
}

// Close drops the connection.
func (c *Conn) Close() {
	c.detach()
	c.socket.Close()
}

// SetTimeout makes calls fail once the given time has passed.
func (c *Conn) SetTimeout(d time.Duration) {
	_ = c.socket.SetDeadline(time.Now().Add(d)) // a closed connection fails the next call
}

// DeclarePublisher declares the connection's publisher. A name enables deduplication.
func (c *Conn) DeclarePublisher(stream, name string) error {
	_, err := c.call(keyDeclarePublisher, frame{}.u8(0).text(name).text(stream))
	return err
}

// Publish sends one frame of messages with consecutive publishing IDs. It does not wait for confirms.
func (c *Conn) Publish(firstID uint64, bodies ...[]byte) error {
	f := newFrame(keyPublish).u8(0).u32(len(bodies))
	for i, body := range bodies {
		f = f.u64(firstID + uint64(i)).entry(body)
	}
	return c.send(f)
}

// Confirm waits for the next confirm and returns its publishing ID.
func (c *Conn) Confirm() (id uint64, err error) {
	for len(c.confirms) == 0 {
		if _, _, err := c.receive(); err != nil {
			return 0, err
		}
	}
	id, c.confirms = c.confirms[0], c.confirms[1:]
	return id, nil
}

// Sequence returns the last publishing ID that a stream has stored for a named publisher, or 0.
func (c *Conn) Sequence(stream, name string) (uint64, error) {
	r, err := c.call(keyQuerySequence, frame{}.text(name).text(stream))
	return r.u64(), err
}

// StoreOffset stores an offset under a name. The protocol has no response for it.
func (c *Conn) StoreOffset(stream, name string, offset uint64) error {
	return c.send(newFrame(keyStoreOffset).text(name).text(stream).u64(offset))
}

// Offset returns the offset that is stored under a name, or 0 if there is none.
func (c *Conn) Offset(stream, name string) (uint64, error) {
	r, err := c.call(keyQueryOffset, frame{}.text(name).text(stream))
	if errors.Is(err, codeNoOffset) {
		return 0, nil
	}
	return r.u64(), err
}

// Subscribe starts a subscription at the chunk that contains offset. properties holds keys and values
// in turn.
func (c *Conn) Subscribe(subscription byte, stream string, offset uint64, properties ...string) error {
	f := frame{}.u8(subscription).text(stream).u16(offsetAbsolute).u64(offset).u16(credit).u32(len(properties) / 2)
	for _, p := range properties {
		f = f.text(p)
	}
	_, err := c.call(keySubscribe, f)
	return err
}

// Next waits for the next chunk of any subscription, and grants credit for another one.
func (c *Conn) Next() (chunk Chunk, err error) {
	for len(c.chunks) == 0 {
		if _, _, err := c.receive(); err != nil {
			return chunk, err
		}
	}
	chunk, c.chunks = c.chunks[0], c.chunks[1:]
	return chunk, c.send(newFrame(keyCredit).u8(chunk.Subscription).u16(1))
}

func (c *Conn) send(f frame) error {
	_, err := c.socket.Write(append(frame{}.u32(len(f)), f...))
	return err
}

// call sends a request, and returns the fields that follow the code of its response.
func (c *Conn) call(key uint16, body frame) (fields, error) {
	c.correlation++
	if err := c.send(append(newFrame(key).u32(c.correlation), body...)); err != nil {
		return fields{}, err
	}
	r, err := c.await(key | responseBit)
	if err != nil {
		return r, err
	}
	correlation, code := r.u32(), Code(r.u16())
	switch {
	case correlation != c.correlation || r.short:
		return r, fmt.Errorf("%w: the response to command 0x%02x has a wrong correlation ID", ErrMalformed, key)
	case code != codeOK:
		return r, code
	}
	return r, nil
}

// await reads frames until one has the given key.
func (c *Conn) await(key uint16) (fields, error) {
	for {
		if got, r, err := c.receive(); err != nil || got == key {
			return r, err
		}
	}
}

// receive reads one frame, and processes it unless it is a response.
func (c *Conn) receive() (key uint16, r fields, err error) {
	r.rest = make([]byte, 4)
	if _, err := io.ReadFull(c.in, r.rest); err != nil {
		return 0, r, err
	}
	size := r.u32()
	if size < 4 || size > maxFrame {
		return 0, r, fmt.Errorf("%w: a frame has %d bytes", ErrMalformed, size)
	}
	r.rest = make([]byte, size)
	if _, err := io.ReadFull(c.in, r.rest); err != nil {
		return 0, r, err
	}
	key, _ = r.u16(), r.u16()
	if err = c.process(key, &r); err == nil && r.short {
		err = fmt.Errorf("%w: command 0x%02x is truncated", ErrMalformed, key)
	}
	return key, r, err
}

func (c *Conn) process(key uint16, r *fields) error {
	switch key {
	case keyPublishConfirm:
		r.u8()
		for n := r.u32(); n > 0 && !r.short; n-- {
			c.confirms = append(c.confirms, r.u64())
		}
	case keyPublishError:
		r.take(5)
		return fmt.Errorf("publishing ID %d was refused: %v", r.u64(), Code(r.u16()))
	case keyDeliver:
		chunk, err := parseChunk(r)
		c.chunks = append(c.chunks, chunk)
		return err
	case keyConsumerUpdate:
		correlation, subscription, active := r.u32(), r.u8(), r.u8() != 0
		return c.send(newFrame(key | responseBit).u32(correlation).u16(uint16(codeOK)).
			u16(offsetAbsolute).u64(c.OnUpdate(subscription, active)))
	case keyMetadataUpdate:
		return ErrMetadataUpdate
	case keyClose:
		r.u32()
		return fmt.Errorf("the broker closed the connection: %v", Code(r.u16()))
	case keyTune, keyHeartbeat:
	default:
		if key&responseBit == 0 {
			return fmt.Errorf("%w: unknown command 0x%02x", ErrMalformed, key)
		}
	}
	return nil
}

// Package streamtest is a minimal, synchronous client of the RabbitMQ stream protocol, for tests. It
// shares no code with the server's codec. Client sends single commands, and Conn builds publishers and
// consumers on it.
package streamtest

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"time"
)

// The keys of the commands.
const (
	DeclarePublisher  uint16 = 0x01
	publish           uint16 = 0x02
	publishConfirm    uint16 = 0x03
	publishError      uint16 = 0x04
	QuerySequence     uint16 = 0x05
	subscribe         uint16 = 0x07
	deliver           uint16 = 0x08
	credit            uint16 = 0x09
	StoreOffset       uint16 = 0x0a
	QueryOffset       uint16 = 0x0b
	Create            uint16 = 0x0d
	Delete            uint16 = 0x0e
	metadata          uint16 = 0x0f
	metadataUpdate    uint16 = 0x10
	peerProperties    uint16 = 0x11
	saslHandshake     uint16 = 0x12
	saslAuthenticate  uint16 = 0x13
	tune              uint16 = 0x14
	open              uint16 = 0x15
	closeKey          uint16 = 0x16
	heartbeat         uint16 = 0x17
	consumerUpdate    uint16 = 0x1a
	StreamStats       uint16 = 0x1c
	CreateSuperStream uint16 = 0x1d
	DeleteSuperStream uint16 = 0x1e

	response uint16 = 0x8000
)

// Code is a response code other than OK.
type Code uint16

// Response codes.
const (
	codeOK               Code = 0x01
	AuthenticationFailed Code = 0x08
	VHostAccessRefused   Code = 0x0c
	AccessRefused        Code = 0x10
	NoOffset             Code = 0x13
)

// Error returns the code as the protocol's documentation writes it.
func (c Code) Error() string { return fmt.Sprintf("response code 0x%02x", uint16(c)) }

// ErrMalformed means that the server has violated the protocol. No fault excuses it.
var ErrMalformed = errors.New("malformed frame")

// timeout is exceeded only if the server is stuck.
const timeout = time.Minute

// Client is one connection. It is not safe for concurrent use.
type Client struct {
	net.Conn
	// The server's proposals and its advertised HOST:PORT, which Open sets.
	FrameMax, Heartbeat uint32
	Advertised          string

	published   uint64 // the last publishing ID
	correlation uint32 // of the last request
	in          *bufio.Reader
	pending     []frame
	untimed     bool // the caller sets the deadlines
	verifiesCRC bool // Open tells the server so
	// handle, if set, gets the server's commands, so that await sees only responses.
	handle func(key uint16, body *decoder) error
}

type frame struct {
	key  uint16
	body decoder
}

// Send writes a frame. The fields are unsigned integers, strings, byte slices and string slices. An
// empty map of properties is uint32(0).
func (c *Client) Send(key uint16, fields ...any) error {
	b := appendFields(make([]byte, 4), append([]any{key, uint16(1)}, fields...)...)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	if !c.untimed {
		_ = c.SetWriteDeadline(time.Now().Add(timeout)) // if this fails, so does the write
	}
	_, err := c.Write(b)
	return err
}

func appendFields(b []byte, fields ...any) []byte {
	for _, field := range fields {
		switch v := field.(type) {
		case string:
			b = append(binary.BigEndian.AppendUint16(b, uint16(len(v))), v...)
		case []byte:
			b = append(binary.BigEndian.AppendUint32(b, uint32(len(v))), v...)
		case []string:
			b = binary.BigEndian.AppendUint32(b, uint32(len(v)))
			for _, s := range v {
				b = appendFields(b, s)
			}
		default:
			var err error
			if b, err = binary.Append(b, binary.BigEndian, v); err != nil {
				panic(err) // the test has passed a field of another type
			}
		}
	}
	return b
}

// await returns the next frame with one of the keys, and keeps other frames for later calls. If the
// server sends Close, the error wraps its Code.
func (c *Client) await(keys ...uint16) (frame, error) {
	for n := 0; ; n++ {
		for n == len(c.pending) {
			if err := c.readFrame(); err != nil {
				return frame{}, err
			}
		}
		f := c.pending[n]
		for _, key := range keys {
			if f.key == key {
				c.pending = append(c.pending[:n], c.pending[n+1:]...)
				return f, nil
			}
		}
		if f.key == closeKey {
			return frame{}, closeError(f.body)
		}
	}
}

func closeError(d decoder) error {
	d.uint32()
	return fmt.Errorf("the server closed the connection with %w: %s", Code(d.uint16()), d.string())
}

func (c *Client) readFrame() error {
	if !c.untimed {
		_ = c.SetReadDeadline(time.Now().Add(timeout)) // if this fails, so does the read
	}
	if c.in == nil {
		c.in = bufio.NewReaderSize(c.Conn, 64<<10)
	}
	for {
		var size uint32
		if err := binary.Read(c.in, binary.BigEndian, &size); err != nil {
			return err
		}
		if size < 4 || size > 64<<20 {
			return fmt.Errorf("%w: its size is %d", ErrMalformed, size)
		}
		d := decoder{rest: make([]byte, size)}
		if _, err := io.ReadFull(c.in, d.rest); err != nil {
			return err
		}
		switch key, _ := d.uint16(), d.uint16(); {
		case key == heartbeat:
		case c.handle != nil && key&response == 0:
			err := c.handle(key, &d)
			return cmp.Or(err, d.err)
		default:
			c.pending = append(c.pending, frame{key, d})
			return nil
		}
	}
}

// AwaitClose reports whether the server ends the connection, with or without a Close frame.
func (c *Client) AwaitClose() bool {
	_, err := c.await()
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// Call sends a request and waits for its response. The error is a Code if the server refuses it.
func (c *Client) Call(key uint16, fields ...any) error {
	_, err := c.call(key, fields...)
	return err
}

// call returns the fields that follow the code of the response.
func (c *Client) call(key uint16, fields ...any) (decoder, error) {
	c.correlation++
	if err := c.Send(key, append([]any{c.correlation}, fields...)...); err != nil {
		return decoder{}, err
	}
	f, err := c.await(key | response)
	switch {
	case err != nil:
	case f.body.uint32() != c.correlation:
		err = fmt.Errorf("%w: the response to command 0x%02x has a wrong correlation ID", ErrMalformed, key)
	case key != metadata: // its response has no code
		err = f.body.code()
	}
	return f.body, err
}

// Authenticate logs in with PLAIN, or with EXTERNAL if user and password are empty. On an open
// connection it renews the credentials.
func (c *Client) Authenticate(user, password string) error {
	if user == "" && password == "" {
		return c.Call(saslAuthenticate, "EXTERNAL", []byte{})
	}
	return c.Call(saslAuthenticate, "PLAIN", []byte("\x00"+user+"\x00"+password))
}

// Open performs the handshake, and turns heartbeats off.
func (c *Client) Open(user, password, vhost string) error {
	peer := []any{uint32(1), "product", "leveret-tests"}
	if c.verifiesCRC {
		peer = []any{uint32(2), "product", "leveret-tests", "verifies_crc", "true"}
	}
	err := c.Call(peerProperties, peer...)
	if err == nil {
		err = c.Call(saslHandshake)
	}
	if err == nil {
		err = c.Authenticate(user, password)
	}
	if err != nil {
		return err
	}
	f, err := c.await(tune)
	if err != nil {
		return err
	}
	c.FrameMax, c.Heartbeat = f.body.uint32(), f.body.uint32()
	if err := cmp.Or(f.body.err, c.Send(tune, c.FrameMax, uint32(0))); err != nil {
		return err
	}
	d, err := c.call(open, vhost)
	if err != nil {
		return err
	}
	properties := map[string]string{}
	for n := d.uint32(); n > 0 && d.err == nil; n-- {
		key := d.string()
		properties[key] = d.string()
	}
	c.Advertised = net.JoinHostPort(properties["advertised_host"], properties["advertised_port"])
	return d.err
}

// Members returns the HOST:PORT of a stream's leader and of its other replicas.
func (c *Client) Members(stream string) (leader string, replicas []string, err error) {
	d, err := c.call(metadata, []string{stream})
	if err != nil {
		return "", nil, err
	}
	nodes := map[uint16]string{}
	for n := d.uint32(); n > 0 && d.err == nil; n-- {
		reference := d.uint16()
		nodes[reference] = net.JoinHostPort(d.string(), strconv.Itoa(int(d.uint32())))
	}
	d.uint32()
	d.string()
	if err := d.code(); err != nil {
		return "", nil, err
	}
	leader = nodes[d.uint16()]
	for n := d.uint32(); n > 0 && d.err == nil; n-- {
		replicas = append(replicas, nodes[d.uint16()])
	}
	return leader, replicas, d.err
}

// Publish sends a message with publisher 0, which the caller has declared, and waits for its confirm.
func (c *Client) Publish(body string) error {
	c.published++
	if err := c.Send(publish, uint8(0), uint32(1), c.published, []byte(body)); err != nil {
		return err
	}
	f, err := c.await(publishConfirm, publishError, metadataUpdate)
	switch {
	case err != nil, f.key == publishConfirm:
		return err
	case f.key == publishError:
		f.body.take(1 + 4 + 8)
	}
	return Code(f.body.uint16())
}

// Subscribe creates subscription 0 at the first offset, with credit for 100 chunks.
func (c *Client) Subscribe(stream string) error {
	return c.Call(subscribe, uint8(0), stream, uint16(1), uint16(100), uint32(0))
}

// Chunk waits for a delivery and returns its encoded entries. After a MetadataUpdate, the error is its
// Code.
func (c *Client) Chunk() (string, error) {
	f, err := c.await(deliver, metadataUpdate)
	switch {
	case err != nil:
		return "", err
	case f.key == metadataUpdate:
		return "", Code(f.body.uint16())
	}
	f.body.take(1 + 48) // the subscription and the chunk header
	return string(f.body.rest), f.body.err
}

// decoder holds the unread part of a frame. Past the end it returns zeros and sets err.
type decoder struct {
	rest []byte
	err  error
}

func (d *decoder) take(n int) (b []byte) {
	if n > len(d.rest) {
		d.rest, d.err = nil, fmt.Errorf("%w: it is truncated", ErrMalformed)
		return make([]byte, 8)
	}
	b, d.rest = d.rest[:n], d.rest[n:]
	return b
}

// code reads a response code, and returns nil for OK.
func (d *decoder) code() error {
	if code := Code(d.uint16()); code != codeOK {
		return cmp.Or(d.err, error(code))
	}
	return nil
}

func (d *decoder) uint8() uint8   { return d.take(1)[0] }
func (d *decoder) uint16() uint16 { return binary.BigEndian.Uint16(d.take(2)) }
func (d *decoder) uint32() uint32 { return binary.BigEndian.Uint32(d.take(4)) }
func (d *decoder) uint64() uint64 { return binary.BigEndian.Uint64(d.take(8)) }
func (d *decoder) bytes() []byte  { return d.take(int(d.uint32())) }
func (d *decoder) string() string { return string(d.take(int(d.uint16()))) }

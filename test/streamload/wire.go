package streamload

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"
)

// Command keys of the RabbitMQ stream protocol.
const (
	keyDeclarePublisher = 1
	keyPublish          = 2
	keyConfirm          = 3
	keySubscribe        = 7
	keyDeliver          = 8
	keyCredit           = 9
	keyCreate           = 13
	keyDelete           = 14
	keyMetadata         = 15
	keyPeerProperties   = 17
	keySASLHandshake    = 18
	keySASLAuthenticate = 19
	keyTune             = 20
	keyOpen             = 21
	keyHeartbeat        = 23
	responseBit         = 0x8000

	codeOK   = 1
	frameMax = 1 << 20
	// RabbitMQ does not apply frameMax to deliveries.
	largestFrame = 256 << 20
	ioTimeout    = 60 * time.Second
)

var be = binary.BigEndian

// frame is an outgoing frame, or part of one.
type frame []byte

func (f frame) begin(key uint16) frame { return f[:0].u32(0).u16(key).u16(1) }
func (f frame) u8(v byte) frame        { return append(f, v) }
func (f frame) u16(v uint16) frame     { return be.AppendUint16(f, v) }
func (f frame) u32(v int) frame        { return be.AppendUint32(f, uint32(v)) }
func (f frame) u64(v int) frame        { return be.AppendUint64(f, uint64(v)) }
func (f frame) text(s string) frame    { return append(f.u16(uint16(len(s))), s...) }

// fields reads an incoming frame. Past the end it returns zeros and sets short.
type fields struct {
	b     []byte
	short bool
}

func (r *fields) take(n int) []byte {
	if n > len(r.b) {
		r.b, r.short = nil, true
		return make([]byte, 8)
	}
	v := r.b[:n]
	r.b = r.b[n:]
	return v
}
func (r *fields) u16() int     { return int(be.Uint16(r.take(2))) }
func (r *fields) u32() int     { return int(be.Uint32(r.take(4))) }
func (r *fields) u64() int     { return int(be.Uint64(r.take(8))) }
func (r *fields) text() string { return string(r.take(r.u16())) }

// A conn is a client connection. One goroutine may send while another reads.
type conn struct {
	net.Conn
	in          *bufio.Reader
	buf         []byte
	correlation int
}

// dial connects and logs in. Only loopback is allowed, also for addresses the broker advertises.
func dial(addr string, properties ...string) (*conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if host == "localhost" {
		host = "127.0.0.1"
	}
	if err != nil || !net.ParseIP(host).IsLoopback() {
		return nil, fmt.Errorf("%q is not a loopback address; set stream.advertised_host = localhost", addr)
	}
	nc, err := net.DialTimeout("tcp", net.JoinHostPort(host, port), ioTimeout)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: nc, in: bufio.NewReaderSize(nc, 256<<10)}
	if err := c.login(properties); err != nil {
		c.Close()
		return nil, fmt.Errorf("log in at %s: %w", addr, err)
	}
	return c, nil
}

// login sends the client properties, which are pairs of key and value, and opens the default virtual host.
func (c *conn) login(properties []string) error {
	table := frame{}.u32(1 + len(properties)/2).text("product").text("streamload")
	for _, s := range properties {
		table = table.text(s)
	}
	if err := c.call(keyPeerProperties, table); err != nil {
		return err
	}
	if err := c.call(keySASLHandshake, nil); err != nil {
		return err
	}
	const plain = "\x00guest\x00guest"
	if err := c.call(keySASLAuthenticate, append(frame{}.text("PLAIN").u32(len(plain)), plain...)); err != nil {
		return err
	}
	if _, err := c.expect(keyTune); err != nil {
		return err
	}
	if err := c.send(frame{}.begin(keyTune | responseBit).u32(frameMax).u32(0)); err != nil {
		return err
	}
	return c.call(keyOpen, frame{}.text("/"))
}

func (c *conn) send(f frame) error {
	be.PutUint32(f, uint32(len(f)-4))
	_ = c.SetWriteDeadline(time.Now().Add(ioTimeout)) // a failure surfaces in Write
	_, err := c.Write(f)
	return err
}

// expect reads the next frame, which must have that key. The result is valid until the next call.
func (c *conn) expect(key int) (fields, error) {
	for {
		_ = c.SetReadDeadline(time.Now().Add(ioTimeout)) // a failure surfaces in Peek
		head, err := c.in.Peek(8)
		if err != nil {
			return fields{}, err
		}
		size, got := 4+int(be.Uint32(head)), int(be.Uint16(head[4:]))
		if size < 8 || size > largestFrame {
			return fields{}, fmt.Errorf("frame of %d bytes", size)
		}
		if size > len(c.buf) {
			c.buf = make([]byte, 2*size)
		}
		if _, err := io.ReadFull(c.in, c.buf[:size]); err != nil {
			return fields{}, err
		}
		if got == key {
			return fields{b: c.buf[8:size]}, nil
		}
		if got != keyHeartbeat {
			return fields{}, fmt.Errorf("got command %#x (% x), want %#x", got, c.buf[8:min(size, 40)], key)
		}
	}
}

func (c *conn) request(key uint16, body frame) (fields, error) {
	c.correlation++
	if err := c.send(append(frame{}.begin(key).u32(c.correlation), body...)); err != nil {
		return fields{}, err
	}
	r, err := c.expect(int(key) | responseBit)
	if err == nil && r.u32() != c.correlation {
		err = errors.New("wrong correlation id")
	}
	return r, err
}

// call is a request whose response code must be OK.
func (c *conn) call(key uint16, body frame) error {
	r, err := c.request(key, body)
	if code := r.u16(); err == nil && code != codeOK {
		return fmt.Errorf("command %d: response code %d", key, code)
	}
	return err
}

// members returns the addresses of a stream's replicas, the leader first; none while it has no leader.
func (c *conn) members(stream string) ([]string, error) {
	r, err := c.request(keyMetadata, frame{}.u32(1).text(stream))
	if err != nil {
		return nil, err
	}
	brokers := map[int]string{}
	for n := r.u32(); n > 0 && !r.short; n-- {
		ref, host, port := r.u16(), r.text(), r.u32()
		brokers[ref] = net.JoinHostPort(host, strconv.Itoa(port))
	}
	_, _, code, leader := r.u32(), r.text(), r.u16(), brokers[r.u16()]
	if code != codeOK || leader == "" {
		return nil, nil
	}
	addrs := []string{leader}
	for n := r.u32(); n > 0 && !r.short; n-- {
		addrs = append(addrs, brokers[r.u16()])
	}
	return addrs, nil
}

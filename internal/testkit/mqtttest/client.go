package mqtttest

import (
	"bufio"
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Client is one connection. It has no goroutine and answers nothing by itself. Methods without an error result fail
// the test, so only the test's goroutine may call them. One goroutine may call Read while another calls Write.
type Client struct {
	Conn    net.Conn
	Version Version
	Timeout time.Duration // of each read and write; long by default, because only a failing test waits for it
	Connack Packet        // set by Connect and TryConnect

	t       testing.TB
	in      *bufio.Reader
	skipped []Packet // received while Expect waited for another type
	lastID  uint16
	maxSize uint32 // the maximum packet size that TryConnect announced; 0 = none
}

// New returns a client that has sent nothing yet. The connection is closed when the test ends.
func New(t testing.TB, conn net.Conn, v Version) *Client {
	c := &Client{Conn: conn, Version: v, Timeout: 30 * time.Second, t: t, in: bufio.NewReader(conn)}
	t.Cleanup(c.Close)
	return c
}

// Dial is New with a TCP connection to addr.
func Dial(t testing.TB, addr string, v Version) *Client {
	t.Helper()
	conn, err := testkit.Dial(addr)
	if err != nil {
		t.Fatal(err)
	}
	return New(t, conn, v)
}

// Close closes the connection without DISCONNECT.
func (c *Client) Close() { _ = c.Conn.Close() }

// Write sends any bytes.
func (c *Client) Write(b []byte) error {
	_ = c.Conn.SetWriteDeadline(time.Now().Add(c.Timeout)) // the write reports a closed connection
	_, err := c.Conn.Write(b)
	return err
}

// SendRaw sends any bytes.
func (c *Client) SendRaw(b []byte) {
	c.t.Helper()
	if err := c.Write(b); err != nil {
		c.t.Fatal("sending:", err)
	}
}

// Send sends packets in one write.
func (c *Client) Send(packets ...Packet) {
	c.t.Helper()
	var b []byte
	for _, p := range packets {
		b = append(b, p.Encode(c.Version)...)
	}
	c.SendRaw(b)
}

// Read returns the next packet, starting with those that Expect has skipped, or the error of the connection. An
// invalid packet marks the test as failed.
func (c *Client) Read() (Packet, error) {
	c.t.Helper()
	if len(c.skipped) > 0 {
		p := c.skipped[0]
		c.skipped = c.skipped[1:]
		return p, nil
	}
	return c.read()
}

func (c *Client) read() (Packet, error) {
	c.t.Helper()
	_ = c.Conn.SetReadDeadline(time.Now().Add(c.Timeout)) // the read reports a closed connection
	b, err := ReadFrame(c.in)
	if err != nil {
		return Packet{}, err
	}
	p, err := Decode(b, c.Version)
	if err == nil {
		err = CheckFromServer(p, c.Version)
	}
	if err == nil && c.maxSize != 0 && len(b) > int(c.maxSize) {
		err = errors.New("it exceeds the client's maximum packet size")
	}
	if err != nil {
		c.t.Errorf("the server sent an invalid packet, %v: %v", p, err)
	}
	return p, err
}

// Next returns the next packet.
func (c *Client) Next() Packet {
	c.t.Helper()
	p, err := c.Read()
	if err != nil {
		c.t.Fatal("waiting for a packet:", err)
	}
	return p
}

// Expect returns the next packet of type t. It keeps packets of other types for later calls, because deliveries and
// responses arrive in any order, but it fails on an unexpected DISCONNECT.
func (c *Client) Expect(t Type) Packet {
	c.t.Helper()
	for i, p := range c.skipped {
		if p.Type == t {
			c.skipped = append(c.skipped[:i], c.skipped[i+1:]...)
			return p
		}
	}
	for {
		p, err := c.read()
		switch {
		case err != nil:
			c.t.Fatalf("waiting for %v: %v; unread packets: %v", t, err, c.skipped[:min(len(c.skipped), 10)])
		case p.Type == t:
			return p
		case p.Type == Disconnect:
			c.t.Fatalf("waiting for %v: received %v", t, p)
		}
		c.skipped = append(c.skipped, p)
	}
}

// ExpectClose waits until the server closes the connection, and returns the packets that were still unread.
func (c *Client) ExpectClose() []Packet {
	c.t.Helper()
	var packets []Packet
	for {
		p, err := c.Read()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			c.t.Fatalf("the connection is still open; unread packets: %v", packets[:min(len(packets), 10)])
		}
		if err != nil {
			c.Close()
			return packets
		}
		packets = append(packets, p)
	}
}

// ExpectDisconnect waits until the server closes the connection. In 5.0 the last packet must be DISCONNECT with code.
func (c *Client) ExpectDisconnect(code byte) {
	c.t.Helper()
	packets := c.ExpectClose()
	if n := len(packets); c.Version == V5 && (n == 0 || packets[n-1].Type != Disconnect || packets[n-1].Code != code) {
		c.t.Fatalf("want DISCONNECT 0x%02X before the close, received %v", code, packets[max(n-3, 0):])
	}
}

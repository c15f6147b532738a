// Package stomptest is a raw STOMP client for tests. It shares no code with the server, sends frames exactly as it is
// told, and does nothing by itself: it neither acknowledges messages nor sends heart-beats.
package stomptest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Frame is a frame with unescaped headers.
type Frame struct {
	Command string
	Headers [][2]string
	Body    string
}

// NewFrame returns a frame. Each header is "name:value", unescaped.
func NewFrame(command, body string, headers ...string) Frame {
	f := Frame{Command: command, Body: body}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ":")
		f.Headers = append(f.Headers, [2]string{name, value})
	}
	return f
}

// Get returns the value of the first header with a name, or "".
func (f Frame) Get(name string) string {
	for _, h := range f.Headers {
		if h[0] == name {
			return h[1]
		}
	}
	return ""
}

var (
	escaper   = strings.NewReplacer(`\`, `\\`, ":", `\c`, "\n", `\n`, "\r", `\r`)
	unescaper = strings.NewReplacer(`\\`, `\`, `\c`, ":", `\n`, "\n", `\r`, "\r")
)

// Encode returns the bytes of the frame. It adds a content-length only if the body needs one.
func (f Frame) Encode() string {
	var b strings.Builder
	b.WriteString(f.Command + "\n")
	for _, h := range f.Headers {
		b.WriteString(escaper.Replace(h[0]) + ":" + escaper.Replace(h[1]) + "\n")
	}
	if strings.Contains(f.Body, "\x00") && f.Get("content-length") == "" {
		fmt.Fprintf(&b, "content-length:%d\n", len(f.Body))
	}
	return b.String() + "\n" + f.Body + "\x00"
}

// String returns the frame on one line, with at most 200 bytes of its body.
func (f Frame) String() string { return fmt.Sprintf("%s %q %.200q", f.Command, f.Headers, f.Body) }

// Conn is a connection whose methods return errors. One goroutine may read while another writes.
type Conn struct {
	net.Conn
	// Timeout limits each ReadFrame and each write. It is 30 s at first.
	Timeout time.Duration
	// Heartbeats counts the line feeds between frames, apart from the one that RabbitMQ sends after each frame.
	Heartbeats int

	r          *bufio.Reader
	afterFrame bool
}

// NewConn returns a connection over nc. It sends nothing.
func NewConn(nc net.Conn) *Conn {
	return &Conn{Conn: nc, Timeout: 30 * time.Second, r: bufio.NewReader(nc)}
}

// WriteString sends any bytes.
func (c *Conn) WriteString(s string) error {
	_ = c.SetWriteDeadline(time.Now().Add(c.Timeout)) // the write reports a closed socket
	_, err := io.WriteString(c.Conn, s)
	return err
}

// WriteFrame sends a frame; see NewFrame.
func (c *Conn) WriteFrame(command, body string, headers ...string) error {
	return c.WriteString(NewFrame(command, body, headers...).Encode())
}

// ReadFrame returns the next frame. It can be called again after a timeout between two frames.
func (c *Conn) ReadFrame() (f Frame, err error) {
	_ = c.SetReadDeadline(time.Now().Add(c.Timeout)) // the read reports a closed socket
	for f.Command == "" {
		if f.Command, err = c.readUntil('\n'); err != nil {
			return f, err
		}
		if f.Command == "" && !c.afterFrame {
			c.Heartbeats++
		}
		c.afterFrame = false
	}
	for {
		line, err := c.readUntil('\n')
		if err != nil {
			return f, err
		}
		if line == "" {
			break
		}
		name, value, _ := strings.Cut(line, ":")
		f.Headers = append(f.Headers, [2]string{unescaper.Replace(name), unescaper.Replace(value)})
	}
	size, _ := strconv.Atoi(f.Get("content-length")) // 0 if there is none
	body := make([]byte, size)
	if _, err := io.ReadFull(c.r, body); err != nil {
		return f, err
	}
	rest, err := c.readUntil(0)
	if err == nil && size > 0 && rest != "" {
		err = fmt.Errorf("stomptest: %d bytes follow the content-length of a %s frame", len(rest), f.Command)
	}
	f.Body, c.afterFrame = string(body)+rest, true
	return f, err
}

func (c *Conn) readUntil(delimiter byte) (string, error) {
	s, err := c.r.ReadString(delimiter)
	return strings.TrimSuffix(s, string(delimiter)), err
}

// Login sends CONNECT and returns the response, which is an error unless it is CONNECTED. headers take precedence over
// the defaults, which are STOMP 1.2 and guest's credentials.
func (c *Conn) Login(headers ...string) (Frame, error) {
	all := append(append([]string{}, headers...), "accept-version:1.2", "login:guest", "passcode:guest")
	if err := c.WriteFrame("CONNECT", "", all...); err != nil {
		return Frame{}, err
	}
	f, err := c.ReadFrame()
	if err == nil && f.Command != "CONNECTED" {
		err = fmt.Errorf("stomptest: login failed: %v", f)
	}
	return f, err
}

// Client is a Conn whose further methods fail the test after an error. Only the test's goroutine may call them.
type Client struct {
	*Conn
	t testing.TB
}

// New returns a client over nc that has not logged in. The end of the test closes nc.
func New(t testing.TB, nc net.Conn) *Client {
	t.Cleanup(func() { nc.Close() })
	return &Client{NewConn(nc), t}
}

// Dial returns a client that has connected to a TCP address, and has not logged in.
func Dial(t testing.TB, address string) *Client {
	t.Helper()
	nc, err := testkit.Dial(address)
	if err != nil {
		t.Fatal(err)
	}
	return New(t, nc)
}

// Connect logs in as Conn.Login does, and returns c.
func (c *Client) Connect(headers ...string) *Client {
	c.t.Helper()
	if _, err := c.Login(headers...); err != nil {
		c.t.Fatal(err)
	}
	return c
}

// Send sends a frame of any command; see NewFrame.
func (c *Client) Send(command, body string, headers ...string) {
	c.t.Helper()
	if err := c.WriteFrame(command, body, headers...); err != nil {
		c.t.Fatalf("sending %s: %v", command, err)
	}
}

// Do sends a frame with a receipt header, and expects its RECEIPT as the next frame.
func (c *Client) Do(command, body string, headers ...string) {
	c.t.Helper()
	c.Send(command, body, append([]string{"receipt:" + command}, headers...)...)
	c.Expect("RECEIPT", "receipt-id:"+command)
}

// Expect returns the next frame, which must have the command and each of the headers ("name:value").
func (c *Client) Expect(command string, headers ...string) Frame {
	c.t.Helper()
	f, err := c.ReadFrame()
	if err != nil {
		c.t.Fatalf("expected %s %q: %v", command, headers, err)
	}
	matches := f.Command == command
	for _, h := range NewFrame("", "", headers...).Headers {
		matches = matches && f.Get(h[0]) == h[1]
	}
	if !matches {
		c.t.Fatalf("expected %s %q, got %v", command, headers, f)
	}
	return f
}

// ExpectMessage returns the next frame, which must be a MESSAGE with the body and each of the headers.
func (c *Client) ExpectMessage(body string, headers ...string) Frame {
	c.t.Helper()
	f := c.Expect("MESSAGE", headers...)
	if f.Body != body {
		c.t.Fatalf("expected the body %.200q, got %v", body, f)
	}
	return f
}

// ExpectClosed checks that the server closes the connection without a further frame.
func (c *Client) ExpectClosed() {
	c.t.Helper()
	f, err := c.ReadFrame()
	if e, ok := err.(net.Error); err == nil || ok && e.Timeout() {
		c.t.Fatalf("expected the connection to close, got %v, error %v", f, err)
	}
}

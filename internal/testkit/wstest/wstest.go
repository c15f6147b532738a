// Package wstest is a small WebSocket client for tests. Its Conn is a net.Conn, so a test client of any protocol can
// run over it.
package wstest

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/gobwas/ws"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Options describes the handshake. The zero value requests /ws without a subprotocol.
type Options struct {
	Path         string
	Subprotocols []string
	Header       http.Header // such as Origin and Authorization; Host replaces the server's address
	Text         bool        // Write sends text messages instead of binary ones
}

// Conn is a WebSocket connection. Write sends one message, and Read returns the payload of all messages as a byte
// stream. One goroutine may read while others write. A read that has timed out can be repeated. Close closes the
// socket without a close frame.
type Conn struct {
	net.Conn
	// Subprotocol is the one that the server has selected.
	Subprotocol string
	// CloseCode and CloseReason are set when a read has returned io.EOF for a close frame. The code is 1005 if the
	// frame had none.
	CloseCode   int
	CloseReason string

	op      ws.OpCode
	in      *bufio.Reader
	partial []byte // the start of the next frame
	unread  []byte // the rest of the message that Read has begun
}

// StatusError is the server's refusal of a handshake.
type StatusError struct {
	Status int
	Body   string
}

// Error returns the status and the body.
func (e *StatusError) Error() string { return fmt.Sprintf("HTTP status %d: %s", e.Status, e.Body) }

// Dial connects to the path /ws of a TCP address, and offers the subprotocols.
func Dial(address string, subprotocols ...string) (*Conn, error) {
	nc, err := testkit.Dial(address)
	if err != nil {
		return nil, err
	}
	return Upgrade(nc, Options{Subprotocols: subprotocols})
}

// Request returns the HTTP request of a handshake with host.
func (o Options) Request(host string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n",
		cmp.Or(o.Path, "/ws"), cmp.Or(o.Header.Get("Host"), host))
	if len(o.Subprotocols) > 0 {
		fmt.Fprintf(&b, "Sec-WebSocket-Protocol: %s\r\n", strings.Join(o.Subprotocols, ", "))
	}
	_ = o.Header.WriteSubset(&b, map[string]bool{"Host": true}) // a Builder does not fail
	return b.String() + "\r\n"
}

// Upgrade performs the handshake on nc, which may use TLS. It closes nc if that fails.
func Upgrade(nc net.Conn, o Options) (*Conn, error) {
	if _, err := io.WriteString(nc, o.Request(nc.RemoteAddr().String())); err != nil {
		nc.Close()
		return nil, err
	}
	return ReadResponse(nc, o)
}

// ReadResponse is the second half of Upgrade, for a test that has sent the request itself.
func ReadResponse(nc net.Conn, o Options) (*Conn, error) {
	c := &Conn{Conn: nc, op: ws.OpBinary, in: bufio.NewReader(nc)}
	if o.Text {
		c.op = ws.OpText
	}
	nc.SetReadDeadline(time.Now().Add(30 * time.Second))
	defer nc.SetReadDeadline(time.Time{})
	r, err := http.ReadResponse(c.in, nil)
	switch {
	case err != nil:
	case r.StatusCode != http.StatusSwitchingProtocols:
		body, _ := io.ReadAll(r.Body) // the status is what matters
		err = &StatusError{r.StatusCode, strings.TrimSpace(string(body))}
	case r.Header.Get("Sec-WebSocket-Accept") != "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=": // the example of RFC 6455
		err = fmt.Errorf("wrong Sec-WebSocket-Accept in %v", r.Header)
	default:
		c.Subprotocol = r.Header.Get("Sec-WebSocket-Protocol")
		return c, nil
	}
	nc.Close()
	return nil, err
}

// The first byte of a frame is one of these opcodes, plus Final for the last frame of a message.
const (
	Continuation, Text, Binary, Close, Ping, Pong, Final byte = 0, 1, 2, 8, 9, 10, 0x80
)

// Frame returns a masked frame that starts with the byte first.
func Frame(first byte, payload []byte) []byte {
	f := ws.MaskFrame(ws.NewFrame(ws.OpBinary, true, payload))
	b := ws.MustCompileFrame(f)
	b[0] = first
	return b
}

// Write sends b as one message.
func (c *Conn) Write(b []byte) (int, error) {
	if _, err := c.Conn.Write(Frame(Final|byte(c.op), b)); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Read skips pongs, and returns io.EOF for a close frame.
func (c *Conn) Read(b []byte) (int, error) {
	for len(c.unread) == 0 {
		op, payload, err := c.ReadFrame()
		if err != nil {
			return 0, err
		}
		if op != Pong {
			c.unread = payload
		}
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// ReadFrame returns the opcode and payload of the next frame, or io.EOF for a close frame. It must not be mixed with
// Read inside a message. It refuses fragments, which the server does not send.
func (c *Conn) ReadFrame() (op byte, payload []byte, err error) {
	for {
		h, err := ws.ReadHeader(strings.NewReader(string(c.partial[:min(len(c.partial), ws.MaxHeaderSize)])))
		missing := 1
		if err == nil {
			if err := ws.CheckHeader(h, ws.StateClientSide); err != nil || !h.Fin || h.Length > 1<<30 {
				return 0, nil, fmt.Errorf("unexpected frame %+v: %v", h, err)
			}
			if missing = ws.HeaderSize(h) + int(h.Length) - len(c.partial); missing <= 0 {
				return c.takeFrame(h)
			}
		} else if err != io.EOF && err != io.ErrUnexpectedEOF {
			return 0, nil, err
		}
		more := make([]byte, missing)
		n, err := io.ReadFull(c.in, more)
		if c.partial = append(c.partial, more[:n]...); err != nil {
			return 0, nil, err
		}
	}
}

func (c *Conn) takeFrame(h ws.Header) (op byte, payload []byte, err error) {
	payload, c.partial = c.partial[ws.HeaderSize(h):], nil
	if h.OpCode != ws.OpClose {
		return byte(h.OpCode), payload, nil
	}
	code, reason := ws.ParseCloseFrameData(payload)
	c.CloseCode, c.CloseReason = int(cmp.Or(code, ws.StatusNoStatusRcvd)), reason
	return Close, nil, io.EOF
}

package amqp

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"runtime"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// startServer starts a server on an in-memory broker. Both stop when the test ends.
func startServer(t testing.TB, opt Options) *Server {
	t.Helper()
	return startServerWith(t, opt, func(*broker.Options) {})
}

// startServerWith is like startServer, but lets change modify the broker's options.
func startServerWith(t testing.TB, opt Options, change func(*broker.Options)) *Server {
	t.Helper()
	o := broker.Options{Compatibility: "3.10"}
	change(&o)
	b := brokertest.Open(t, o)
	opt.Broker = b
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	s := New(opt)
	t.Cleanup(func() {
		s.Shutdown(context.Background())
		b.Close()
	})
	return s
}

// The limits of package frontend, in bytes of pending output.
const (
	deliveryLimit = 512 << 10
	pendingLimit  = 2 << 20
	tightLimit    = 16 << 10
)

// registry returns the view of s that the management API has.
func (s *Server) registry() *frontend.Registry { return new(frontend.Registry).Add(s.Acceptor) }

// checkPending fails the test if a connection has more than limit bytes of pending output.
func checkPending(t *testing.T, s *Server, limit int) {
	t.Helper()
	for _, v := range s.registry().Connections() {
		if v.Wire.Pending > limit {
			t.Errorf("%d bytes of output are pending, want at most %d", v.Wire.Pending, limit)
		}
	}
}

// awaitAllClosed waits until every connection has closed and its reader has finished closing it.
func awaitAllClosed(s *Server) {
	for len(s.registry().Connections()) > 0 {
		runtime.Gosched()
	}
	s.registry().Settle()
}

// client exchanges raw frames with a server.
type client struct {
	t  testing.TB
	nc net.Conn
	r  *wire.Reader
}

// pipe connects a client through net.Pipe, for tests with a fake clock.
func pipe(t testing.TB, s *Server) *client {
	a, b := net.Pipe()
	s.ServeConn(b)
	t.Cleanup(func() { a.Close() })
	return &client{t, a, wire.NewReader(a)}
}

// dial connects a client over the loopback interface.
func dial(t testing.TB, s *Server) *client {
	t.Helper()
	return dialVia(t, s, func(nc net.Conn) net.Conn { return nc })
}

// dialVia is like dial, but lets change wrap the server's side of the connection.
func dialVia(t testing.TB, s *Server, change func(net.Conn) net.Conn) *client {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	served, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	s.ServeConn(change(served))
	t.Cleanup(func() { nc.Close() })
	return &client{t, nc, wire.NewReader(nc)}
}

// write sends raw bytes.
func (c *client) write(b []byte) {
	c.t.Helper()
	if _, err := c.nc.Write(b); err != nil {
		c.t.Fatalf("write: %v", err)
	}
}

// send sends methods on a channel in one write.
func (c *client) send(ch uint16, ms ...wire.Method) {
	c.t.Helper()
	var b []byte
	for _, m := range ms {
		b = wire.AppendMethod(b, ch, m)
	}
	c.write(b)
}

// appendPublish appends the frames of a message for the default exchange.
func appendPublish(b []byte, ch uint16, key string, body []byte, props ...byte) []byte {
	b = wire.AppendMethod(b, ch, &wire.BasicPublish{RoutingKey: key})
	if props == nil {
		props = []byte{0, 0}
	}
	return wire.AppendBody(wire.AppendHeader(b, ch, uint64(len(body)), props), ch, body, 131072)
}

// next reads the next frame.
func (c *client) next() (wire.FrameHead, []byte, error) {
	h, err := c.r.Head()
	if err != nil {
		return h, nil, err
	}
	payload, err := c.r.Payload()
	return h, payload, err
}

// receive reads the next method frame, skipping heartbeats.
func (c *client) receive() (uint16, wire.Method, error) {
	for {
		h, payload, err := c.next()
		if err != nil {
			return 0, nil, err
		}
		if h.Type == wire.FrameMethod {
			m, err := wire.ParseMethod(payload)
			return h.Channel, m, err
		}
		if h.Type != wire.FrameHeartbeat {
			return 0, nil, errors.New("not a method frame")
		}
	}
}

// want reads the next method, which has to be an M.
func want[M wire.Method](c *client) M {
	c.t.Helper()
	_, m, err := c.receive()
	if err != nil {
		c.t.Fatalf("receive: %v", err)
	}
	got, ok := m.(M)
	if !ok {
		c.t.Fatalf("got %s %+v, want %T", m.Name(), m, got)
	}
	return got
}

// body reads the content that follows a method.
func (c *client) body() []byte {
	c.t.Helper()
	h, payload, err := c.next()
	if err != nil || h.Type != wire.FrameHeader {
		c.t.Fatalf("got frame type %d, %v, want a header", h.Type, err)
	}
	header, err := wire.ParseHeader(payload)
	if err != nil {
		c.t.Fatal(err)
	}
	var body []byte
	for uint64(len(body)) < header.BodySize {
		h, payload, err := c.next()
		if err != nil || h.Type != wire.FrameBody {
			c.t.Fatalf("got frame type %d, %v, want a body", h.Type, err)
		}
		body = append(body, payload...)
	}
	return body
}

// expectClosed waits for the end of the stream.
func (c *client) expectClosed() {
	c.t.Helper()
	for {
		h, _, err := c.next()
		switch {
		case err == nil && h.Type == wire.FrameHeartbeat:
		case err == nil:
			c.t.Fatalf("got frame type %d, want the socket closed", h.Type)
		case errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed), errors.Is(err, io.ErrUnexpectedEOF):
			return
		default:
			return // a reset
		}
	}
}

// allCapabilities returns the client properties of a modern client.
func allCapabilities() message.Table {
	return message.Table{{Name: "capabilities", Value: serverCapabilities()}}
}

// login performs the handshake up to connection.tune.
func (c *client) login(props message.Table) {
	c.t.Helper()
	c.write([]byte(protocolHeader))
	want[*wire.ConnectionStart](c)
	c.send(0, &wire.ConnectionStartOk{ClientProperties: props, Mechanism: "PLAIN", Response: "\x00guest\x00guest", Locale: "en_US"})
	want[*wire.ConnectionTune](c)
}

// open performs the handshake up to connection.open-ok.
func (c *client) open(heartbeat uint16) *client {
	c.t.Helper()
	return c.openWith(allCapabilities(), heartbeat)
}

// openWith is like open, with the given client properties.
func (c *client) openWith(props message.Table, heartbeat uint16) *client {
	c.t.Helper()
	c.login(props)
	c.send(0, &wire.ConnectionTuneOk{ChannelMax: 2047, FrameMax: 131072, Heartbeat: heartbeat},
		&wire.ConnectionOpen{VirtualHost: "/"})
	want[*wire.ConnectionOpenOk](c)
	c.r.SetFrameMax(131072)
	return c
}

// channel opens a channel.
func (c *client) channel(ch uint16) *client {
	c.t.Helper()
	c.send(ch, &wire.ChannelOpen{})
	want[*wire.ChannelOpenOk](c)
	return c
}

// declare declares a transient queue.
func (c *client) declare(ch uint16, name string) {
	c.t.Helper()
	c.send(ch, &wire.QueueDeclare{Queue: name})
	want[*wire.QueueDeclareOk](c)
}

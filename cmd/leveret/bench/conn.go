package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/message"
)

// closedError is a connection.close or channel.close that the broker sent.
type closedError struct {
	Scope         string // connection or channel
	Code          uint16
	Text          string
	Class, Method uint16
}

func (c *closedError) Error() string {
	return fmt.Sprintf("the broker closed the %s: %d %s (class %d, method %d)", c.Scope, c.Code, c.Text, c.Class,
		c.Method)
}

// errClosed is returned by reads after this side has closed the connection.
var errClosed = errors.New("connection closed")

// dialTimeout limits the TCP handshake and, separately, the AMQP handshake.
const dialTimeout = 30 * time.Second

// A conn is a client connection, with AMQP 0-9-1 or the stream protocol. Only one goroutine may read
// from it (scan, call, expect, receive). Any goroutine may write complete frames.
type conn struct {
	scan       *scanner
	frameMax   uint32
	channelMax uint16
	heartbeat  time.Duration // 0 disables heartbeats
	blocked    atomic.Bool   // the broker sent connection.blocked
	isStream   bool          // the connection uses the stream protocol
	closing    atomic.Bool   // startStreamClose was called

	mu  sync.Mutex // serializes writes
	net net.Conn
	out []byte // reused by send, guarded by mu
}

// dial opens a connection with a read buffer of bufSize bytes.
func dial(ctx context.Context, o brokerOptions, bufSize int) (*conn, error) {
	t, err := parseURI(o.URI)
	if err != nil {
		return nil, err
	}
	connect := (&net.Dialer{Timeout: dialTimeout, KeepAlive: -1}).DialContext
	if hostnet.IsSimulated(ctx) {
		connect = hostnet.Dial
	}
	nc, err := connect(ctx, "tcp", t.address)
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	c := newConn(nc, bufSize)
	_ = nc.SetDeadline(time.Now().Add(dialTimeout)) // if this fails, so do the reads below
	handshake, protocol := c.handshake, "AMQP"
	if c.isStream = o.usesStreamProtocol(); c.isStream {
		handshake, protocol = c.streamHandshake, "stream protocol"
	}
	if err := handshake(t, o); err != nil {
		nc.Close()
		return nil, fmt.Errorf("%s handshake with %s: %w", protocol, t.address, err)
	}
	_ = nc.SetDeadline(time.Time{})
	return c, nil
}

func newConn(nc net.Conn, bufSize int) *conn {
	return &conn{net: nc, scan: newScanner(nc, bufSize)}
}

func (c *conn) handshake(t target, o brokerOptions) error {
	if err := c.write([]byte("AMQP\x00\x00\x09\x01")); err != nil {
		return err
	}
	if _, err := expect[*wire.ConnectionStart](c, 0); err != nil {
		return err
	}
	tune, err := call[*wire.ConnectionTune](c, 0, &wire.ConnectionStartOk{
		ClientProperties: clientProperties(),
		Mechanism:        "PLAIN",
		Response:         "\x00" + t.user + "\x00" + t.password,
		Locale:           "en_US",
	})
	if err != nil {
		return err
	}
	ok := &wire.ConnectionTuneOk{ChannelMax: tune.ChannelMax, FrameMax: minLimit(tune.FrameMax, o.FrameMax),
		Heartbeat: tune.Heartbeat}
	if o.Heartbeat >= 0 {
		ok.Heartbeat = uint16(o.Heartbeat)
	}
	c.frameMax, c.channelMax, c.heartbeat = ok.FrameMax, ok.ChannelMax, time.Duration(ok.Heartbeat)*time.Second
	if c.channelMax == 0 {
		c.channelMax = 1<<16 - 1
	}
	_, err = call[*wire.ConnectionOpenOk](c, 0, ok, &wire.ConnectionOpen{VirtualHost: t.vhost})
	return err
}

// minLimit returns the smaller of two limits. 0 means no limit.
func minLimit(a, b uint32) uint32 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

func clientProperties() message.Table {
	return message.Table{
		{Name: "product", Value: "leveret bench"},
		{Name: "capabilities", Value: message.Table{
			{Name: "publisher_confirms", Value: true},
			{Name: "basic.nack", Value: true},
			{Name: "consumer_cancel_notify", Value: true},
			{Name: "connection.blocked", Value: true},
			{Name: "authentication_failure_close", Value: true},
		}},
	}
}

// write writes complete frames.
func (c *conn) write(b []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.net.Write(b)
	return err
}

// send writes methods with a single write.
func (c *conn) send(ch uint16, methods ...wire.Method) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out = c.out[:0]
	for _, m := range methods {
		c.out = wire.AppendMethod(c.out, ch, m)
	}
	_, err := c.net.Write(c.out)
	return err
}

// call sends methods, the last of which is a request, and waits for the reply.
func call[T wire.Method](c *conn, ch uint16, methods ...wire.Method) (T, error) {
	if err := c.send(ch, methods...); err != nil {
		var none T
		// The broker's close reason is more informative than the write error.
		if _, closeErr := c.receive(); closeErr != nil {
			err = closeErr
		}
		return none, err
	}
	return expect[T](c, ch)
}

// expect waits for a method of type T on a channel.
func expect[T wire.Method](c *conn, ch uint16) (T, error) {
	var none T
	for {
		f, err := c.receive()
		if err != nil {
			return none, err
		}
		if f.kind != wire.FrameMethod {
			continue
		}
		m, err := wire.ParseMethod(f.data)
		if err != nil {
			return none, err
		}
		reply, ok := m.(T)
		if !ok || f.channel != ch {
			return none, fmt.Errorf("the broker sent %s on channel %d, not %s on channel %d", m.Name(), f.channel,
				none.Name(), ch)
		}
		return reply, nil
	}
}

// receive returns the next frame that handleControlFrame does not handle.
func (c *conn) receive() (frame, error) {
	for {
		f, err := c.scan.next()
		if err != nil {
			return f, err
		}
		handled, err := c.handleControlFrame(f)
		if err != nil || !handled {
			return f, err
		}
	}
}

// The classes whose methods handleControlFrame handles.
const (
	classConnection = 10
	classChannel    = 20
)

// handleControlFrame handles heartbeats and the connection and channel methods that every AMQP
// client must handle. It reports whether f was such a frame. A close by the broker is returned as
// an error.
func (c *conn) handleControlFrame(f frame) (handled bool, err error) {
	if f.kind == wire.FrameHeartbeat {
		return true, c.write(wire.AppendHeartbeat(nil))
	}
	if class := methodID(f.data) >> 16; f.kind != wire.FrameMethod ||
		class != classConnection && class != classChannel {
		return false, nil
	}
	m, err := wire.ParseMethod(f.data)
	if err != nil {
		return true, err
	}
	switch m := m.(type) {
	case *wire.ConnectionClose:
		_ = c.send(0, &wire.ConnectionCloseOk{}) // the broker closes the socket anyway
		return true, &closedError{"connection", m.ReplyCode, m.ReplyText, m.ClassID, m.MethodID}
	case *wire.ChannelClose:
		_ = c.send(f.channel, &wire.ChannelCloseOk{})
		return true, &closedError{"channel", m.ReplyCode, m.ReplyText, m.ClassID, m.MethodID}
	case *wire.ChannelCloseOk:
		return true, c.send(0, &wire.ConnectionClose{ReplyCode: uint16(message.ReplySuccess), ReplyText: "done"})
	case *wire.ConnectionCloseOk:
		return true, errClosed
	case *wire.ConnectionBlocked:
		c.blocked.Store(true)
	case *wire.ConnectionUnblocked:
		c.blocked.Store(false)
	case *wire.ChannelFlow:
		return true, c.send(f.channel, &wire.ChannelFlowOk{Active: m.Active})
	default:
		return false, nil
	}
	return true, nil
}

// The IDs, as methodID returns them, of the methods that are recognized without decoding.
const (
	idChannelOpenOk  = classChannel<<16 | 11
	idChannelCloseOk = classChannel<<16 | 41
	idCancel         = 60<<16 | 30
	idCancelOk       = 60<<16 | 31
	idReturn         = 60<<16 | 50
	idDeliver        = 60<<16 | 60
	idAck            = 60<<16 | 80
	idNack           = 60<<16 | 120
)

// methodID returns class<<16|method for a method frame's payload, or 0 if the payload is too short.
func methodID(payload []byte) uint32 {
	class, method, _ := wire.MethodID(payload)
	return uint32(class)<<16 | uint32(method)
}

// startClose closes channel 1. The broker replies once it has handled everything sent before, and
// the reading goroutine then closes the connection; see handleControlFrame.
func (c *conn) startClose(grace time.Duration) error {
	if c.isStream {
		return c.startStreamClose(grace)
	}
	_ = c.net.SetReadDeadline(time.Now().Add(grace)) // the reader reports a timeout
	return c.send(1, &wire.ChannelClose{ReplyCode: uint16(message.ReplySuccess), ReplyText: "done"})
}

// close calls startClose and waits until the connection is closed. No other goroutine may be
// reading from c.
func (c *conn) close(grace time.Duration) error {
	defer c.net.Close()
	if err := c.startClose(grace); err != nil {
		return err
	}
	if c.isStream {
		return c.awaitStreamClose()
	}
	for {
		if _, err := c.receive(); err != nil {
			if errors.Is(err, errClosed) {
				return nil
			}
			return err
		}
	}
}

// openChannel opens channel 1.
func (c *conn) openChannel() error {
	_, err := call[*wire.ChannelOpenOk](c, 1, &wire.ChannelOpen{})
	return err
}

// target is a parsed URI.
type target struct {
	address, user, password, vhost string
}

// parseURI reads amqp://user:password@host:port/vhost with the defaults of
// RabbitMQ's clients: guest, guest, 5672, and "/" for no path or an empty one. The scheme
// rabbitmq-stream has the default port 5552.
// Errors quote no part of the URI, because a malformed one can have its password anywhere.
func parseURI(s string) (target, error) {
	u, err := url.Parse(s)
	if err != nil {
		return target{}, errors.New("--uri is invalid: expected amqp://user:password@host:port/vhost, " +
			"with special characters percent-encoded")
	}
	defaultPort := map[string]string{"amqp": "5672", streamScheme: "5552"}[u.Scheme]
	if defaultPort == "" {
		return target{}, errors.New("--uri: the scheme must be amqp or " + streamScheme)
	}
	if u.Hostname() == "" {
		return target{}, errors.New("--uri: no host")
	}
	t := target{user: "guest", password: "guest", vhost: "/"}
	t.address = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort))
	if u.User != nil {
		t.user = u.User.Username()
		t.password, _ = u.User.Password()
	}
	if name := strings.TrimPrefix(u.Path, "/"); name != "" {
		t.vhost = name
	}
	return t, nil
}

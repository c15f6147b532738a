package client

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/message"
)

// maxFrameBytes is the largest frame_max that the client accepts, which bounds what one frame makes it allocate.
const maxFrameBytes = 1 << 20

// minFrameBytes is the specification's frame-min-size.
const minFrameBytes = 4096

// Options configures a connection.
type Options struct {
	Handler Handler
	Name    string // the connection_name that the server displays
	Version string // the client's version
	// HistoryIsRouted announces wire.HistoryIsRouted.
	HistoryIsRouted bool
	// CheckSocket, if not nil, may refuse the TCP connection before anything is sent.
	CheckSocket func(net.Conn) error
}

// Dial connects, logs in and opens the data channel. ctx bounds only these steps.
func Dial(ctx context.Context, u URI, o Options) (*Conn, error) {
	c := &Conn{handler: o.Handler, control: dataChannel + 1, done: make(chan struct{})}
	r := newReader(c)
	err := u.Connect(ctx, o.CheckSocket, func(tcp, socket net.Conn) error {
		c.tcp, c.socket = tcp, socket
		return c.handshake(r, u, o)
	})
	if err != nil {
		return nil, err
	}
	c.scheduleHeartbeat()
	go r.run() // Close waits for it
	return c, nil
}

// Connect opens a connection for any version of AMQP, and calls handshake with it. socket is tcp, or its TLS
// connection. Connect closes the connection after an error, and if ctx or connection_timeout ends before handshake has
// returned. For check, see Options.CheckSocket.
func (u URI) Connect(
	ctx context.Context, check func(net.Conn) error, handshake func(tcp, socket net.Conn) error,
) error {
	ctx, cancel := context.WithTimeoutCause(ctx, u.connectTimeout,
		fmt.Errorf("no response within %v (connection_timeout)", u.connectTimeout))
	defer cancel()
	tcp, err := hostnet.Dial(ctx, "tcp", u.Address())
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = tcp.Close() })
	if check != nil {
		err = check(tcp)
	}
	socket := tcp
	if err == nil && u.secure {
		socket, err = u.startTLS(tcp)
	}
	if err == nil {
		err = handshake(tcp, socket)
	}
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		_ = tcp.Close()
	}
	return err
}

func (u URI) startTLS(tcp net.Conn) (net.Conn, error) {
	config, err := u.tlsConfig()
	if err != nil {
		return nil, err
	}
	secured := tls.Client(tcp, config)
	if err := secured.Handshake(); err != nil {
		return nil, fmt.Errorf("TLS handshake failed: %w", err)
	}
	return secured, nil
}

func (c *Conn) handshake(r *reader, u URI, o Options) error {
	c.out = append(c.out, "AMQP\x00\x00\x09\x01"...)
	c.Flush()
	start, err := expect[*wire.ConnectionStart](r)
	if err != nil {
		return fmt.Errorf("no AMQP 0-9-1 handshake; check the port, and amqp:// or amqps://: %w", err)
	}
	c.ServerProperties = start.ServerProperties
	startOk, err := login(u, o, strings.Fields(start.Mechanisms))
	if err != nil {
		return err
	}
	c.send(0, startOk)
	tune, err := expect[*wire.ConnectionTune](r)
	if _, refused := err.(*message.Error); refused {
		return err
	} else if err != nil {
		return fmt.Errorf("login failed: %w", err)
	}
	if err := c.tune(r, tune, u.heartbeat); err != nil {
		return err
	}
	c.send(0, &wire.ConnectionOpen{VirtualHost: u.VHost})
	if _, err := expect[*wire.ConnectionOpenOk](r); err != nil {
		return err
	}
	c.send(dataChannel, &wire.ChannelOpen{})
	_, err = expect[*wire.ChannelOpenOk](r)
	return err
}

// login returns the reply to connection.start, with the first of the URI's mechanisms that the server offers.
func login(u URI, o Options, offered []string) (*wire.ConnectionStartOk, error) {
	i := slices.IndexFunc(u.mechanisms, func(m string) bool { return slices.Contains(offered, m) })
	if i < 0 {
		return nil, fmt.Errorf("the server does not offer the authentication mechanism %s; set auth_mechanism",
			strings.Join(u.mechanisms, " or "))
	}
	m := &wire.ConnectionStartOk{Mechanism: u.mechanisms[i], Locale: "en_US", ClientProperties: message.Table{
		{Name: "product", Value: "Leveret"}, {Name: "version", Value: o.Version},
		{Name: "connection_name", Value: o.Name},
		{Name: "capabilities", Value: message.Table{
			{Name: "authentication_failure_close", Value: true}, {Name: "basic.nack", Value: true},
			{Name: "connection.blocked", Value: true}, {Name: "consumer_cancel_notify", Value: true},
			{Name: "exchange_exchange_bindings", Value: true}, {Name: "publisher_confirms", Value: true},
			{Name: wire.HistoryIsRouted, Value: o.HistoryIsRouted},
		}},
	}}
	switch m.Mechanism {
	case "PLAIN":
		m.Response = "\x00" + u.User + "\x00" + u.Password
	case "AMQPLAIN":
		t := message.Table{{Name: "LOGIN", Value: u.User}, {Name: "PASSWORD", Value: u.Password}}
		m.Response = string(message.AppendTable(nil, t)[4:]) // without the length
	}
	return m, nil
}

func (c *Conn) tune(r *reader, proposed *wire.ConnectionTune, heartbeat time.Duration) error {
	c.frameMax, c.heartbeat = maxFrameBytes, heartbeat
	if proposed.FrameMax != 0 {
		c.frameMax = min(proposed.FrameMax, maxFrameBytes)
	}
	if c.frameMax < minFrameBytes {
		return fmt.Errorf("the server's frame_max of %d is below the minimum of %d", c.frameMax, minFrameBytes)
	}
	// RabbitMQ does not split or refuse a content header that exceeds frame_max, so accept larger frames.
	r.frames.SetFrameMax(maxFrameBytes)
	if proposed.Heartbeat != 0 {
		c.heartbeat = min(heartbeat, time.Duration(proposed.Heartbeat)*time.Second)
	}
	c.send(0, &wire.ConnectionTuneOk{ChannelMax: proposed.ChannelMax, FrameMax: c.frameMax,
		Heartbeat: uint16(c.heartbeat / time.Second)})
	return nil
}

// expect reads the next method of the handshake, which must be of type M.
func expect[M wire.Method](r *reader) (want M, err error) {
	for {
		_, payload, err := r.next(wire.FrameMethod)
		if err != nil {
			return want, err
		}
		m, err := wire.ParseMethod(payload)
		if err != nil {
			return want, err
		}
		switch m := m.(type) {
		case M:
			return m, nil
		case *wire.ConnectionBlocked, *wire.ConnectionUnblocked:
			_ = r.dispatch(0, m) // these two cause no error
		case *wire.ConnectionClose:
			return want, r.dispatch(0, m)
		default:
			return want, fmt.Errorf("the server sent %s instead of %s", m.Name(), want.Name())
		}
	}
}

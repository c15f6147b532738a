package amqp

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// peer is what the server knows about a client.
type peer struct {
	name       string // "client address -> server address", as in RabbitMQ
	pid        string // "<0.N.0>", in place of the Erlang process ID in RabbitMQ's log
	clientName string // connection_name in the client properties; may be empty
	user       string // set after the login
	vhost      string // set after connection.open
	mechanism  string // SASL mechanism
	properties message.Table
	can        capabilities
}

// capabilities are the client capabilities that the server uses.
type capabilities struct {
	cancelNotify     bool // consumer_cancel_notify: understands basic.cancel from the server
	blocked          bool // connection.blocked: understands blocked and unblocked
	authFailureClose bool // authentication_failure_close: wants a reason for a refused login
	historyIsRouted  bool // see wire.HistoryIsRouted
}

// setProperties stores the client properties of connection.start-ok.
func (p *peer) setProperties(t message.Table) {
	p.properties = t
	given, _ := t.Get("connection_name")
	p.clientName, _ = given.(string)
	v, _ := t.Get("capabilities")
	caps, _ := v.(message.Table)
	has := func(name string) bool {
		v, _ := caps.Get(name)
		is, _ := v.(bool)
		return is
	}
	p.can = capabilities{has("consumer_cancel_notify"), has("connection.blocked"), has("authentication_failure_close"),
		has(wire.HistoryIsRouted)}
}

// protocolHeader is the first thing a client sends (spec: 4.2.2).
const protocolHeader = "AMQP\x00\x00\x09\x01"

// oldHeader is sent by some old clients for AMQP 0-9-1. RabbitMQ accepts it.
const oldHeader = "AMQP\x01\x01\x00\x09"

// The headers of AMQP 0-8: the one that most clients send, and the one in the specification.
const (
	version8Header = "AMQP\x01\x01\x08\x00"
	version8Spec   = "AMQP\x01\x01\x09\x01"
)

// isAMQP10 reports whether a header starts AMQP 1.0, with or without SASL.
func isAMQP10(header string) bool {
	return header == "AMQP\x03\x01\x00\x00" || header == "AMQP\x00\x01\x00\x00"
}

// serverCapabilities returns the capabilities announced in connection.start.
func serverCapabilities() message.Table {
	var t message.Table
	for _, name := range []string{
		"publisher_confirms", "exchange_exchange_bindings", "basic.nack", "consumer_cancel_notify", "connection.blocked",
		"consumer_priorities", "authentication_failure_close", "per_consumer_qos", "direct_reply_to",
	} {
		t = append(t, message.Field{Name: name, Value: true})
	}
	return t
}

// handshake handles everything from the protocol header to connection.open-ok. After
// an error the caller only has to close the socket.
func (c *conn) handshake() error {
	if err := c.readProtocolHeader(); err != nil {
		return err
	}
	err := c.negotiate()
	var reply *message.Error
	switch {
	case errors.As(err, &reply) && reply.Code == message.AccessRefused:
		c.refuse(reply, c.peer.can.authFailureClose)
		return frontend.ErrRefused
	case errors.Is(err, message.ErrTooDeep): // a limit that RabbitMQ does not have
		c.refuse(reply, true)
		return protocolError(err)
	case reply == nil && !errors.Is(err, wire.ErrUnknownMethod) && !errors.Is(err, message.ErrBadTable):
		return err
	}
	// After a protocol error RabbitMQ sends nothing and closes the socket only after
	// a pause.
	c.drain(c.srv.opt.SilentClose)
	return protocolError(err)
}

// readProtocolHeader reads the protocol header. The reply to an unsupported header is the supported
// one (spec: 4.2.2).
func (c *conn) readProtocolHeader() error {
	if _, err := c.r.Peek(1); err != nil {
		c.logAccepted(slog.LevelDebug) // most likely a health check of the port
		if !errors.Is(err, frontend.ErrHandshakeTimeout) && !errors.Is(err, errClosed) {
			err = errNoData
		}
		return err
	}
	c.logAccepted(slog.LevelInfo)
	b, err := c.r.Peek(len(protocolHeader))
	if err != nil {
		return err
	}
	got := string(b)
	if c.srv.amqp10 != nil && isAMQP10(got) {
		return c.base.HandOver(c.srv.amqp10, c.r.TakeBuffered())
	}
	c.version8 = (got == version8Header || got == version8Spec) && c.srv.opt.Broker.Compat.AllowsAMQP08()
	if got != protocolHeader && got != oldHeader && !c.version8 {
		s := c.out.Lock()
		s.Extend(append(s.Bytes(), protocolHeader...))
		c.out.Unlock()
		c.r.Close()
		c.base.HangUp(time.Second)
		return protocolError(fmt.Errorf("{bad_header,<<%q>>}", got))
	}
	c.r.Skip(len(protocolHeader))
	return nil
}

// negotiate exchanges connection.start, tune and open with the client.
func (c *conn) negotiate() error {
	user, err := c.negotiateLogin()
	if err != nil {
		return err
	}
	if err := c.tune(); err != nil {
		return err
	}
	open, err := expect[*wire.ConnectionOpen](c)
	if err != nil {
		return err
	}
	return c.openVHost(user, open)
}

// expect reads the next method, which must be an M.
func expect[M wire.Method](c *conn) (M, error) {
	for {
		var m M
		payload, err := c.handshakeFrame()
		if err != nil {
			return m, err
		}
		if payload == nil {
			continue
		}
		got, err := c.parse(payload)
		if err != nil {
			return m, err
		}
		m, ok := got.(M)
		if !ok {
			return m, message.Errorf(message.ChannelError, "unexpected method %s", got.Name())
		}
		return m, nil
	}
}

// parse decodes a method of the client's protocol version.
func (c *conn) parse(payload []byte) (wire.Method, error) {
	if c.version8 {
		payload = wire.FromVersion8(payload)
	}
	return wire.ParseMethod(payload)
}

// handshakeFrame reads a method frame on channel 0 and returns its payload, or nil for
// a heartbeat.
func (c *conn) handshakeFrame() ([]byte, error) {
	h, err := c.r.Head()
	if err != nil {
		return nil, err
	}
	payload, err := c.r.Payload()
	switch {
	case err != nil:
		return nil, err
	case h.Type == wire.FrameHeartbeat:
		return nil, nil
	case h.Type != wire.FrameMethod || h.Channel != 0:
		return nil, message.Errorf(message.UnexpectedFrame, "type %d on channel %d", h.Type, h.Channel)
	}
	return payload, nil
}

// negotiateLogin sends connection.start and authenticates the user.
func (c *conn) negotiateLogin() (*broker.User, error) {
	props := append(message.Table{{Name: "capabilities", Value: serverCapabilities()}}, c.srv.opt.Broker.ServerProperties()...)
	major, minor := uint8(0), uint8(9)
	if c.version8 {
		major, minor = 8, 0
	}
	c.send(0, &wire.ConnectionStart{
		VersionMajor: major, VersionMinor: minor, ServerProperties: props,
		Mechanisms: strings.Join(c.srv.auth.Offered(c.base), " "), Locales: "en_US",
	})
	ok, err := expect[*wire.ConnectionStartOk](c)
	if err != nil {
		return nil, err
	}
	c.peer.setProperties(ok.ClientProperties)
	c.logNamed()
	c.peer.mechanism = ok.Mechanism
	user, name, err := c.authenticate(ok.Mechanism, ok.Response)
	var protoErr *message.Error
	switch {
	case errors.As(err, &protoErr) || errors.Is(err, message.ErrBadTable):
		return nil, err
	case err != nil:
		c.logLoginRefused(name, err)
		return nil, message.Errorf(message.AccessRefused,
			"Login was refused using authentication mechanism %s. For details see the broker logfile.", ok.Mechanism)
	}
	c.peer.user = user.Name()
	return user, nil
}

// refuse keeps the socket open for Options.SilentClose, to slow down password guessing. If notify
// is true, it sends connection.close first. After a failed login, only clients with the capability
// authentication_failure_close are notified.
func (c *conn) refuse(reply *message.Error, notify bool) {
	if notify {
		c.send(0, &wire.ConnectionClose{ReplyCode: uint16(reply.Code), ReplyText: replyText(reply)})
	}
	c.base.RefuseLogin()
}

// tune negotiates the limits. The client may lower the server's channel_max and frame_max but not
// raise them, and as in RabbitMQ it may not choose 0 (no limit). The client chooses the heartbeat
// interval.
func (c *conn) tune() error {
	opt := &c.srv.opt
	c.send(0, &wire.ConnectionTune{
		ChannelMax: opt.ChannelMax, FrameMax: opt.FrameMax, Heartbeat: uint16(opt.Heartbeat / time.Second),
	})
	ok, err := expect[*wire.ConnectionTuneOk](c)
	if err != nil {
		return err
	}
	if ok.FrameMax < wire.FrameMinSize || ok.FrameMax > opt.FrameMax {
		return message.Errorf(message.NotAllowed, "frame_max=%d is not between %d and %d", ok.FrameMax, wire.FrameMinSize, opt.FrameMax)
	}
	if ok.ChannelMax < 1 || ok.ChannelMax > opt.ChannelMax {
		return message.Errorf(message.NotAllowed, "channel_max=%d is not between 1 and %d", ok.ChannelMax, opt.ChannelMax)
	}
	c.r.SetFrameMax(ok.FrameMax)
	c.frameMax = ok.FrameMax
	c.channels.max = ok.ChannelMax
	c.heartbeat = time.Duration(ok.Heartbeat) * time.Second
	c.base.SetHeartbeats(c.heartbeat, c.heartbeat, wire.AppendHeartbeat)
	return nil
}

// openVHost handles connection.open. It is the first method whose errors are reported with
// connection.close.
func (c *conn) openVHost(user *broker.User, m *wire.ConnectionOpen) error {
	c.base.SetClientName(c.peer.clientName)
	session, err := c.base.OpenSession(user, m.VirtualHost)
	if err == nil {
		err = c.startFaults(session)
	}
	if err != nil {
		class, method := m.ID()
		var reply *message.Error
		if errors.As(err, &reply) {
			hard := *reply
			hard.Connection = true // there is no channel to close
			err = &hard
		}
		c.fail(nil, class, method, err)
		return nil
	}
	c.session, c.peer.vhost = session, m.VirtualHost
	c.state = running
	c.base.MarkOpen()
	c.send(0, &wire.ConnectionOpenOk{})
	c.logOpened()
	return nil
}

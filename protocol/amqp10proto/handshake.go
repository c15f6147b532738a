package amqp10proto

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// reportedVersion applies at every compatibility level, because RabbitMQ's AMQP 1.0 clients refuse brokers before 4.0
// and select their features by the version.
const reportedVersion = "4.3.0"

// minIdleTimeout is the shortest idle-time-out that a client may ask for, in milliseconds.
const minIdleTimeout = 1000

// handshake handles everything from the protocol header to open. After an error, it has told the client what the
// protocol allows at that stage.
func (c *conn) handshake() error {
	if err := c.exchangeHeaders(wire.SASLHeader); err != nil {
		return err
	}
	if err := c.authenticate(); err != nil {
		return err
	}
	if err := c.exchangeHeaders(wire.AMQPHeader); err != nil {
		return err
	}
	err := c.open()
	if reason := closeReason(err); reason != nil {
		// A close must follow an open. The property tells Qpid's clients to wait for that close.
		properties, start := amqp10.Begin(nil)
		properties = amqp10.AppendBool(amqp10.AppendSymbol(properties, "amqp:connection-establishment-failed"), true)
		open := wire.Open{ContainerID: c.srv.opt.Broker.Nodes.ClusterName(),
			Properties: amqp10.EndMap(properties, start, 1)}
		c.send(func(b []byte) []byte { return wire.AppendClose(open.Append(b), reason) })
		c.linger(true)
	}
	return err
}

// exchangeHeaders reads a protocol header and responds with the one that the server requires.
func (c *conn) exchangeHeaders(want string) error {
	got, err := c.r.Header()
	if err != nil {
		return err
	}
	c.send(func(b []byte) []byte { return append(b, want...) })
	if got == want {
		return nil
	}
	c.base.HangUp(c.base.Timeouts().Close)
	if want == wire.SASLHeader {
		return errors.New("the client did not use SASL; enable the mechanism PLAIN, EXTERNAL or ANONYMOUS in it")
	}
	return fmt.Errorf("unexpected protocol header %q after SASL", got)
}

// expect returns the body of the next frame that is not a heartbeat, which must have the given type and performative.
func (c *conn) expect(kind uint8, code uint64) ([]byte, error) {
	for {
		switch f, err := c.r.Next(); {
		case err != nil:
			return nil, err
		case f.Type != kind:
			return nil, wire.Errorf(wire.FramingError, "unexpected frame type %d", f.Type)
		case len(f.Body) == 0:
		case wire.Code(f.Body) != code:
			return nil, wire.Errorf(wire.IllegalState, "expected %s, got %s", wire.Name(code), wire.Name(wire.Code(f.Body)))
		default:
			return f.Body, nil
		}
	}
}

// authenticate runs the SASL exchange.
func (c *conn) authenticate() error {
	auth := &c.srv.auth
	c.send(func(b []byte) []byte { return wire.AppendSASLMechanisms(b, auth.Offered(c.base)) })
	body, err := c.expect(wire.FrameSASL, wire.CodeSASLInit)
	var response []byte
	if err == nil {
		c.peer.mechanism, response, err = wire.ParseSASLInit(body)
	}
	if err != nil {
		return err
	}
	credentials := withoutOwnIdentity(c.peer.mechanism, string(response))
	user, name, err := auth.Authenticate(c.base, c.peer.mechanism, credentials)
	if err != nil {
		c.base.RefuseLogin()
		c.send(func(b []byte) []byte { return wire.AppendSASLOutcome(b, wire.SASLAuthFailed) })
		c.base.HangUp(c.base.Timeouts().Close)
		if errors.Is(err, broker.ErrLoopback) {
			return fmt.Errorf("%.32s login refused: user '%s' can only connect via localhost", c.peer.mechanism, name)
		}
		return fmt.Errorf("%.32s login refused: user '%s' - %v", c.peer.mechanism, name, err)
	}
	c.peer.account, c.peer.user = user, user.Name()
	c.send(func(b []byte) []byte { return wire.AppendSASLOutcome(b, wire.SASLOK) })
	return nil
}

// withoutOwnIdentity removes the authorization identity of a PLAIN response if it only repeats the user name, as Proton
// does with Cyrus SASL. The login fails with any other identity.
func withoutOwnIdentity(mechanism, response string) string {
	identity, rest, _ := strings.Cut(response, "\x00")
	if mechanism == "PLAIN" && strings.HasPrefix(rest, identity+"\x00") {
		return response[len(identity):]
	}
	return response
}

// open exchanges the open frames.
func (c *conn) open() error {
	var open wire.Open
	body, err := c.expect(wire.FrameAMQP, wire.CodeOpen)
	if err == nil {
		err = open.Parse(body)
	}
	if err == nil {
		err = c.negotiate(&open)
	}
	if err == nil {
		err = c.openVHost()
	}
	if err != nil {
		return err
	}
	opt := &c.srv.opt
	reply := wire.Open{ContainerID: opt.Broker.Nodes.ClusterName(), MaxFrameSize: wire.Some(opt.FrameMax),
		ChannelMax:          wire.Some(uint32(c.peer.channelMax)),
		IdleTimeout:         wire.Some(uint32(opt.Heartbeat.Milliseconds() / 2)),
		OfferedCapabilities: []string{"LINK_PAIR_V1_0", "ANONYMOUS-RELAY"}, Properties: c.srv.properties()}
	c.r.MaxFrameSize = opt.FrameMax
	c.running = true
	c.base.SetHeartbeats(c.peer.idleTimeout/2, opt.Heartbeat, wire.AppendHeartbeat)
	c.followAlarm()
	c.base.MarkOpen()
	c.send(reply.Append)
	c.logOpened()
	return nil
}

// negotiate takes over what the client has asked for.
func (c *conn) negotiate(open *wire.Open) error {
	p := &c.peer
	frameSize, idle := open.MaxFrameSize.Or(math.MaxUint32), open.IdleTimeout.N
	if frameSize < wire.MinFrameSize {
		return wire.Errorf(wire.FrameSizeTooSmall, "max_frame_size (%d) < minimum maximum frame size (%d)",
			frameSize, wire.MinFrameSize)
	}
	if idle > 0 && idle < minIdleTimeout {
		return wire.Errorf(wire.NotAllowed, "idle-time-out (%d ms) < minimum idle-time-out (%d ms)", idle, minIdleTimeout)
	}
	p.idleTimeout = time.Duration(idle) * time.Millisecond
	p.maxPayload = int(min(frameSize, math.MaxInt32)) - wire.TransferHeadSize
	p.channelMax = min(uint16(open.ChannelMax.Or(math.MaxUint16)), c.srv.opt.MaxSessions-1)
	p.containerID, p.vhost = open.ContainerID, c.srv.opt.VHost
	if vhost, ok := strings.CutPrefix(open.Hostname, "vhost:"); ok {
		p.vhost = vhost
	}
	var err error
	if p.properties, err = convert.Table(open.Properties.Value()); err != nil {
		return wire.Errorf(wire.InvalidField, "invalid connection properties: %v", err)
	}
	return nil
}

func (c *conn) openVHost() error {
	given, _ := c.peer.properties.Get("connection_name")
	name, _ := given.(string)
	c.base.SetClientName(cmp.Or(name, c.peer.containerID))
	session, err := c.base.OpenSession(c.peer.account, c.peer.vhost)
	if e, ok := errors.AsType[*message.Error](err); ok && e.Code == message.NotAllowed {
		if strings.HasSuffix(e.Text, "is reached") { // a connection limit
			return wire.Errorf(wire.ResourceLimitExceeded, "%s", e.Text)
		}
		return wire.Errorf(wire.UnauthorizedAccess, "%s", e.Text)
	}
	if err != nil {
		return describe(err)
	}
	if err := c.startFaults(session); err != nil {
		session.Close()
		return describe(err)
	}
	c.broker = session
	return nil
}

// properties returns the server's connection properties.
func (s *server) properties() wire.Raw {
	b, start := amqp10.Begin(nil)
	b = amqp10.AppendString(amqp10.AppendSymbol(b, "node"), s.opt.Broker.NodeName())
	pairs := 1
	for _, f := range s.opt.Broker.ServerProperties() {
		if value, ok := f.Value.(string); ok {
			if f.Name == "version" {
				value = reportedVersion
			}
			b = amqp10.AppendString(amqp10.AppendSymbol(b, f.Name), value)
			pairs++
		}
	}
	return amqp10.EndMap(b, start, pairs)
}

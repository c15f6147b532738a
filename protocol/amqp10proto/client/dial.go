package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"time"

	amqp091 "github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// Anonymous is the SASL mechanism with which the server chooses the user.
const Anonymous = "ANONYMOUS"

// Settings holds what a URI means for AMQP 1.0, beside its address and its TLS options.
type Settings struct {
	Mechanism   string // of SASL
	hostname    string
	containerID string
	idleTimeout time.Duration // 0 if the server need not send heartbeats
}

// ParseSettings reads the query parameters of RabbitMQ's AMQP 1.0 client. Errors never quote the URI.
func ParseSettings(u amqp091.URI) (s Settings, err error) {
	if u.Host == "" {
		return s, errors.New("AMQP 1.0 needs a host; for this cluster, use the protocol local")
	}
	s = Settings{hostname: u.Host, containerID: u.Query("container_id"), idleTimeout: u.Heartbeat()}
	if u.HasVHost {
		s.hostname = "vhost:" + u.VHost
	}
	s.hostname = cmp.Or(u.Query("hostname"), s.hostname)
	switch sasl := u.Query("sasl"); {
	case sasl == "external":
		s.Mechanism = "EXTERNAL"
	case sasl == "anon", sasl == "" && !u.HasLogin:
		s.Mechanism = Anonymous
	case sasl != "plain" && sasl != "":
		return s, errors.New("sasl must be plain, anon or external")
	case !u.HasLogin:
		return s, errors.New("sasl=plain needs a user name and a password")
	default:
		s.Mechanism = "PLAIN"
	}
	if text := u.Query("idle_time_out"); text != "" {
		ms, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return s, errors.New("idle_time_out must be a number of milliseconds")
		}
		s.idleTimeout = time.Duration(ms) * time.Millisecond
	}
	return s, nil
}

// Link describes the link of a connection.
type Link struct {
	Address  string
	Receiver bool // the client receives
	Settled  bool // the client sends settled messages, which get no outcome

	// Only a receiver has the following fields.
	Properties   wire.Raw // a map, or nil
	StreamOffset wire.Raw // where to start reading a stream: a number, a timestamp or nil
}

// Options configures a connection.
type Options struct {
	Link    Link
	Handler Handler
	Name    string // the connection_name that the server displays
	Version string // the client's version
	// CheckSocket, if not nil, may refuse the TCP connection before anything is sent.
	CheckSocket func(net.Conn) error
}

// Dial connects, logs in and attaches the link. ctx bounds only these steps.
func Dial(ctx context.Context, u amqp091.URI, o Options) (*Conn, error) {
	s, err := ParseSettings(u)
	if err != nil {
		return nil, err
	}
	c := newConn(o)
	r := newReader(c)
	var serverTimeout time.Duration
	err = u.Connect(ctx, o.CheckSocket, func(tcp, socket net.Conn) (err error) {
		c.tcp, c.socket = tcp, socket
		if err = r.login(s.Mechanism, u.User, u.Password); err == nil {
			serverTimeout, err = r.open(s, o)
		}
		if err == nil {
			err = r.attach()
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	r.timeout = 2 * s.idleTimeout
	c.wg.Go(r.run)
	c.wg.Go(func() { c.keepAlive(serverTimeout) })
	return c, nil
}

func newConn(o Options) *Conn {
	return &Conn{handler: o.Handler, link: o.Link, done: make(chan struct{}),
		detached: make(signal, 1), needFlow: make(signal, 1), opened: make(signal, 1)}
}

func (r *reader) exchangeHeaders(header string) error {
	r.c.write(func(b []byte) []byte { return append(b, header...) })
	got, err := r.frames.Header()
	if err == nil && got != header {
		err = fmt.Errorf("the server responded with %q", got)
	}
	return err
}

// expect returns the body of the next performative of the handshake, which must have the given code.
func (r *reader) expect(code uint64) ([]byte, error) {
	for {
		f, err := r.frames.Next()
		if err != nil {
			return nil, err
		}
		switch got := wire.Code(f.Body); {
		case len(f.Body) == 0:
		case got == code:
			return f.Body, nil
		case got == wire.CodeFlow || got >= wire.CodeDetach && got <= wire.CodeClose:
			if err := r.dispatch(f.Body); err != nil {
				return nil, err
			}
		default:
			return nil, fmt.Errorf("the server sent %s instead of %s", wire.Name(got), wire.Name(code))
		}
	}
}

func (r *reader) login(mechanism, user, password string) error {
	if err := r.exchangeHeaders(wire.SASLHeader); err != nil {
		return fmt.Errorf("no AMQP 1.0 handshake with SASL; check the port, and amqp:// or amqps://: %w", err)
	}
	body, err := r.expect(wire.CodeSASLMechanisms)
	if err != nil {
		return err
	}
	offered, err := wire.ParseSASLMechanisms(body)
	if err != nil {
		return err
	}
	if !slices.Contains(offered, mechanism) {
		return fmt.Errorf("the server does not offer the SASL mechanism %s; set sasl, or the user name and password",
			mechanism)
	}
	response := []byte{} // without an initial response, a server may send a challenge
	if mechanism == "PLAIN" {
		response = []byte("\x00" + user + "\x00" + password)
	}
	r.c.write(func(b []byte) []byte { return wire.AppendSASLInit(b, mechanism, response) })
	if body, err = r.expect(wire.CodeSASLOutcome); err != nil {
		return fmt.Errorf("login failed: %w", err)
	}
	switch outcome, err := wire.ParseSASLOutcome(body); {
	case err != nil:
		return err
	case outcome == wire.SASLAuthFailed:
		return fmt.Errorf("login refused with the SASL mechanism %s; check the credentials", mechanism)
	case outcome != wire.SASLOK:
		return fmt.Errorf("login failed with the SASL outcome %d; check the server's log", outcome)
	}
	return r.exchangeHeaders(wire.AMQPHeader)
}

// open opens the connection and begins the session. It returns the server's idle timeout.
func (r *reader) open(s Settings, o Options) (time.Duration, error) {
	c := r.c
	properties, start := amqp10.Begin(nil)
	for _, p := range [][2]string{{"product", "Leveret"}, {"version", o.Version}, {"connection_name", o.Name}} {
		properties = amqp10.AppendString(amqp10.AppendSymbol(properties, p[0]), p[1])
	}
	open := wire.Open{ContainerID: cmp.Or(s.containerID, "leveret-"+rand.Text()), Hostname: s.hostname,
		MaxFrameSize: wire.Some(maxFrameBytes), Properties: amqp10.EndMap(properties, start, 3)}
	if s.idleTimeout > 0 {
		open.IdleTimeout = wire.Some(uint32(s.idleTimeout.Milliseconds()))
	}
	c.write(open.Append)
	body, err := r.expect(wire.CodeOpen)
	if err == nil {
		err = open.Parse(body)
	}
	if err != nil {
		return 0, err
	}
	if c.maxFrame = int(min(open.MaxFrameSize.Or(math.MaxUint32), maxFrameBytes)); c.maxFrame < wire.MinFrameSize {
		return 0, fmt.Errorf("the server's max-frame-size of %d is below the minimum of %d", c.maxFrame,
			wire.MinFrameSize)
	}
	begin := wire.Begin{IncomingWindow: sessionWindow, OutgoingWindow: sessionWindow}
	c.write(func(b []byte) []byte { return begin.Append(b, 0) })
	if body, err = r.expect(wire.CodeBegin); err == nil {
		err = begin.Parse(body)
	}
	c.nextIncoming, c.remoteWindow = begin.NextOutgoingID, begin.IncomingWindow
	return time.Duration(open.IdleTimeout.N) * time.Millisecond, err
}

// durableTerminus makes a version 1 address of RabbitMQ declare a durable queue.
const durableTerminus = 2

const offsetFilter = "rabbitmq:stream-offset-spec"

// filters returns the filter set of the link's source, or nil.
func (l *Link) filters() wire.Raw {
	if l.StreamOffset == nil {
		return nil
	}
	const described = 0 // the constructor of a value with a descriptor
	set, start := amqp10.Begin(nil)
	set = amqp10.AppendSymbol(append(amqp10.AppendSymbol(set, offsetFilter), described), offsetFilter)
	return amqp10.EndMap(append(set, l.StreamOffset...), start, 1)
}

func (r *reader) attach() error {
	c := r.c
	node := wire.Terminus{Address: c.link.Address, Durable: wire.Some(durableTerminus),
		DefaultOutcome: wire.State{Code: wire.Released}.Raw(), Filter: c.link.filters()}
	a := wire.Attach{Name: "shovel-" + rand.Text(), Receiver: c.link.Receiver, Properties: c.link.Properties,
		SenderSettleMode: wire.Some(wire.SettleUnsettled), ReceiverSettleMode: wire.Some(wire.SettleFirst)}
	if c.link.Receiver {
		a.Source, a.Target = node.Source(), new(wire.Terminus).Target()
	} else {
		a.Source, a.Target, a.InitialDeliveryCount = new(wire.Terminus).Source(), node.Target(), wire.Some(0)
	}
	if c.link.Settled {
		a.SenderSettleMode = wire.Some(wire.SettleSettled)
	}
	c.write(func(b []byte) []byte { return a.Append(b, 0) })
	body, err := r.expect(wire.CodeAttach)
	if err == nil {
		err = a.Parse(body)
	}
	switch {
	case err != nil:
		return err
	case a.Receiver == c.link.Receiver:
		return errors.New("the server attached the link in the client's role")
	case c.link.Receiver && a.Source == nil, !c.link.Receiver && a.Target == nil: // a detach with the reason follows
		if body, err = r.expect(wire.CodeDetach); err != nil {
			return err
		}
		return r.dispatch(body)
	case c.link.Receiver:
		c.deliveryCount = a.InitialDeliveryCount.N
		source, _ := wire.ParseSource(a.Source) // a malformed source has no filter
		c.OffsetIgnored = c.link.StreamOffset != nil && source.Filter.Lookup(offsetFilter).Type() == amqp10.Null
		c.FromStream = slices.Contains(a.OfferedCapabilities, "AMQP_FILTEX_PROP_V1_0")
	case a.ReceiverSettleMode.N == wire.SettleSecond:
		return errors.New("the server requires the rcv-settle-mode second, which is not supported")
	}
	c.maxMessageSize = a.MaxMessageSize
	return nil
}

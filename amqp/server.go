package amqp

import (
	"crypto/rand"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// Options configures a Server. A zero value means RabbitMQ's default.
type Options struct {
	Broker *broker.Broker // required
	Logger *slog.Logger   // nil means slog.Default
	Rand   io.Reader      // the source of consumer tags; nil means crypto/rand

	// Mechanisms are the SASL mechanisms, in the order in which clients see them: PLAIN, AMQPLAIN,
	// EXTERNAL or ANONYMOUS. nil means AMQPLAIN and PLAIN, and also ANONYMOUS if the broker's
	// compatibility level enables it by default.
	Mechanisms      []string
	Anonymous       Anonymous                // the user that ANONYMOUS logs in as
	CertificateName frontend.CertificateName // how EXTERNAL finds the user name

	ChannelMax uint16 // channels per connection; 0 means 2047
	FrameMax   uint32 // bytes per frame, at least 4096; 0 means 131072
	// Heartbeat is the interval that the server proposes, in whole seconds. 0 means 60 s, and a
	// negative value proposes no heartbeats.
	Heartbeat time.Duration
	// MaxMessageSize limits the bytes of one body, also for the HTTP API. 0 means the default of the
	// compatibility level.
	MaxMessageSize   uint64
	HandshakeTimeout time.Duration // for the AMQP handshake up to connection.open; 0 means 10 s
	TLSTimeout       time.Duration // for the TLS handshake, which precedes it; 0 means 5 s
	// SilentClose is how long the server waits before it closes the socket after a failed handshake
	// or login, which slows down password guessing. 0 means 3 s.
	SilentClose time.Duration
	// CloseTimeout is how long the server waits for the client's close-ok, and for the client to
	// close the socket after the server's close-ok. 0 means 5 s.
	CloseTimeout time.Duration
	// InitialFrameMax limits the bytes of a frame before frame_max is negotiated. 0 means 8192.
	InitialFrameMax uint32
	// ConsumerTimeoutResponse is what happens to a consumer that exceeds the consumer timeout:
	// "notify_consumer" cancels it if its client supports that, and "close_channel" closes its
	// channel. Empty means the default of the compatibility level.
	ConsumerTimeoutResponse string
	// ReverseDNS looks up the host name of each client, for the management API and the CLI tools.
	ReverseDNS bool
}

// Anonymous is the user that the mechanism ANONYMOUS logs in as. The zero value is guest with the
// password guest, as in RabbitMQ.
type Anonymous struct {
	Off            bool // the mechanism is not offered, even if Options.Mechanisms lists it
	User, Password string
}

// notifyConsumer is a value of Options.ConsumerTimeoutResponse.
const notifyConsumer = "notify_consumer"

// WithDefaults returns o with the defaults that depend on neither the Broker nor its compatibility level.
func (o Options) WithDefaults() Options {
	setDefault(&o.ChannelMax, 2047)
	setDefault(&o.FrameMax, 131072)
	setDefault(&o.Heartbeat, 60*time.Second)
	setDefault(&o.HandshakeTimeout, frontend.DefaultHandshakeTimeout)
	setDefault(&o.TLSTimeout, frontend.DefaultTLSTimeout)
	setDefault(&o.Anonymous.User, "guest")
	setDefault(&o.Anonymous.Password, "guest")
	return o
}

// defaults replaces all zero values.
func (o *Options) defaults() {
	*o = o.WithDefaults()
	setDefault(&o.MaxMessageSize, o.Broker.Compat.Defaults().MaxMessageSize)
	setDefault(&o.SilentClose, 3*time.Second)
	setDefault(&o.CloseTimeout, 5*time.Second)
	setDefault(&o.InitialFrameMax, wire.InitialFrameMax)
	if o.Broker.Compat.CancelsTimedOutConsumers() {
		setDefault(&o.ConsumerTimeoutResponse, notifyConsumer)
	}
	o.FrameMax = max(o.FrameMax, wire.FrameMinSize)
	o.Heartbeat = max(o.Heartbeat, 0)
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Mechanisms == nil {
		o.Mechanisms = defaultMechanisms
		if o.Broker.Compat.AllowsAnonymous() {
			o.Mechanisms = append(slices.Clone(defaultMechanisms), "ANONYMOUS")
		}
	}
	if o.Anonymous.Off {
		o.Mechanisms = slices.DeleteFunc(slices.Clone(o.Mechanisms), func(m string) bool { return m == "ANONYMOUS" })
	}
	if o.Rand == nil {
		o.Rand = rand.Reader
	}
}

// setDefault sets *v to def if it is zero.
func setDefault[T comparable](v *T, def T) {
	var zero T
	if *v == zero {
		*v = def
	}
}

// Server serves AMQP 0-9-1 connections. The embedded Acceptor provides Serve and Shutdown.
type Server struct {
	*frontend.Acceptor
	opt      Options
	auth     frontend.Authenticator
	bodies   message.BodyPool   // memory for large bodies that are being received
	amqp10   *frontend.Acceptor // see ShareListeners
	accepted atomic.Uint64      // the number of connections so far, for their IDs in the log
}

// Options returns the server's options, with the defaults filled in.
func (s *Server) Options() Options { return s.opt }

// ShareListeners passes the clients that send an AMQP 1.0 protocol header to a. It must precede Serve.
func (s *Server) ShareListeners(a *frontend.Acceptor) { s.amqp10 = a }

// New returns a Server for opt.Broker.
func New(opt Options) *Server {
	opt.defaults()
	opt.Broker.SetMaxMessageSize(opt.MaxMessageSize)
	s := &Server{opt: opt, auth: frontend.Authenticator{
		Mechanisms: opt.Mechanisms, CertificateName: opt.CertificateName,
		AnonymousUser: opt.Anonymous.User, AnonymousPassword: opt.Anonymous.Password,
	}}
	s.Acceptor = frontend.NewAcceptor(frontend.Options{
		Broker: opt.Broker, Logger: opt.Logger, Protocol: "AMQP 0-9-1", Label: "amqp091",
		ReverseDNS: opt.ReverseDNS, RefusesImmediately: true, InterleavesBodies: true,
		Timeouts:   SharedTimeouts(&opt, opt.HandshakeTimeout),
		NewHandler: func(base *frontend.Conn) frontend.Handler { return newConn(s, base) },
	})
	return s
}

// SharedTimeouts returns the timeouts of opt that apply to every protocol, with that protocol's handshake timeout.
func SharedTimeouts(opt *Options, handshake time.Duration) frontend.Timeouts {
	return frontend.Timeouts{TLS: opt.TLSTimeout, Handshake: handshake,
		RefusedLogin: opt.SilentClose, Close: opt.CloseTimeout}
}

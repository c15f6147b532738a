package streamproto

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// Address is where clients reach a node.
type Address = frontend.Address

// Options configures a Server. A zero value means RabbitMQ's default.
type Options struct {
	Settings

	Broker   *broker.Broker           // required; it also sets max_message_size
	Logger   *slog.Logger             // nil means slog.Default
	Counters *frontend.StreamCounters // of the Registry; nil if they are not read

	// Mechanisms are the SASL mechanisms, in the order in which clients see them. Names other than
	// PLAIN, EXTERNAL and ANONYMOUS are ignored, so the result of amqp.Server.Mechanisms will do. nil
	// means PLAIN, and also ANONYMOUS if the broker's compatibility level enables it by default.
	Mechanisms []string
	// AnonymousUser and AnonymousPassword are the credentials of ANONYMOUS; empty means guest.
	AnonymousUser, AnonymousPassword string
	CertificateName                  frontend.CertificateName // how EXTERNAL finds the user name

	// Advertised and AdvertisedTLS are the addresses of this node that clients are told on plain and
	// on TLS connections. An empty host or a port of 0 stands for that of the socket on which the
	// client has connected.
	Advertised, AdvertisedTLS Address
	// NodeAddress returns the advertised address of another cluster node, for a plain or a TLS
	// connection. It must not block. If it is nil or returns false, the server advertises its own
	// address for that node, because any node serves any stream.
	NodeAddress func(node string, tls bool) (Address, bool)

	// InitialFrameMax limits a frame before the connection is open. Values below 8 KiB mean 8 KiB.
	InitialFrameMax uint32
	Timeouts        frontend.Timeouts
	// RequestTimeout is how long a client has to respond to ConsumerUpdate. 0 means 60 s.
	RequestTimeout time.Duration
	// ReverseDNS looks up the host name of each client, for the management API and the CLI tools.
	ReverseDNS bool
}

// defaults replaces zero values.
func (o *Options) defaults() {
	o.Logger = cmp.Or(o.Logger, slog.Default())
	o.Settings = o.WithDefaults()
	o.FrameMax, o.Heartbeat = min(max(o.FrameMax, 0), maxEntryBytes), max(o.Heartbeat, 0)
	o.Timeouts.Abandoned = -1 // the client's next connection needs its publisher names and its place in consumer groups
	o.RequestTimeout = cmp.Or(o.RequestTimeout, 60*time.Second)
	o.AnonymousUser, o.AnonymousPassword = cmp.Or(o.AnonymousUser, "guest"), cmp.Or(o.AnonymousPassword, "guest")
	if o.Mechanisms == nil {
		o.Mechanisms = []string{"PLAIN"}
		if o.Broker.Compat.AllowsAnonymous() {
			o.Mechanisms = append(o.Mechanisms, "ANONYMOUS")
		}
	}
	o.Mechanisms = slices.DeleteFunc(slices.Clone(o.Mechanisms), func(m string) bool {
		return m != "PLAIN" && m != "EXTERNAL" && m != "ANONYMOUS"
	})
}

// Server serves stream protocol connections. The embedded Acceptor provides Serve and Shutdown.
type Server struct {
	*frontend.Acceptor
	opt      Options
	auth     frontend.Authenticator
	counters *frontend.StreamCounters
}

// New returns a Server for opt.Broker.
func New(opt Options) *Server {
	opt.Counters = cmp.Or(opt.Counters, new(frontend.StreamCounters))
	opt.defaults()
	s := &Server{opt: opt, counters: opt.Counters, auth: frontend.Authenticator{
		Mechanisms: opt.Mechanisms, CertificateName: opt.CertificateName,
		AnonymousUser: opt.AnonymousUser, AnonymousPassword: opt.AnonymousPassword,
	}}
	s.Acceptor = frontend.NewAcceptor(frontend.Options{
		Broker: opt.Broker, Logger: opt.Logger, Protocol: frontend.StreamProtocol, Label: "stream",
		LogName: "stream", Timeouts: opt.Timeouts, ReverseDNS: opt.ReverseDNS, RefusesImmediately: true,
		NoRates: true, ClientsMustSend: true,
		NewHandler: func(base *frontend.Conn) frontend.Handler { return newConn(s, base) },
	})
	return s
}

// maxEntryBytes limits a message and a frame whatever the settings, so that all sizes fit in 31 bits.
const maxEntryBytes = 512 << 20

func (s *Server) maxMessageSize() int { return int(min(s.opt.Broker.MaxMessageSize(), maxEntryBytes)) }

// countError counts a response code in the metrics, if it is an error.
func (s *Server) countError(code wire.Code) {
	if code != wire.OK && int(code) < len(s.counters.Errors) {
		s.counters.Errors[code].Add(1)
	}
}

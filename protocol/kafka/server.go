package kafka

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/isr"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

// Options configures a Server.
type Options struct {
	Settings

	Broker       *broker.Broker          // required; it also sets max_message_size
	Groups       *group.Service          // required
	Transactions *txn.Service            // required
	Logger       *slog.Logger            // nil means slog.Default
	Counters     *frontend.KafkaCounters // of the Registry; nil if they are not read

	// Mechanisms are the enabled ways to log in. PLAIN is the only SASL mechanism. A client that skips
	// SASL is identified by its TLS certificate if it has one and EXTERNAL is listed, and otherwise
	// logs in as AnonymousUser if ANONYMOUS is listed. Other names are ignored. nil means PLAIN and
	// ANONYMOUS.
	Mechanisms []string
	// AnonymousUser and AnonymousPassword are the credentials of ANONYMOUS; empty means guest.
	AnonymousUser, AnonymousPassword string
	CertificateName                  frontend.CertificateName // how EXTERNAL finds the user name
	// VHost is the virtual host of a client that does not log in as "vhost:user". Empty means "/".
	VHost string
	// InitialFrameMax limits the request with a client's SASL credentials. Values below 8 KiB mean 8 KiB.
	InitialFrameMax uint32

	// Advertised and AdvertisedTLS are the addresses of this node that clients are told on plain and
	// on TLS connections. An empty host or a port of 0 stands for that of the socket on which the
	// client has connected.
	Advertised, AdvertisedTLS frontend.Address
	// NodeAddress returns the advertised address of another cluster node, for a plain or a TLS
	// connection. It must not block. If it is nil or returns false, clients are told that the
	// partitions of that node have no leader.
	NodeAddress func(node string, tls bool) (frontend.Address, bool)
	// LastNodeAddress is NodeAddress for a node that may be unreachable. It may be nil.
	LastNodeAddress func(node string, tls bool) (frontend.Address, bool)
	// Survey is broker.Cluster.Survey. It is required if streams can have several replicas.
	Survey func(context.Context) broker.Survey

	Timeouts frontend.Timeouts
	// IdleTimeout closes a connection that has completed no request for that long. 0 means Kafka's
	// default of 10 minutes.
	IdleTimeout time.Duration
	// ReverseDNS looks up the host name of each client, for the management API and the CLI tools.
	ReverseDNS bool
}

// defaults replaces zero values.
func (o *Options) defaults() {
	o.Logger = cmp.Or(o.Logger, slog.Default())
	o.VHost = cmp.Or(o.VHost, "/")
	o.Settings = o.WithDefaults()
	o.Timeouts.Body = 5 * time.Second // requests that wait for the memory time out after 30 s
	o.Timeouts.Abandoned = -1         // a client repeats its requests on the next connection
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 10*time.Minute)
	o.AnonymousUser, o.AnonymousPassword = cmp.Or(o.AnonymousUser, "guest"), cmp.Or(o.AnonymousPassword, "guest")
	if o.Mechanisms == nil {
		o.Mechanisms = []string{"PLAIN", "ANONYMOUS"}
	}
}

// Server serves Kafka connections. The embedded Acceptor provides Serve and Shutdown.
type Server struct {
	*frontend.Acceptor
	opt      Options
	auth     frontend.Authenticator
	apis     map[kmsg.Key]api
	isr      *isr.Tracker
	counters *frontend.KafkaCounters
	buffers  message.BodyPool // of requests and of responses to Fetch
	decoded  atomic.Int64     // the used part of decodeBudget
}

// New returns a Server for opt.Broker.
func New(opt Options) *Server {
	opt.Counters = cmp.Or(opt.Counters, new(frontend.KafkaCounters))
	opt.defaults()
	s := &Server{opt: opt, apis: apiTable(), counters: opt.Counters, auth: frontend.Authenticator{
		Mechanisms: opt.Mechanisms, CertificateName: opt.CertificateName,
		AnonymousUser: opt.AnonymousUser, AnonymousPassword: opt.AnonymousPassword,
	}}
	s.Acceptor = frontend.NewAcceptor(frontend.Options{
		Broker: opt.Broker, Logger: opt.Logger, Protocol: frontend.KafkaProtocol, Label: "kafka",
		LogName: "Kafka", Timeouts: opt.Timeouts, ReverseDNS: opt.ReverseDNS,
		RefusesImmediately: true, CloseIsOptional: true, ClientsMustSend: true,
		NoRates:    true,
		NewHandler: func(base *frontend.Conn) frontend.Handler { return newConn(s, base) },
	})
	s.isr = isr.New(isr.Options{Survey: opt.Survey, IsReachable: opt.Broker.Nodes.IsReachable, Go: s.Go,
		Context: s.Context()})
	return s
}

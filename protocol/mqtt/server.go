// Package mqtt serves MQTT 3.1, 3.1.1 and 5.0, over TCP and WebSocket, with RabbitMQ's mapping: a client publishes to a
// topic exchange, and its subscriptions are bindings of queues that belong to its session.
//
// # Structure
//
// Package wire has the packets, and package topic maps topics to routing keys. Package session keeps the queues and
// bindings of a client, package takeover ensures one connection for each client ID, and package state stores retained
// messages and the session records of package record. This package is the connection.
//
// # Goroutines and locks
//
// The connection's reader handles all packets, in order. It waits for the cluster and for authorization backends
// itself, because MQTT has no channels that could continue meanwhile.
//
// Queues deliver, and the log confirms, on their own goroutines. Whatever they touch decides what is written next, so
// the lock of the connection's frontend.Writer guards it. This package calls it "the lock". Methods whose names end
// in Locked need it, and code that holds it must not call a queue.
//
// # Decisions
//
//   - While retained messages wait for PUBACKs, only QoS 0 messages of other topics overtake them. QoS 1 would take
//     their window.
//   - A timer drops a slow client's QoS 0 messages, because a full buffer or x-max-length would also drop during
//     bursts.
//   - A 3.x client is disconnected 5 s after a refusal. Acknowledging would lose the message, silence would fill its
//     window, and closing immediately would stop its other messages.
//   - Receive Maximum is not enforced, because applications that ignore it work with RabbitMQ.
//   - Subscription options apply at delivery, which also covers messages of other protocols.
package mqtt

import (
	"cmp"
	"log/slog"
	"math"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
)

// Options configures the server. Broker, Logger, State and ClientIDs are required. A zero value elsewhere selects the
// stated default.
type Options struct {
	Settings // a client without credentials is refused if AnonymousUser is empty

	Broker    *broker.Broker
	Logger    *slog.Logger
	Counters  *frontend.MQTTCounters // of the Registry; nil if they are not read
	State     *state.Store
	ClientIDs *takeover.Registry
	WebSocket frontend.WebSocket // for Server.WebAcceptor

	CertificateName frontend.CertificateName // see CertificateLogin
	Timeouts        frontend.Timeouts
	ReverseDNS      bool
}

// Server is the MQTT front end of a node.
type Server struct {
	// Acceptor serves MQTT over TCP, and WebAcceptor over WebSocket.
	Acceptor, WebAcceptor *frontend.Acceptor

	opt      Options
	auth     frontend.Authenticator
	bodies   message.BodyPool // memory for large packets that are being received
	payloads sharedPayloads

	mapping       topic.Mapping
	vhostMappings vhostMappings
}

// New returns the front end.
func New(opt Options) *Server {
	opt.Counters = cmp.Or(opt.Counters, new(frontend.MQTTCounters))
	opt.Settings = opt.WithDefaults()
	opt.TopicAliasMaximum = min(max(opt.TopicAliasMaximum, 0), 0xFFFF)
	// DISCONNECT has no response, so a client cannot wait for its blocked QoS 0 messages before it leaves.
	opt.Timeouts.Abandoned = math.MaxInt64
	opt.WebSocket.BinaryOnly = true
	s := &Server{opt: opt, mapping: topic.Mapping{Strict: opt.StrictTopics, Sparkplug: opt.Sparkplug},
		auth: frontend.Authenticator{Mechanisms: []string{"EXTERNAL"}, CertificateName: opt.CertificateName}}
	s.Acceptor, s.WebAcceptor = s.newAcceptor("MQTT", false), s.newAcceptor("Web MQTT", true)
	return s
}

func (s *Server) newAcceptor(protocol string, web bool) (a *frontend.Acceptor) {
	a = frontend.NewAcceptor(frontend.Options{
		Broker: s.opt.Broker, Logger: s.opt.Logger, Protocol: protocol, Label: "mqtt", LogName: "MQTT",
		Timeouts: s.opt.Timeouts, ReverseDNS: s.opt.ReverseDNS, ClientsMustRead: true,
		NoRates: true,
		NewHandler: func(base *frontend.Conn) frontend.Handler {
			return &conn{srv: s, acceptor: a, web: web, base: base, in: base.Socket(), out: base.Writer()}
		},
	})
	return a
}

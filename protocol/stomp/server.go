// Package stomp serves STOMP 1.0, 1.1 and 1.2, over TCP and WebSocket, with RabbitMQ's destinations, headers and
// errors. Messages are stored as AMQP 0-9-1 messages, without an envelope. Package wire has the frames.
//
// # Goroutines and locks
//
// The connection's reader handles all frames, in order. It waits for topology changes, commits and authorization
// backends itself, because STOMP has no channels that could continue meanwhile. Only an alarm lets frames overtake
// each other; see blocked.go.
//
// Queues deliver, and the log confirms, on their own goroutines. Whatever they touch decides what is written next, so
// the lock of the connection's frontend.Writer guards it. This package calls it "the lock". Methods whose names end
// in Locked need it, and code that holds it must not call a queue.
package stomp

import (
	"log/slog"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// Options configures the server. Broker and Logger are required. A zero value elsewhere selects the stated default.
type Options struct {
	// A client without a login header is refused if AnonymousUser is empty. AnonymousPassword replaces a missing
	// passcode header.
	Settings

	Broker *broker.Broker
	Logger *slog.Logger

	CertificateName frontend.CertificateName // see CertificateLogin
	WebSocket       frontend.WebSocket       // for Server.WebAcceptor
	Timeouts        frontend.Timeouts
	ReverseDNS      bool
}

// Server is the STOMP front end of a node.
type Server struct {
	// Acceptor serves STOMP over TCP, and WebAcceptor over WebSocket.
	Acceptor, WebAcceptor *frontend.Acceptor

	opt           Options
	topicExchange []byte // opt.TopicExchange
	auth          frontend.Authenticator
	bodies        message.BodyPool // memory for large frames that are being received
}

// New returns the front end.
func New(opt Options) *Server {
	opt.Settings = opt.WithDefaults()
	s := &Server{opt: opt, topicExchange: []byte(opt.TopicExchange)}
	s.auth.Mechanisms, s.auth.CertificateName = []string{"EXTERNAL"}, opt.CertificateName
	s.Acceptor, s.WebAcceptor = s.newAcceptor("STOMP", false), s.newAcceptor("Web STOMP", true)
	return s
}

func (s *Server) newAcceptor(protocol string, web bool) (a *frontend.Acceptor) {
	a = frontend.NewAcceptor(frontend.Options{
		Broker: s.opt.Broker, Logger: s.opt.Logger, Protocol: protocol, Label: "stomp", LogName: "STOMP",
		Timeouts: s.opt.Timeouts, ReverseDNS: s.opt.ReverseDNS, ClientsMustRead: true, CloseIsOptional: true,
		NewHandler: func(base *frontend.Conn) frontend.Handler {
			return &conn{srv: s, acceptor: a, web: web, base: base, in: base.Socket(), out: base.Writer()}
		},
	})
	return a
}

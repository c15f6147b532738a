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
//
// This package is not part of Leveret's Go API; see package server.
package stomp

import (
	"cmp"
	"log/slog"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
)

// Options configures the server. Broker and Logger are required. A zero value elsewhere selects the stated default.
type Options struct {
	Broker *broker.Broker
	Logger *slog.Logger

	// A client without a login header logs in as DefaultUser, or is refused if that is empty. DefaultPassword replaces
	// a missing passcode header. RabbitMQ's default for both is "guest".
	DefaultUser, DefaultPassword string
	// CertificateLogin logs a client with a certificate, and without a login header, in as the user that
	// CertificateName selects.
	CertificateLogin bool
	CertificateName  frontend.CertificateName
	// ImplicitConnect logs a TCP client in with the defaults if its first frame is not CONNECT.
	ImplicitConnect bool
	HideServerInfo  bool // CONNECTED has no server header

	VHost         string // for clients that send no host header; "/"
	TopicExchange string // for /topic destinations; "amq.topic"
	NackDiscards  bool   // a NACK without a requeue header discards: stomp.default_nack_requeue = false

	MaxFrameBytes int // 4 MiB

	// The next three apply to Server.WebAcceptor.
	WebSocket    frontend.WebSocket
	BinaryFrames bool // web_stomp.ws_frame = binary
	// UseHTTPAuth ignores the login and passcode headers. A client logs in with the basic authentication of its
	// upgrade request, or else as DefaultUser.
	UseHTTPAuth bool

	Timeouts   frontend.Timeouts
	ReverseDNS bool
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
	opt.VHost, opt.TopicExchange = cmp.Or(opt.VHost, "/"), cmp.Or(opt.TopicExchange, "amq.topic")
	opt.MaxFrameBytes = cmp.Or(opt.MaxFrameBytes, 4<<20)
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

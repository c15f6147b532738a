// Package amqp10proto serves AMQP 1.0 as RabbitMQ 4 does. It has no listeners: package amqp hands over the clients
// that send its protocol header. Package wire has the frames, and package convert the messages.
//
// # Structure
//
// A conn has sessions, and a session has links. A client publishes on a publisherLink, which owns a broker.Publisher,
// and consumes on a consumerLink, which is a queue.Sink. The management node and direct reply-to use the same two
// types. The server uses the client's channel numbers and handles for its own frames.
//
// # Goroutines and locks
//
// The connection's reader handles all frames. An operation that may wait for the disk, the cluster or an
// authorization backend runs on a goroutine of its own, while the reader defers that session's frames; see await.go.
//
// Queues deliver, and the log confirms, on their own goroutines. Whatever they touch decides what is written next, so
// the lock of the connection's frontend.Writer guards it. This package calls it "the lock". Methods whose names end
// in Locked need it, and code that holds it must not call a queue.
//
// # Decisions
//
//   - One lock guards a connection, because deliveries, confirms, windows and credit all decide what is written next.
//   - A publisher gets 1,024 credits instead of RabbitMQ's 170, so that enough messages share an fsync.
//   - A large message that the disk cannot hold is rejected instead of parked, because the reader must keep handling
//     outcomes.
//   - An alarm closes the session window instead of revoking credit, which underflows in some clients.
//   - Transfers that arrive during an alarm have an allowance in bytes, because a window small enough to bound large
//     frames would slow down small ones.
//   - An attach that asks for more durability than exists gets a truthful reply instead of a refusal, because clients
//     ask by default.
package amqp10proto

import (
	"cmp"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// Options configures the server. Fields without a stated default are required; package amqp has their defaults.
type Options struct {
	Settings // an empty VHost means "/"

	Broker *broker.Broker
	Logger *slog.Logger

	Mechanisms                       []string // those that package frontend does not implement are left out
	AnonymousUser, AnonymousPassword string
	CertificateName                  frontend.CertificateName

	FrameMax, InitialFrameMax uint32        // bytes per frame after and before open
	Heartbeat                 time.Duration // a client is closed after twice this time of silence; 0 means never
	Timeouts                  frontend.Timeouts
}

type server struct {
	*frontend.Acceptor
	opt    Options
	auth   frontend.Authenticator
	bodies message.BodyPool // memory for large messages that are being received

	allowanceUsed atomic.Int64 // bytes published during the current alarm, also by connections that have closed
}

// New returns the front end.
func New(opt Options) *frontend.Acceptor {
	opt.Settings = opt.WithDefaults()
	opt.VHost = cmp.Or(opt.VHost, "/")
	s := &server{opt: opt, auth: frontend.Authenticator{
		Mechanisms:    slices.DeleteFunc(slices.Clone(opt.Mechanisms), func(m string) bool { return m == "AMQPLAIN" }),
		AnonymousUser: opt.AnonymousUser, AnonymousPassword: opt.AnonymousPassword,
		CertificateName: opt.CertificateName,
	}}
	s.Acceptor = frontend.NewAcceptor(frontend.Options{
		Broker: opt.Broker, Logger: opt.Logger, Protocol: frontend.AMQP10Protocol, Label: "amqp10",
		LogName: "AMQP 1.0", Timeouts: opt.Timeouts, InterleavesBodies: true,
		NewHandler: func(base *frontend.Conn) frontend.Handler {
			return &conn{srv: s, base: base, in: base.Socket(), out: base.Writer()}
		},
	})
	opt.Broker.Alarms.OnChange(func(reason string) {
		if reason == "" {
			s.allowanceUsed.Store(0)
		}
	})
	return s.Acceptor
}

package server

import (
	"cmp"
	"context"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/protocol/stomp"
)

// STOMP configures STOMP 1.0, 1.1 and 1.2. The zero value does not serve it. The fields from RefuseAnonymous on also
// apply to Options.WebSTOMP.
type STOMP struct {
	// Listeners lists the addresses for STOMP clients. The usual port is 61613, and 61614 for TLS.
	Listeners []Listener
	// Disabled keeps the listeners closed until [Server.EnableSTOMP] is called.
	Disabled bool
	// Optional, TLS, Sockets and MaxConnections are like the fields of [Stream].
	Optional       bool
	TLS            TLS
	Sockets        Sockets
	MaxConnections int
	// ImplicitConnect logs a client in without credentials if its first frame is not CONNECT.
	ImplicitConnect bool

	// RefuseAnonymous refuses clients without credentials. Otherwise they log in as AnonymousUser or, if that is empty,
	// as Options.Protocol.Anonymous decides. Options.LoopbackUsers always applies.
	RefuseAnonymous                  bool
	AnonymousUser, AnonymousPassword string
	// CertificateLogin logs a client with a certificate, and without credentials, in as the user that
	// Options.Protocol.CertificateName selects.
	CertificateLogin bool
	// LoginTimeout is how long a client may take to send CONNECT. 0 means 10 s.
	LoginTimeout time.Duration
	// HideServerInfo omits the header server from CONNECTED.
	HideServerInfo bool

	// VHost is the virtual host of the clients that select none. Empty means Options.FirstBoot.VHost.
	VHost string
	// TopicExchange is the exchange of /topic destinations. Empty means amq.topic.
	TopicExchange string
	// NackDiscards makes a NACK without the header requeue discard or dead-letter the message.
	NackDiscards bool
	// MaxFrameBytes limits the size of a frame. 0 means 4 MiB.
	MaxFrameBytes int

	// WebBinaryFrames sends binary WebSocket messages, even if a frame is valid UTF-8.
	WebBinaryFrames bool
	// WebHTTPAuth takes the credentials of a WebSocket client from HTTP basic authentication, and not from CONNECT.
	WebHTTPAuth bool
}

// stompOptions returns the part of Options.STOMP that pluginListeners handles.
func (o *Options) stompOptions() pluginOptions {
	t := &o.STOMP
	return pluginOptions{protocol: "stomp", title: "STOMP", noun: "STOMP", plugin: "rabbitmq_stomp",
		listeners: t.Listeners, disabled: t.Disabled, optional: t.Optional, tls: o.tlsOrDefault(t.TLS),
		sockets: t.Sockets, maxConnections: t.MaxConnections}
}

func (o *Options) webSTOMPOptions() pluginOptions { return o.webSocketOptions(&o.WebSTOMP, "STOMP") }

// bindSTOMP opens the STOMP and Web STOMP listeners at startup and creates their server.
func (s *Server) bindSTOMP(ctx context.Context) error {
	return s.bindWithWebSocket(ctx, &s.stomp, &s.webSTOMP, s.opt.stompOptions(), s.opt.webSTOMPOptions(), s.newSTOMP)
}

func (s *Server) newSTOMP() (tcp, web *frontend.Acceptor) {
	o, p := &s.opt.STOMP, &s.opt.Protocol
	user, password := s.anonymousLogin(o.RefuseAnonymous, o.AnonymousUser, o.AnonymousPassword)
	t := stomp.New(stomp.Options{Broker: s.broker, Logger: s.opt.Logger, DefaultUser: user, DefaultPassword: password,
		CertificateLogin: o.CertificateLogin, CertificateName: p.CertificateName,
		ImplicitConnect: o.ImplicitConnect, HideServerInfo: o.HideServerInfo,
		VHost: cmp.Or(o.VHost, s.opt.FirstBoot.VHost), TopicExchange: o.TopicExchange, NackDiscards: o.NackDiscards,
		MaxFrameBytes: o.MaxFrameBytes,
		WebSocket:     s.opt.WebSTOMP.settings(), BinaryFrames: o.WebBinaryFrames, UseHTTPAuth: o.WebHTTPAuth,
		Timeouts:   amqp.SharedTimeouts(p, o.LoginTimeout),
		ReverseDNS: p.ReverseDNS})
	return t.Acceptor, t.WebAcceptor
}

// EnableSTOMP opens the listeners of Options.STOMP that are not open. If some of them cannot open, it opens the rest
// and returns the errors. It corresponds to rabbitmq-plugins enable rabbitmq_stomp.
func (s *Server) EnableSTOMP(ctx context.Context) error { return s.stomp.enable(ctx) }

// DisableSTOMP closes the listeners of Options.STOMP and their connections. Web STOMP remains.
func (s *Server) DisableSTOMP() { s.stomp.disable() }

// STOMPAddrs returns the addresses of the open STOMP listeners, in the order of Options.STOMP.Listeners.
func (s *Server) STOMPAddrs() []string { return s.stomp.addrs() }

// STOMPAddr returns the address of the first open STOMP listener, or "" if there is none.
func (s *Server) STOMPAddr() string { return s.stomp.firstAddr() }

// EnableWebSTOMP is like [Server.EnableSTOMP] for Options.WebSTOMP.
func (s *Server) EnableWebSTOMP(ctx context.Context) error { return s.webSTOMP.enable(ctx) }

// DisableWebSTOMP closes the listeners of Options.WebSTOMP and their connections.
func (s *Server) DisableWebSTOMP() { s.webSTOMP.disable() }

// WebSTOMPAddrs returns the addresses of the open Web STOMP listeners, in the order of Options.WebSTOMP.Listeners.
func (s *Server) WebSTOMPAddrs() []string { return s.webSTOMP.addrs() }

// WebSTOMPAddr returns the address of the first open Web STOMP listener, or "" if there is none.
func (s *Server) WebSTOMPAddr() string { return s.webSTOMP.firstAddr() }

// WebSTOMPURL returns the ws:// or wss:// URL of the first open Web STOMP listener, or "" if there is none.
func (s *Server) WebSTOMPURL() string { return s.webSTOMP.webSocketURL(&s.opt.WebSTOMP) }

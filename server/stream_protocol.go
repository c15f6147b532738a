package server

import (
	"context"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/protocol/streamproto"
)

// Stream configures the RabbitMQ stream protocol. The zero value does not serve it. The SASL
// mechanisms, the limits of the handshake and the maximum message size are those of Options.Protocol.
type Stream struct {
	// Listeners lists the addresses for stream clients. RabbitMQ uses port 5552, and 5551 for TLS.
	Listeners []Listener
	// Disabled keeps the listeners closed until [Server.EnableStream] is called.
	Disabled bool
	// Optional starts the node even if a listener cannot open, for example because its port is in
	// use. The node then logs an error and reports it as a finding of the management API.
	Optional bool
	// TLS configures the listeners that have Listener.TLS set. If it has no CertFile, they use
	// Options.TLS.
	TLS TLS
	// Sockets holds the TCP options of stream connections. Options.Proxies applies to its Proxy.
	Sockets Sockets
	// AdvertisedHost and AdvertisedPort are the address that clients are told to use for this node.
	// The default host is the part of Options.NodeName after the @, or the listener's own address if
	// that is on the loopback interface. The default port is that of the first listener without TLS.
	AdvertisedHost string
	AdvertisedPort int
	// AdvertisedTLSHost and AdvertisedTLSPort are the address for clients that use TLS. The defaults
	// are AdvertisedHost and the port of the first TLS listener.
	AdvertisedTLSHost string
	AdvertisedTLSPort int
	// FrameMax is the frame size in bytes that the node proposes. 0 means 1 MiB, and a negative value
	// proposes no limit.
	FrameMax int
	// Heartbeat is the interval that the node proposes, in whole seconds. 0 means 60 s, and a negative
	// value proposes no heartbeats.
	Heartbeat time.Duration
	// MaxConnections limits the concurrent stream connections of all listeners together. The node
	// closes further connections immediately. 0 means no limit.
	MaxConnections int
	// Sendfile selects the consumers that get large batches straight from the segment files, and must detect corrupt
	// data themselves: "always" or "never". Any other value means "auto", as the key stream.sendfile describes it.
	Sendfile string
	// ScanRate is how many bytes of segment files per second the node verifies in the background, also without
	// listeners. 0 means 4 MiB, and a negative value turns the scan off.
	ScanRate int64
}

// streamOptions returns the part of Options.Stream that pluginListeners handles.
func (o *Options) streamOptions() pluginOptions {
	t := &o.Stream
	return pluginOptions{protocol: "stream", title: "Stream", noun: "stream", plugin: "rabbitmq_stream",
		listeners: t.Listeners, disabled: t.Disabled, optional: t.Optional, tls: o.tlsOrDefault(t.TLS),
		sockets: t.Sockets, maxConnections: t.MaxConnections, advertises: true,
		advertised: nodeAddresses{Plain: streamproto.Address{Host: t.AdvertisedHost, Port: t.AdvertisedPort},
			TLS: streamproto.Address{Host: t.AdvertisedTLSHost, Port: t.AdvertisedTLSPort}}}
}

// bindStream opens the stream listeners at startup and creates their server.
func (s *Server) bindStream(ctx context.Context) error {
	o, p, t := &s.opt.Stream, &s.opt.Protocol, &s.stream
	if len(o.Listeners) == 0 {
		return nil
	}
	if err := t.bind(ctx, s, s.opt.streamOptions()); err != nil {
		return err
	}
	t.acceptor = streamproto.New(streamproto.Options{Broker: s.broker, Logger: s.opt.Logger,
		Counters:   &s.frontends.Counters().Stream,
		Mechanisms: s.amqp.Mechanisms(), CertificateName: p.CertificateName,
		AnonymousUser: p.Anonymous.User, AnonymousPassword: p.Anonymous.Password,
		Advertised: t.advertised.Plain, AdvertisedTLS: t.advertised.TLS, NodeAddress: t.directory.lookUp,
		FrameMax: o.FrameMax, Heartbeat: o.Heartbeat, Timeouts: amqp.SharedTimeouts(p, p.HandshakeTimeout),
		ReverseDNS: p.ReverseDNS, Sendfile: o.Sendfile,
		InitialFrameMax: p.InitialFrameMax}).Acceptor
	s.frontends.Add(t.acceptor)
	// The metrics of the protocol stay visible after DisableStream.
	s.frontends.Counters().Stream.Enabled.Store(!o.Disabled)
	t.onEnable = func() { s.frontends.Counters().Stream.Enabled.Store(true) }
	return nil
}

// EnableStream opens the listeners of Options.Stream that are not open. If some of them cannot open,
// it opens the rest and returns the errors. It corresponds to rabbitmq-plugins enable rabbitmq_stream.
func (s *Server) EnableStream(ctx context.Context) error { return s.stream.enable(ctx) }

// DisableStream closes the stream listeners and the connections of stream clients. Streams remain
// available over AMQP. It corresponds to rabbitmq-plugins disable rabbitmq_stream.
func (s *Server) DisableStream() { s.stream.disable() }

// StreamAddrs returns the addresses of the open stream listeners, in the order of
// Options.Stream.Listeners.
func (s *Server) StreamAddrs() (all []string) { return s.stream.addrs() }

// StreamAddr returns the address of the first open stream listener, or "" if there is none.
func (s *Server) StreamAddr() string { return s.stream.firstAddr() }

// StreamURL returns a URL for the first open stream listener, with the credentials guest:guest and the
// virtual host "/", for stream clients on this machine. It returns "" if there is no such listener.
func (s *Server) StreamURL() string {
	return s.stream.firstURL("rabbitmq-stream", "rabbitmq-stream+tls", "guest:guest@", "/%2f")
}

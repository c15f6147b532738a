package server

import (
	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/protocol/streamproto"
)

// createStream creates the server behind the stream listeners.
func (s *Server) createStream() {
	p, t, counters := &s.opt.Protocol, &s.stream, &s.frontends.Counters().Stream
	t.exported = &counters.Enabled
	t.acceptor = streamproto.New(streamproto.Options{Settings: s.opt.Stream, Broker: s.broker, Logger: s.opt.Logger,
		Counters: counters, Mechanisms: s.amqp.Mechanisms(), CertificateName: p.CertificateName,
		AnonymousUser: p.Anonymous.User, AnonymousPassword: p.Anonymous.Password,
		Advertised: t.advertised.Plain, AdvertisedTLS: t.advertised.TLS, NodeAddress: t.directory.lookUp,
		Timeouts: amqp.SharedTimeouts(p, p.HandshakeTimeout), InitialFrameMax: p.InitialFrameMax,
		ReverseDNS: p.ReverseDNS}).Acceptor
}

// StreamAddr returns the address of the first open stream listener, or "" if there is none.
func (s *Server) StreamAddr() string { return s.stream.firstAddr() }

// StreamURL returns a URL for the first open stream listener, with the credentials guest:guest and the
// virtual host "/", for stream clients on this machine. It returns "" if there is no such listener.
func (s *Server) StreamURL() string {
	return s.stream.firstURL("rabbitmq-stream", "rabbitmq-stream+tls", "guest:guest@", "/%2f")
}

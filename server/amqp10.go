package server

import (
	"slices"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/protocol/amqp10proto"
)

// shareAMQPListeners creates the AMQP 1.0 server, which gets its clients from the AMQP 0-9-1 server.
func (s *Server) shareAMQPListeners() {
	p := s.amqp.Options()
	// RabbitMQ 3 offers ANONYMOUS over AMQP 1.0 too, and clients choose it when they have no credentials.
	if s.opt.Protocol.Mechanisms == nil && !p.Anonymous.Off {
		p.Mechanisms = []string{"PLAIN", "ANONYMOUS"}
	}
	if s.opt.AMQP10.RefuseAnonymous {
		p.Mechanisms = slices.DeleteFunc(slices.Clone(p.Mechanisms), func(m string) bool { return m == "ANONYMOUS" })
	}
	a := amqp10proto.New(amqp10proto.Options{Settings: s.opt.AMQP10, Broker: s.broker, Logger: s.opt.Logger,
		Mechanisms: p.Mechanisms, CertificateName: p.CertificateName,
		AnonymousUser: p.Anonymous.User, AnonymousPassword: p.Anonymous.Password,
		FrameMax: p.FrameMax, InitialFrameMax: p.InitialFrameMax, Heartbeat: p.Heartbeat,
		Timeouts: amqp.SharedTimeouts(&p, p.HandshakeTimeout)})
	s.amqp.ShareListeners(a)
	s.frontends.Add(a)
}

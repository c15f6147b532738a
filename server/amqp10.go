package server

import "github.com/leveretmq/leveret/protocol/amqp10proto"

// AMQP10 holds the limits of AMQP 1.0. The other limits and the timeouts are those of Options.Protocol.
type AMQP10 struct {
	// MaxSessions limits the sessions of a connection, as session_max_per_connection does. 0 means 64.
	MaxSessions uint16
	// MaxLinks limits the links of a session, as link_max_per_session does. 0 means 256.
	MaxLinks uint32
}

// shareAMQPListeners creates the AMQP 1.0 server, which gets its clients from the AMQP 0-9-1 server.
func (s *Server) shareAMQPListeners() {
	p := s.amqp.Options()
	// RabbitMQ 3 offers ANONYMOUS over AMQP 1.0 too, and clients choose it when they have no credentials.
	if s.opt.Protocol.Mechanisms == nil && !p.Anonymous.Off {
		p.Mechanisms = []string{"PLAIN", "ANONYMOUS"}
	}
	a := amqp10proto.New(amqp10proto.Options{Broker: s.broker, Logger: s.opt.Logger, VHost: s.opt.FirstBoot.VHost,
		Mechanisms: p.Mechanisms, CertificateName: p.CertificateName,
		AnonymousUser: p.Anonymous.User, AnonymousPassword: p.Anonymous.Password,
		MaxSessions: s.opt.AMQP10.MaxSessions, MaxLinks: s.opt.AMQP10.MaxLinks,
		FrameMax: p.FrameMax, InitialFrameMax: p.InitialFrameMax, Heartbeat: p.Heartbeat,
		HandshakeTimeout: p.HandshakeTimeout, SilentClose: p.SilentClose, CloseTimeout: p.CloseTimeout})
	s.amqp.ShareListeners(a)
	s.frontends = append(s.frontends, a)
}

package server

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/protocol/amqp10proto"
)

// AMQP10 holds the settings of AMQP 1.0. The other limits and the timeouts are those of Options.Protocol.
type AMQP10 struct {
	// MaxSessions limits the sessions of a connection, as session_max_per_connection does. 0 means 64.
	MaxSessions uint16
	// MaxLinks limits the links of a session, as link_max_per_session does. 0 means 256.
	MaxLinks uint32
	// VHost is the virtual host of the clients that name none. "" means Options.FirstBoot.VHost.
	VHost string
	// RefuseAnonymous turns the mechanism ANONYMOUS off for AMQP 1.0, whatever Options.Protocol allows.
	RefuseAnonymous bool
}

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
	a := amqp10proto.New(amqp10proto.Options{Broker: s.broker, Logger: s.opt.Logger,
		VHost:      cmp.Or(s.opt.AMQP10.VHost, s.opt.FirstBoot.VHost),
		Mechanisms: p.Mechanisms, CertificateName: p.CertificateName,
		AnonymousUser: p.Anonymous.User, AnonymousPassword: p.Anonymous.Password,
		MaxSessions: s.opt.AMQP10.MaxSessions, MaxLinks: s.opt.AMQP10.MaxLinks,
		FrameMax: p.FrameMax, InitialFrameMax: p.InitialFrameMax, Heartbeat: p.Heartbeat,
		Timeouts: amqp.SharedTimeouts(&p, p.HandshakeTimeout)})
	s.amqp.ShareListeners(a)
	s.frontends.Add(a)
}

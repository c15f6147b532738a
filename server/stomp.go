package server

import (
	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/protocol/stomp"
)

// createSTOMP creates the server behind the STOMP and Web STOMP listeners.
func (s *Server) createSTOMP() {
	o, p := s.opt.STOMP, &s.opt.Protocol
	o.AnonymousUser, o.AnonymousPassword = s.anonymousLogin(o.RefuseAnonymous, o.AnonymousUser, o.AnonymousPassword)
	t := stomp.New(stomp.Options{Settings: o, Broker: s.broker, Logger: s.opt.Logger,
		WebSocket: s.opt.WebSTOMP.settings(), CertificateName: p.CertificateName,
		Timeouts: amqp.SharedTimeouts(p, o.LoginTimeout), ReverseDNS: p.ReverseDNS})
	s.stomp.acceptor, s.webSTOMP.acceptor = t.Acceptor, t.WebAcceptor
}

// STOMPAddr returns the address of the first open STOMP listener, or "" if there is none.
func (s *Server) STOMPAddr() string { return s.stomp.firstAddr() }

// WebSTOMPAddr returns the address of the first open Web STOMP listener, or "" if there is none.
func (s *Server) WebSTOMPAddr() string { return s.webSTOMP.firstAddr() }

// WebSTOMPURL returns the ws:// or wss:// URL of the first open Web STOMP listener, or "" if there is none.
func (s *Server) WebSTOMPURL() string {
	return s.webSTOMP.firstURL("ws", "wss", "", s.opt.WebSTOMP.settings().Path)
}

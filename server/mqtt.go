package server

import (
	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/protocol/mqtt"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

// createMQTT creates the server behind the MQTT and Web MQTT listeners.
func (s *Server) createMQTT() {
	o, p := s.opt.MQTT, &s.opt.Protocol
	o.AnonymousUser, o.AnonymousPassword = s.anonymousLogin(o.RefuseAnonymous, o.AnonymousUser, o.AnonymousPassword)
	m := mqtt.New(mqtt.Options{Settings: o, Broker: s.broker, Logger: s.opt.Logger, State: s.mqttState,
		ClientIDs: s.clientIDs, Counters: &s.frontends.Counters().MQTT, WebSocket: s.opt.WebMQTT.settings(),
		CertificateName: p.CertificateName, Timeouts: amqp.SharedTimeouts(p, o.LoginTimeout), ReverseDNS: p.ReverseDNS})
	s.mqtt.acceptor, s.webMQTT.acceptor = m.Acceptor, m.WebAcceptor
	s.mqtt.exported = &s.frontends.Counters().MQTT.Enabled
	s.webMQTT.exported = s.mqtt.exported
}

// MQTTAddr returns the address of the first open MQTT listener, or "" if there is none.
func (s *Server) MQTTAddr() string { return s.mqtt.firstAddr() }

// MQTTURL returns an mqtt:// or mqtts:// URL for the first open MQTT listener, with the credentials guest:guest, for
// clients on this machine. It returns "" if there is no such listener.
func (s *Server) MQTTURL() string { return s.mqtt.firstURL("mqtt", "mqtts", "guest:guest@", "") }

// WebMQTTAddr returns the address of the first open Web MQTT listener, or "" if there is none.
func (s *Server) WebMQTTAddr() string { return s.webMQTT.firstAddr() }

// WebMQTTURL returns the ws:// or wss:// URL of the first open Web MQTT listener, or "" if there is none.
func (s *Server) WebMQTTURL() string {
	return s.webMQTT.firstURL("ws", "wss", "", s.opt.WebMQTT.settings().Path)
}

// startMQTTState creates the store of MQTT's retained messages and session records. A node without MQTT listeners
// has it too, because it may lead the queues that hold them.
func (s *Server) startMQTTState() {
	o := state.Options{Broker: s.broker, Logger: s.opt.Logger, MaxMessages: s.opt.MQTT.MaxRetainedMessages,
		MaxBytes: s.opt.MQTT.MaxRetainedBytes, MaxSessionBytes: s.opt.MQTT.MaxSessionBytes, ClientIDs: s.clientIDs,
		Logins: s.logins}
	if s.clusterNode != nil {
		o.Peers = s.clusterNode
	}
	s.mqttState = state.New(o)
	if s.clusterNode != nil {
		s.clusterNode.Handle(state.PeerPath, s.mqttState)
	}
}

// startClientIDs creates the registry of MQTT client IDs. A node without MQTT listeners has it too, because the other
// nodes ask every node whether it has a connection to close.
func (s *Server) startClientIDs() {
	if s.clusterNode == nil {
		s.clientIDs = takeover.New(takeover.Options{})
		return
	}
	peers := func() (up []string) {
		for _, p := range s.clusterNode.Peers() {
			if p.Up {
				up = append(up, p.Name)
			}
		}
		return up
	}
	s.clientIDs = takeover.New(takeover.Options{Transport: s.clusterNode, Peers: peers,
		MixedCluster: s.broker.Version.MixedCluster})
	s.clusterNode.Handle(takeover.Path, s.clientIDs)
}

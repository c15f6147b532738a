package server

import "github.com/leveretmq/leveret/protocol/mqtt/state"

// startMQTTState creates the store of MQTT's retained messages and delayed wills. A node without MQTT listeners
// has it too, because it may lead the queues that hold them.
func (s *Server) startMQTTState() {
	o := state.Options{Broker: s.broker, Logger: s.opt.Logger, MaxMessages: s.opt.MQTT.MaxRetainedMessages,
		MaxBytes: s.opt.MQTT.MaxRetainedBytes}
	if s.clusterNode != nil {
		o.Peers = s.clusterNode
	}
	s.mqttState = state.New(o)
	if s.clusterNode != nil {
		s.clusterNode.Handle(state.PeerPath, s.mqttState)
	}
}

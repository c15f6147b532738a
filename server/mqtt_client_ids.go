package server

import "github.com/leveretmq/leveret/protocol/mqtt/takeover"

// startClientIDs creates the registry of MQTT client IDs. A node without MQTT listeners has it too, because the other
// nodes ask every node whether it has a connection to close.
func (s *Server) startClientIDs() {
	if s.clusterNode == nil {
		s.clientIDs = takeover.New(takeover.Options{})
		return
	}
	s.clientIDs = takeover.New(takeover.Options{Transport: s.clusterNode, Peers: func() (up []string) {
		for _, p := range s.clusterNode.Peers() {
			if p.Up {
				up = append(up, p.Name)
			}
		}
		return up
	}})
	s.clusterNode.Handle(takeover.Path, s.clientIDs)
}

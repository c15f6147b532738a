package server

import (
	"net"
	"net/http"
)

// IsVoter reports whether a node is a voter of the metadata Raft group.
func IsVoter(s *Server) bool {
	_, votes := s.broker.Nodes.MetadataRole()
	return votes
}

// ServeAMQP serves a client connection until it ends.
func ServeAMQP(s *Server, c net.Conn) { s.amqp.ServeConn(c) }

// Handlers returns the management API and the Prometheus endpoint of a cluster node.
func Handlers(s *Server) (api, metrics http.Handler) {
	return s.web.mgmt.Handler(), s.web.mgmt.MetricsHandler()
}

package cluster

import "github.com/leveretmq/leveret/broker"

var _ broker.FailureDetector = (*Node)(nil)

// IsResponsive implements broker.FailureDetector.
func (n *Node) IsResponsive(node uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peersByID[node]
	return node == n.self.nodeID || p != nil && p.isResponsive()
}

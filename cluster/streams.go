package cluster

import (
	"context"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/stream"
)

// StreamPeer implements broker.StreamCluster.
func (n *Node) StreamPeer(nodeID uint64) broker.StreamPeer {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peersByID[nodeID]; p != nil && nodeID != n.self.nodeID {
		return p.streams
	}
	return nil
}

// StreamFollower implements broker.StreamCluster.
func (n *Node) StreamFollower(id uint64) (stream.Follower, bool) {
	return n.replicas.StreamFollower(id)
}

// ConnectStream implements remotestream.Backend.
func (b peerBackend) ConnectStream(ctx context.Context, id uint64, events stream.Events) (stream.Leader, error) {
	return b.node.broker.PeerBackend().ConnectStream(ctx, id, events)
}

// StreamSource implements remotestream.Backend.
func (b peerBackend) StreamSource(id uint64) (stream.Source, error) {
	return b.node.broker.PeerBackend().StreamSource(id)
}

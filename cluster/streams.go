package cluster

import (
	"context"
	"fmt"
	"net/http"
	"sync"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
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

// HasDiskSpace implements remotestream.Backend and remote.DiskBackend.
func (b peerBackend) HasDiskSpace(bytes int) bool {
	return b.node.broker.PeerBackend().HasDiskSpace(bytes)
}

// readersPath is the endpoint that reports whether a node's clients read a stream.
const readersPath = "/stream-readers"

// PeerReaders implements broker.ReaderFinder. A running node that does not respond counts as having readers.
func (n *Node) PeerReaders(id uint64) map[string]bool {
	var mu sync.Mutex // guards found
	found := map[string]bool{}
	var wg sync.WaitGroup
	for _, p := range n.Peers() {
		if !n.Running(p.Name) {
			continue
		}
		wg.Go(func() {
			reads, err := askPeer[bool](context.Background(), n, p.Name, fmt.Sprint(readersPath, "?id=", id))
			mu.Lock()
			defer mu.Unlock()
			found[p.Name] = reads || err != nil
		})
	}
	wg.Wait()
	return found
}

func (n *Node) handleReaders(r *http.Request) (bool, error) {
	id, err := queryNumber(r, "id")
	return err == nil && n.broker.PeerBackend().HasReaders(id), err
}

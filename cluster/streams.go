package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"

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

// HasDiskSpace implements remotestream.Backend and remote.DiskBackend.
func (b peerBackend) HasDiskSpace(bytes int) bool {
	return b.node.broker.PeerBackend().HasDiskSpace(bytes)
}

// readersPath is the endpoint that reports whether a node's clients read a stream.
const readersPath = "/stream-readers"

// PeerReaders implements broker.ReaderFinder. A running node that does not respond counts as having readers.
func (n *Node) PeerReaders(id uint64) map[string]bool {
	ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
	defer cancel()
	var mu sync.Mutex // guards found
	found := map[string]bool{}
	var wg sync.WaitGroup
	for _, p := range n.Peers() {
		if !n.Running(p.Name) {
			continue
		}
		wg.Go(func() {
			reads, err := n.requestReaders(ctx, p.Name, id)
			mu.Lock()
			defer mu.Unlock()
			found[p.Name] = reads || err != nil
		})
	}
	wg.Wait()
	return found
}

func (n *Node) requestReaders(ctx context.Context, node string, id uint64) (reads bool, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint(readersPath, "?id=", id), nil)
	if err != nil {
		return false, err
	}
	r.Host = node
	response, err := n.RoundTrip(r)
	if err != nil {
		return false, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&reads)
	return reads, err
}

func (n *Node) handleReaders(w http.ResponseWriter, r *http.Request) {
	if id, err := strconv.ParseUint(r.URL.Query().Get("id"), 10, 64); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	} else if _, b := n.beginRequest(w, r); b != nil {
		_ = json.NewEncoder(w).Encode(b.PeerBackend().HasReaders(id)) // the caller notices a truncated response
	}
}

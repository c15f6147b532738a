package cluster

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/persistence"
)

// protocolKey is the key of the protocol version last agreed with another node. It is stored so
// that the result of OlderNodes survives a restart while that node is down.
func protocolKey(nodeID uint64) []byte { return binary.BigEndian.AppendUint64([]byte{0, 'p'}, nodeID) }

// recordProtocol records the version of a new session, before any frame of that session is sent.
func (n *Node) recordProtocol(p *peer, version int) {
	n.mu.Lock()
	changed := n.protocols[p.id] != version
	n.protocols[p.id] = version
	n.mu.Unlock()
	if !changed {
		return
	}
	if err := n.opt.Store.Commit([]persistence.Change{{Key: protocolKey(p.id),
		Value: []byte{byte(version)}}}); err != nil {
		n.opt.Logger.Warn("cannot store the protocol version of a cluster node", "node", p.name, "err", err)
	}
}

// OlderNodes implements broker.Cluster. A member that has never connected counts as speaking the lowest
// version that a handshake admits.
func (n *Node) OlderNodes() (names []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.peersByName {
		if !n.forgottenIDs[p.id] && n.protocols[p.id] < transport.MaxProtocol {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return names
}

// joinGrace is how long the cluster version waits for an older node that is looking for its cluster.
const joinGrace = 30 * time.Second

// noteJoiner records the handshake of a node that belongs to no cluster yet.
func (n *Node) noteJoiner(hello *transport.Hello) {
	if hello.ClusterID == "" && hello.Protocol < transport.MaxProtocol {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.olderJoiners[hello.Name] = time.Now()
	}
}

// awaitsOlderJoiner reports whether an older node is about to join, as when a cluster forms from mixed
// versions.
func (n *Node) awaitsOlderJoiner() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for name, seen := range n.olderJoiners {
		if n.peersByName[name] != nil || time.Since(seen) > joinGrace {
			delete(n.olderJoiners, name)
		}
	}
	return len(n.olderJoiners) > 0
}

// versionLoop raises the cluster version after a rolling upgrade. It ends then, or at Close.
func (n *Node) versionLoop() {
	for n.broker.Version.MixedCluster() && clocks.Sleep(membershipInterval, n.stop) {
		if leads, _ := n.Role(); leads && !n.awaitsOlderJoiner() {
			ctx, cancel := context.WithTimeout(context.Background(), metadataTimeout)
			if err := n.broker.Version.Raise(ctx); err != nil {
				n.opt.Logger.Info("cannot raise the cluster version; will retry", "err", err)
			}
			cancel()
		}
	}
	requireEncryption(n.transport, n.opt.standby)
}

// requireEncryption ends plain connections, which only a rolling upgrade needs.
func requireEncryption(node, standby *transport.Transport) {
	node.RequireEncryption()
	if standby != nil {
		standby.RequireEncryption()
	}
}

// checkProtocol refuses a node that would misread the cluster's data.
func (n *Node) checkProtocol(hello *transport.Hello) error {
	n.mu.Lock()
	b := n.broker
	n.mu.Unlock()
	if b == nil {
		return nil
	}
	return b.Version.Admit(hello.Name, hello.Protocol)
}

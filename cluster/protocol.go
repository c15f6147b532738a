package cluster

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/persistence"
)

// protocolKey is the key of the protocol version last agreed with another node. It is stored so
// that the result of Upgraded survives a restart while that node is down.
func protocolKey(nodeID uint64) []byte { return binary.BigEndian.AppendUint64([]byte{0, 'p'}, nodeID) }

// Protocol returns the version agreed for the latest session, or 0 before the first session of this
// process. See remote.ProtocolOf.
func (p *peer) Protocol() int { return int(p.protocol.Load()) }

// recordProtocol records the version of a new session, before any frame of that session is sent.
func (n *Node) recordProtocol(p *peer, version int) {
	p.protocol.Store(int32(version))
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

// Upgraded implements broker.Cluster.
func (n *Node) Upgraded() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.peersByName {
		if !n.forgottenIDs[p.id] && n.protocols[p.id] < remote.Protocol2 {
			return false
		}
	}
	return true
}

// OutdatedNodes implements broker.Cluster.
func (n *Node) OutdatedNodes(protocol int) (names []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.peersByName {
		if !n.forgottenIDs[p.id] && n.protocols[p.id] < protocol {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return names
}

// joinGrace is how long the protocol gate stays closed for an older node that is looking for its cluster.
const joinGrace = 30 * time.Second

// noteJoiner records the handshake of a node that belongs to no cluster yet.
func (n *Node) noteJoiner(hello *transport.Hello) {
	if hello.ClusterID == "" && hello.Protocol < remote.Protocol7 {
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

// gateLoop opens the protocol gate after a rolling upgrade. It ends then, or at Close.
func (n *Node) gateLoop() {
	for gate := &n.broker.Protocol7; !gate.IsOpen(); {
		select {
		case <-time.After(membershipInterval):
		case <-n.stop:
			return
		}
		if leads, _ := n.Role(); leads && len(n.OutdatedNodes(remote.Protocol7)) == 0 && !n.awaitsOlderJoiner() {
			ctx, cancel := context.WithTimeout(context.Background(), metadataTimeout)
			if err := gate.TryOpen(ctx); err != nil {
				n.opt.Logger.Info("cannot record that all nodes are upgraded; will retry", "err", err)
			}
			cancel()
		}
	}
}

// checkProtocol refuses a node that would misread the cluster's data.
func (n *Node) checkProtocol(hello *transport.Hello) error {
	n.mu.Lock()
	b := n.broker
	n.mu.Unlock()
	if b == nil || hello.Protocol >= remote.Protocol7 {
		return nil
	}
	if err := checkFeatures(b, hello); err != nil || !b.Protocol7.RefusesOlderNodes() {
		return err
	}
	return fmt.Errorf("the cluster uses inter-node protocol 7, which the version of %s does not support: "+
		"upgrade that node", hello.Name)
}

// checkFeatures refuses a node of protocol 1 while the cluster has state queues or replicated
// streams. Such a node treats a state queue as an ordinary queue: its clients and policies could
// remove the records, and as the leader it would forward no message. It cannot read the Raft log of
// a stream at all. A node before protocol 3 is refused from the first use of a work setting, which it
// would ignore. A node before protocol 5 is refused from the first use of AMQP 1.0, and one before protocol 6
// from the first use of MQTT, because it would misread their messages.
func checkFeatures(b *broker.Broker, hello *transport.Hello) error {
	var what string
	switch {
	case hello.Protocol >= remote.Protocol6:
		return nil
	case b.UsesMQTT():
		return fmt.Errorf("the cluster uses MQTT, which the version of %s does not support: upgrade that node",
			hello.Name)
	case hello.Protocol >= remote.Protocol5:
		return nil
	case b.UsesNativeMessages():
		return fmt.Errorf("the cluster uses AMQP 1.0, which the version of %s does not support: upgrade that node",
			hello.Name)
	case hello.Protocol >= remote.Protocol3:
		return nil
	case b.UsesWorkSettings():
		return fmt.Errorf("the cluster uses scheduled delivery, delivery limits, groups or message IDs, "+
			"which the version of %s does not support: upgrade that node", hello.Name)
	case hello.Protocol >= remote.Protocol2:
		return nil
	case len(b.StateQueues()) > 0:
		what = "the state of exchanges"
	case b.HasReplicatedStreams():
		what = "streams"
	default:
		return nil
	}
	return fmt.Errorf("the cluster replicates %s, which the version of %s does not support: upgrade that node", what, hello.Name)
}

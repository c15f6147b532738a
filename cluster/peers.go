package cluster

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/gossip"
	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/cluster/remotestream"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/queue"
)

// kindAlarms is the frame that carries a node's alarms: one byte with a bit for each of
// sharedAlarms, and maintenanceBit.
const kindAlarms = 48

// peer is another node of the cluster.
type peer struct {
	id           uint64
	name         string
	address      string
	queues       *remote.Peer // queue RPC in both directions
	streams      *remotestream.Peer
	conn         atomic.Pointer[transport.Peer]
	storageEpoch atomic.Uint64 // see transport.Hello.StorageEpoch
	inbox        quorum.Inbox  // used only by the reader of conn

	// Node.mu guards the fields below.
	up      bool // a session with the node exists
	suspect bool // the session exists, but nothing arrives at present
	alarms  byte
}

// isResponsive reports whether the node is up and not suspect. Node.mu must be held.
func (p *peer) isResponsive() bool { return p.up && !p.suspect }

// raftID returns the node's ID in the metadata Raft group.
func (p *peer) raftID() uint64 { return raftID(p.id, p.storageEpoch.Load()) }

// Send implements framing.Sender for packages remote, metalog and quorum.
func (p *peer) Send(kind byte, encode func(dst []byte) []byte) error {
	if conn := p.conn.Load(); conn != nil {
		return conn.Send(kind, encode)
	}
	return transport.ErrNoSession
}

// updatePeers updates the peer table from node definitions.
func (n *Node) updatePeers(nodes []meta.Node) {
	for _, def := range nodes {
		switch {
		case def.Forgotten:
			n.disconnectForgotten(def)
		case !n.isSelf(def):
			p := n.ensurePeer(def.ID, def.Name, def.Address)
			p.conn.Store(n.transport.Peer(def.Name, def.Address))
		}
	}
}

// ensurePeer returns the peer with the given ID and name, creating it if necessary, and updates its
// address.
func (n *Node) ensurePeer(nodeID uint64, name, address string) *peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	// Look up by ID, because an old log entry can give the name back to a node's predecessor.
	p := n.peersByID[nodeID]
	if p == nil || p.name != name {
		p = &peer{id: nodeID, name: name}
		p.queues, p.streams = remote.NewPeer(name, peerBackend{n}, p), remotestream.NewPeer(peerBackend{n}, p)
	}
	n.peersByName[name], n.peersByID[nodeID] = p, p
	p.address = address
	return p
}

// peerBackend exposes this node's broker to other nodes. It looks the broker up on each call,
// because peers are created before the broker is.
type peerBackend struct{ node *Node }

// LocalQueue implements remote.Backend. While it returns nil for a queue that this node hosts,
// MissingReason makes the frames for that queue wait.
func (b peerBackend) LocalQueue(id uint64) *queue.Queue {
	if b.node.metadataStale() {
		return nil
	}
	return b.node.broker.PeerBackend().LocalQueue(id)
}

// MissingReason implements remote.Backend.
func (b peerBackend) MissingReason(id uint64) (deleted, expected bool) {
	return b.node.broker.PeerBackend().MissingReason(id)
}

// Store implements remote.Backend.
func (b peerBackend) Store(batch *queue.Batch, stored func([]uint32, bool)) {
	b.node.broker.PeerBackend().Store(batch, stored)
}

// Purge implements remote.Backend.
func (b peerBackend) Purge(q *queue.Queue, reply func(int, int, error)) {
	b.node.broker.PeerBackend().Purge(q, reply)
}

// Reply implements remote.Backend.
func (b peerBackend) Reply(to []byte, c queue.Content) { b.node.broker.PeerBackend().Reply(to, c) }

// HasReplyConsumer implements remote.Backend.
func (b peerBackend) HasReplyConsumer(to string) bool {
	return b.node.broker.PeerBackend().HasReplyConsumer(to)
}

// DeleteQueue implements remote.Backend.
func (b peerBackend) DeleteQueue(id uint64, ifUnused, ifEmpty bool, reply func(int, error)) {
	b.node.broker.PeerBackend().DeleteQueue(id, ifUnused, ifEmpty, reply)
}

// pendingDeletion implements quorum.Options.PendingDeletion.
func (n *Node) pendingDeletion(q *queue.Queue) func(func(bool)) {
	return n.broker.PeerBackend().PendingDeletion(q)
}

// onGossipChange passes a node's current address from gossip to the transport.
func (n *Node) onGossipChange(member gossip.Member, alive bool) {
	if alive && member.Name != n.opt.Name {
		n.transport.Peer(member.Name, member.Address)
	}
}

// beginSession returns the node that has started a session, and attributes the callbacks of conn to
// it until endSession. A node that has just joined may connect before the definitions list it.
func (n *Node) beginSession(conn *transport.Peer, hello *transport.Hello) *peer {
	p := n.ensurePeer(uint64(hello.NodeID), hello.Name, hello.Address)
	p.conn.Store(conn)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sessions[conn] = p
	return p
}

// sessionPeer returns the node at the other end of a session. The name of conn does not identify
// the node, because the definitions can give the name to a new node while the session with the old
// node lasts.
func (n *Node) sessionPeer(conn *transport.Peer) *peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sessions[conn]
}

// endSession returns the node whose session has ended.
func (n *Node) endSession(conn *transport.Peer) *peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.sessions[conn]
	delete(n.sessions, conn)
	return p
}

// Remote implements broker.Cluster.
func (n *Node) Remote(q *meta.Queue) queue.Remote {
	if !q.Unreplicated() {
		return n.replicas.Remote(q.ID, q.VHost, q.Name)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if q.Home == n.self.nodeID {
		return nil
	}
	p := n.peersByID[q.Home]
	if p == nil {
		return nil // cannot happen: the definitions list every queue's home node
	}
	return p.queues.Remote(q.ID, q.VHost, q.Name)
}

// NodeID implements broker.Cluster.
func (n *Node) NodeID() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.self.nodeID
}

// Peer implements broker.Cluster.
func (n *Node) Peer(nodeID uint64) broker.Peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peersByID[nodeID]; p != nil {
		return p.queues
	}
	return nil
}

// IsLocal implements broker.Cluster.
func (n *Node) IsLocal(q *meta.Queue) bool { return n.Remote(q) == nil }

// handleFrame dispatches an incoming frame by its kind.
func (n *Node) handleFrame(from *transport.Peer, kind byte, body []byte) {
	p := n.sessionPeer(from)
	if kind != quorum.KindRaft {
		p.inbox.Flush()
	}
	var err error
	switch {
	case kind == quorum.KindRaft:
		err = p.inbox.Add(n.replicas, p.id, body)
	case kind <= remote.MaxFrameKind:
		err = p.queues.Handle(kind, body)
	case kind == kindAlarms:
		n.handleAlarms(p, body)
	case kind == kindDiskGeneration:
		n.handleGeneration(p, body)
	case kind == kindUsageQuery, kind == kindUsage:
		err = n.handleUsage(p, kind, body)
	case kind == remotestream.KindRequest, kind == remotestream.KindResponse:
		err = p.streams.Handle(kind, body)
	case kind >= quorum.KindRaft:
		err = n.replicas.Handle(p.id, kind, body)
	default:
		err = n.group.Handle(p.raftID(), kind, body)
	}
	if err != nil {
		n.opt.Logger.Error("cannot decode a frame from a cluster node; check that all nodes run compatible versions",
			"node", p.name, "kind", kind, "err", err)
	}
}

// onReadEnd processes the Raft messages that handleFrame has collected.
func (n *Node) onReadEnd(conn *transport.Peer) {
	if p := n.sessionPeer(conn); p != nil {
		p.inbox.Flush()
	}
}

// onPeerUp is called when a session starts. A node that was reset has a new node ID.
func (n *Node) onPeerUp(conn *transport.Peer) {
	hello := conn.Hello()
	p := n.beginSession(conn, &hello)
	n.recordProtocol(p, hello.Protocol)
	p.storageEpoch.Store(hello.StorageEpoch)
	n.disk.observe(p.id, peerGeneration{hello.DiskGeneration, hello.Incarnation})
	n.setFlag(&p.up, true)
	n.setFlag(&p.suspect, false)
	p.queues.OnUp()
	p.streams.OnUp()
	n.replicas.OnPeerUp(p.id, hello.Incarnation, p)
	n.group.SetSender(p.raftID(), p)
	n.sendAlarms(p)
	generation, _ := n.replicas.DiskGeneration()
	p.sendGeneration(generation)
}

// onPeerSuspect is called when a node has stopped responding but its session has not ended yet.
func (n *Node) onPeerSuspect(conn *transport.Peer) {
	p := n.sessionPeer(conn)
	n.setFlag(&p.suspect, true)
	n.httpTransport.CloseIdleConnections() // they may use the broken route; new ones find a relay
	n.group.SetSender(p.raftID(), nil)
	n.replicas.SetPeerSuspect(p.id, true)
	p.streams.SetSuspect(true)
}

// onPeerRecover is called when a suspect node responds again.
func (n *Node) onPeerRecover(conn *transport.Peer) {
	p := n.sessionPeer(conn)
	n.setFlag(&p.suspect, false)
	n.group.SetSender(p.raftID(), p)
	n.replicas.SetPeerSuspect(p.id, false)
	p.streams.SetSuspect(false)
}

// onPeerDown is called when a session has ended and cannot be resumed.
func (n *Node) onPeerDown(conn *transport.Peer) {
	p := n.endSession(conn)
	n.setFlag(&p.up, false)
	n.group.SetSender(p.raftID(), nil)
	p.queues.OnDown()
	p.streams.OnDown()
	n.replicas.OnPeerDown(p.id)
	n.handleAlarms(p, []byte{0})
	n.savePeerGenerations()
}

// setFlag sets peer.up or peer.suspect.
func (n *Node) setFlag(flag *bool, value bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	*flag = value
	n.peerChanges++
}

// markPeersDown tells the broker, which closes next, that all other nodes are down. The broker then
// requeues the unacknowledged messages of their clients, and stops waiting for those nodes.
func (n *Node) markPeersDown() {
	for _, p := range n.peerList() {
		p.queues.OnDown()
		p.streams.Close()
	}
}

// peerList returns a copy of the list of peers, which may include forgotten nodes.
func (n *Node) peerList() []*peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.peersByName))
}

var _ broker.FailureDetector = (*Node)(nil)

// IsResponsive implements broker.FailureDetector.
func (n *Node) IsResponsive(node uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peersByID[node]
	return node == n.self.nodeID || p != nil && p.isResponsive()
}

// SendUrgent sends a frame ahead of bulk traffic. The frame may be lost. See framing.SendUrgent.
func (p *peer) SendUrgent(kind byte, encode func(dst []byte) []byte) error {
	if conn := p.conn.Load(); conn != nil {
		return conn.SendUrgent(kind, encode)
	}
	return transport.ErrNoSession
}

// SendBuffered implements framing.Buffered.
func (p *peer) SendBuffered(kind byte, urgent bool, encode func(dst []byte) []byte) error {
	if conn := p.conn.Load(); conn != nil {
		return conn.SendBuffered(kind, urgent, encode)
	}
	return transport.ErrNoSession
}

// Flush implements framing.Buffered.
func (p *peer) Flush() {
	if conn := p.conn.Load(); conn != nil {
		conn.Flush()
	}
}

// SendNow sends a frame that is unlikely to be followed by another. See framing.SendNow.
func (p *peer) SendNow(kind byte, encode func(dst []byte) []byte) error {
	if conn := p.conn.Load(); conn != nil {
		return conn.SendNow(kind, encode)
	}
	return transport.ErrNoSession
}

// onStaleIncarnation is called when a replicated queue has stored batches from a higher incarnation
// of a node than its current one. The queue rejects the node's publishes until the node has raised
// its incarnation.
func (n *Node) onStaleIncarnation(node, known uint64) {
	if node == n.NodeID() {
		if err := n.transport.RaiseIncarnation(known); err != nil {
			n.opt.Logger.Error("cannot raise this node's incarnation; publishes to replicated queues are nacked until it can be stored",
				"err", err)
		}
		return
	}
	n.mu.Lock()
	p := n.peersByID[node]
	n.mu.Unlock()
	if p == nil {
		return
	}
	if conn := p.conn.Load(); conn != nil && conn.RequireIncarnationAbove(known) {
		n.opt.Logger.Warn("cluster node has an outdated incarnation, as after a restore with an earlier clock; reconnecting so that it takes a new one",
			"node", p.name, "known", known)
	}
}

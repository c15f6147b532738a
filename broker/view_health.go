package broker

import (
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// A node judges the health of a queue from the nodes that it can reach, without asking the queue's
// leader. The judgement therefore exists when there is no leader, and does not depend on traffic.

// Availability says whether a queue works. The values are part of the HTTP API.
type Availability string

// The values of Availability.
const (
	Available Availability = "ok"
	Degraded  Availability = "degraded" // it works, but with fewer replicas than it should have
	Down      Availability = "down"     // it has no leader or no majority, or its only node is down
)

// QueueHealth is this node's judgement of a queue.
type QueueHealth struct {
	QuorumState
	Availability Availability
	// Replicas is the number of replicas that the queue should have, and Online is the number of
	// reachable voters among them. Both are 0 for an unreplicated queue.
	Replicas, Online int
	Offline          []string // the unreachable nodes that have a replica
	Syncing          []string // the reachable nodes whose replica does not vote yet
}

// QuorumState is the part of QueueHealth that decides whether a queue works.
type QuorumState struct {
	Leader   string // the node that leads or hosts the queue; empty if there is no leader
	Minority bool   // at most half of the voters are reachable
}

// FailureDetector is implemented by a Cluster that notices an unresponsive node before it declares
// the node down.
type FailureDetector interface {
	// IsResponsive reports whether a node is this node, or has sent something in the last seconds.
	IsResponsive(node uint64) bool
}

// isOnline reports whether a cluster node is reachable.
func (ns *Nodes) isOnline(node uint64) bool {
	if d, ok := ns.opt.Cluster.(FailureDetector); ok {
		return d.IsResponsive(node)
	}
	return !ns.opt.Cluster.IsHomeDown(&meta.Queue{Home: node})
}

// Health returns the health of the queue.
func (r QueueRef) Health() QueueHealth {
	if r.b.opt.Cluster == nil {
		return r.b.Replicas.HealthOf(nil)
	}
	r.b.mu.RLock()
	def := *r.q.def
	r.b.mu.RUnlock()
	return r.b.Replicas.HealthOf(&def)
}

// HealthOf returns the health of a queue. q must be a copy of its definition, and is not used on a
// standalone node.
func (rp *Replicas) HealthOf(q *meta.Queue) QueueHealth {
	if rp.opt.Cluster == nil {
		return QueueHealth{QuorumState: QuorumState{Leader: rp.opt.NodeName}, Availability: Available}
	}
	h := QueueHealth{QuorumState: QuorumState{Leader: rp.nodes.LeaderOf(q)}, Availability: Available}
	if q.Unreplicated() {
		if !rp.nodes.isOnline(q.Home) {
			h.Availability = Down
		}
		return h
	}
	h.Minority = rp.nodes.isMinority(q.ID, q.Replicas)
	var voters []uint64 // nil if every replica has voted from the start, or this node cannot know
	if slices.ContainsFunc(q.Replicas, func(r meta.Replica) bool { return r.Added }) {
		voters = rp.opt.Cluster.Voters(q.ID)
	}
	rp.mu.RLock()
	defer rp.mu.RUnlock()
	for _, r := range q.Replicas {
		switch {
		case r.Leaving && !r.Replace:
			continue
		case !rp.nodes.isOnline(r.Node):
			h.Offline = append(h.Offline, rp.nodes.name(r.Node))
		case r.Lost || voters != nil && !slices.Contains(voters, r.Node):
			h.Syncing = append(h.Syncing, rp.nodes.name(r.Node))
		default:
			h.Online++
		}
		h.Replicas++
	}
	switch h.Replicas = max(h.Replicas, rp.targetReplicas(q)); {
	case h.Leader == "" || h.Minority:
		h.Availability = Down
	case h.Online < h.Replicas:
		h.Availability = Degraded
	}
	return rp.singleCopyHealth(q, h)
}

// targetReplicas returns the number of replicas that a queue's arguments and policies ask for, as
// far as the cluster has nodes for them. mu must be held.
func (rp *Replicas) targetReplicas(q *meta.Queue) int {
	r := rp.replicas[q.ID]
	if r == nil {
		return 0
	}
	p, nodes := rp.placer.placement(q, r.ref.applied), 0
	for _, n := range rp.meta.Nodes {
		if !n.Forgotten && (p.Nodes == nil || slices.Contains(p.Nodes, n.Name)) {
			nodes++
		}
	}
	return min(p.Replicas, nodes)
}

// isMinority reports whether at most half of the voters of a queue are reachable. A node without a
// replica does not know the voters, and assumes that all replicas vote. mu must not be held.
func (ns *Nodes) isMinority(id uint64, replicas []meta.Replica) bool {
	unusable := func(r meta.Replica) bool { return r.Lost || !ns.isOnline(r.Node) }
	if !slices.ContainsFunc(replicas, unusable) {
		return false
	}
	voters, usable, all := ns.opt.Cluster.Voters(id), 0, 0
	for _, r := range replicas {
		if voters != nil && !slices.Contains(voters, r.Node) {
			continue
		}
		if all++; !unusable(r) {
			usable++
		}
	}
	return 2*usable <= max(all, len(voters))
}

// ReplicatedQueue is a replicated queue with its QuorumState.
type ReplicatedQueue struct {
	ID          uint64
	VHost, Name string
	QuorumState
	replicas []meta.Replica
}

// AppendReplicated appends all replicated queues to dst, in no particular order. It omits classic
// queues with a single copy, which count as unreplicated.
func (rp *Replicas) AppendReplicated(dst []ReplicatedQueue) []ReplicatedQueue {
	from := len(dst)
	rp.mu.RLock()
	for id, r := range rp.replicas {
		if def := r.ref.def; r.announced && !isSingleClassic(def) {
			dst = append(dst, ReplicatedQueue{id, def.VHost, def.Name,
				QuorumState{Leader: rp.nodes.leaderNameLocked(def)}, def.Replicas})
		}
	}
	rp.mu.RUnlock()
	for i := from; i < len(dst); i++ {
		dst[i].Minority = rp.nodes.isMinority(dst[i].ID, dst[i].replicas)
	}
	return dst
}

// ClusterQueueRefs returns the queues whose health depends on other nodes, in the virtual hosts for
// which in returns true: all queues of a cluster, including the state queues of exchanges. The
// result is empty on a standalone node.
func (b *Broker) ClusterQueueRefs(in func(vhost string) bool) []QueueRef {
	if b.opt.Cluster == nil {
		return nil
	}
	states := b.filterReplicated(func(q *queueRef) bool { return isStateQueue(q.def) && in(q.vhost.name) })
	return append(b.QueueRefs(in), states...)
}

// HasMetadataQuorum reports whether this node reaches a majority of the metadata Raft group. It is
// true on a standalone node.
func (ns *Nodes) HasMetadataQuorum() bool {
	return ns.opt.MetadataLog == nil || ns.opt.MetadataLog.HasMajority()
}

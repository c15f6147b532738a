package broker

import (
	"context"
	"slices"
	"time"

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

// Health returns the health of the queue.
func (r QueueRef) Health() QueueHealth {
	if r.vw.opt.Cluster == nil {
		return r.vw.replication.HealthOf(nil)
	}
	r.vw.mu.RLock()
	def := *r.q.def
	r.vw.mu.RUnlock()
	return r.vw.replication.HealthOf(&def)
}

// maxElectionWait is how long AwaitLeader waits.
const maxElectionWait = 3 * time.Second

// AwaitLeader is Nodes.LeaderOf, but waits for an election that can succeed, such as the first one of a new queue.
func (rp *Replicas) AwaitLeader(ctx context.Context, q *meta.Queue) string {
	leader := rp.nodes.LeaderOf(q)
	if leader == "" {
		rp.poll(ctx, maxElectionWait, func() bool {
			leader = rp.nodes.LeaderOf(q)
			return leader != "" || rp.nodes.isMinority(q.ID, q.Replicas)
		})
	}
	return leader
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
func (vw *Views) ClusterQueueRefs(in func(vhost string) bool) []QueueRef {
	if vw.opt.Cluster == nil {
		return nil
	}
	states := vw.filterReplicated(func(q *queueRef) bool { return isStateQueue(q.def) && in(q.vhost.name) })
	return append(vw.QueueRefs(in), states...)
}

// Leader returns the name of the node that hosts or leads the queue, or "" if a replicated queue
// has no leader.
func (r QueueRef) Leader() string {
	r.vw.mu.RLock()
	defer r.vw.mu.RUnlock()
	return r.vw.nodes.leaderNameLocked(r.q.def)
}

// LocalQueueRefs is like QueueRefs, but returns only the queues that this node hosts or leads.
func (vw *Views) LocalQueueRefs(in func(vhost string) bool) []QueueRef {
	all := vw.QueueRefs(in)
	if vw.opt.Cluster == nil {
		return all
	}
	return slices.DeleteFunc(all, func(r QueueRef) bool { return r.q.localQueue() == nil })
}

// Leaderless returns the replicated queues without a leader, in the virtual hosts for which in
// returns true.
func (vw *Views) Leaderless(in func(vhost string) bool) []QueueRef {
	return vw.filterReplicated(func(q *queueRef) bool {
		return in(q.vhost.name) && vw.nodes.leaderNameLocked(q.def) == ""
	})
}

// CatchingUp returns the replicated queues whose replica on this node is not in sync yet, and so is
// not a voter.
func (vw *Views) CatchingUp() []QueueRef {
	if vw.opt.Cluster == nil {
		return nil
	}
	self := vw.opt.Cluster.NodeID()
	return vw.filterReplicated(func(q *queueRef) bool {
		return replicaIndex(remainingReplicas(q.def.Replicas), self) >= 0 &&
			!slices.Contains(vw.opt.Cluster.Voters(q.def.ID), self)
	})
}

// MovingQueues returns the queues that are moving and that this node hosts or leads.
func (vw *Views) MovingQueues() (all []QueueView) {
	var refs []QueueRef
	vw.mu.RLock()
	for _, v := range vw.vhosts {
		for _, q := range v.queues {
			if q.def.Moving() && q.localQueue() != nil {
				refs = append(refs, QueueRef{vw, q})
			}
		}
	}
	vw.mu.RUnlock()
	all = make([]QueueView, len(refs))
	for i, ref := range refs {
		ref.View(&all[i])
	}
	return all
}

// filterReplicated returns the replicated queues for which f returns true. f is called with mu
// held.
func (vw *Views) filterReplicated(f func(q *queueRef) bool) (refs []QueueRef) {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	for _, r := range vw.replicas {
		if vw.vhosts[r.ref.vhost.name] == r.ref.vhost && f(r.ref) {
			refs = append(refs, QueueRef{vw, r.ref})
		}
	}
	return refs
}

// Survey is what the running nodes report about their Raft groups.
type Survey struct {
	Queues   map[uint64]VoterStatus // by queue id; omits queues that have no leader, or one in Legacy
	Metadata VoterStatus            // of the metadata Raft group, without its term
}

// VoterStatus is a leader's view of the Raft configuration of its queue.
type VoterStatus struct {
	Term   uint64   `json:"Term"`
	Voters []uint64 `json:"Voters"` // the node of each voter
	InSync []uint64 `json:"InSync"` // the nodes of the voters that are reachable and in sync
}

// lacksMajorityWithout reports whether too few voters on other nodes are known to be in sync.
func (v VoterStatus) lacksMajorityWithout(stops func(node uint64) bool) bool {
	return len(slices.DeleteFunc(slices.Clone(v.InSync), stops)) <= len(v.Voters)/2
}

// QuorumCritical returns the queues that would lose their quorum if the nodes stopped, and whether
// the metadata Raft group would. It omits queues that are meant to be on one node only. It asks
// the leaders, which takes a few seconds at most.
func (vw *Views) QuorumCritical(ctx context.Context, nodes []uint64) (queues []QueueRef, metadata bool) {
	if vw.opt.Cluster == nil {
		return nil, false
	}
	s, stops := vw.opt.Cluster.Survey(ctx), func(node uint64) bool { return slices.Contains(nodes, node) }
	queues = vw.filterReplicated(func(q *queueRef) bool {
		v := vw.replication.voterStatus(q.def, &s)
		if !slices.ContainsFunc(v.Voters, stops) || len(v.Voters) == 1 && len(q.def.Replicas) == 1 &&
			!vw.placer.wantsMirrors(q) {
			return false
		}
		return v.lacksMajorityWithout(stops)
	})
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	for _, v := range vw.vhosts {
		for _, q := range v.queues {
			if q.def.Unreplicated() && stops(q.def.Home) && vw.placer.wantsMirrors(q) {
				queues = append(queues, QueueRef{vw, q})
			}
		}
	}
	return queues, vw.opt.MetadataLog != nil && s.Metadata.lacksMajorityWithout(stops)
}

// voterStatus returns the leader's report on a queue. Without a report, this node's replica
// supplies the voters, and none counts as in sync.
func (rp *Replicas) voterStatus(q *meta.Queue, s *Survey) VoterStatus {
	v, ok := s.Queues[q.ID]
	if ok {
		return v
	}
	if v.Voters = rp.opt.Cluster.Voters(q.ID); len(v.Voters) == 0 { // any replica on another node may vote
		v.Voters = slices.DeleteFunc(replicaNodes(q.Replicas),
			func(node uint64) bool { return node == rp.nodes.LocalID() })
	}
	return v
}

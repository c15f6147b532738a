package broker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// This file has the operator commands that add, remove and rebalance the replicas of quorum queues
// and streams. Once an operator has changed a queue's replicas, the queue keeps that number of
// replicas regardless of its arguments.

// Errors of Replicas.Remove and AwaitRemoval.
var (
	// ErrLastReplica means that the node has the only replica of the queue.
	ErrLastReplica = errors.New("cannot remove the last replica of the queue")
	// ErrMajority means that the queue has no reachable majority, or would have none after the
	// removal.
	ErrMajority = errors.New("a majority of the other replicas is not reachable: the queue would lose its quorum")
	// ErrRemovalPending means that the removal was accepted but is not committed yet.
	ErrRemovalPending = errors.New("the removal is not complete: the remaining replicas are not in sync yet; keep the node running and repeat the command")
)

// ErrNoLeader means that Replicas.Add found no leader from which the new replica could copy the
// queue.
var ErrNoLeader = errors.New("the queue has no leader: start a majority of its nodes, or delete the queue")

// How long commands wait for the Raft group of a queue, and how often they poll it.
const (
	electionTimeout   = 5 * time.Second
	removalTimeout    = 50 * time.Second // below the 60 s after which proxies commonly end a request
	conversionTimeout = 40 * time.Second // the same, with time left for an election
	transferTimeout   = 10 * time.Second
	pollInterval      = 20 * time.Millisecond
)

// Add adds a replica of a quorum queue or stream on a node, unless it already has one there.
// It returns ErrNoNode if the node is unknown or unreachable, or if the queue is not replicated.
func (rp *Replicas) Add(ctx context.Context, q *meta.Queue, node string) error {
	nodeID, ok := rp.nodes.idOf(node)
	if !ok || !rp.nodes.isReplicated(q) || rp.opt.Cluster.IsHomeDown(&meta.Queue{Home: nodeID}) {
		return ErrNoNode
	}
	if !rp.poll(ctx, electionTimeout, func() bool { _, led := rp.opt.Cluster.Leader(q); return led }) {
		return ErrNoLeader
	}
	return rp.setReplicasByOperator(ctx, q.ID, nodeID, func(rs []meta.Replica) ([]meta.Replica, error) {
		if at := replicaIndex(rs, nodeID); at >= 0 {
			rs[at] = cancelRemoval(rs[at])
			return rs, nil
		}
		return append(rs, meta.Replica{Node: nodeID, Added: true}), nil
	})
}

// Remove starts to remove the replica of a quorum queue or stream from a node, if it has one
// there. The node must keep running until AwaitRemoval succeeds.
func (rp *Replicas) Remove(ctx context.Context, q *meta.Queue, node string) error {
	nodeID, ok := rp.nodes.idOf(node)
	switch {
	case ok && q.Unreplicated() && q.Home == nodeID:
		return ErrLastReplica
	case !ok || !rp.nodes.isReplicated(q):
		return ErrNoNode
	}
	return rp.setReplicasByOperator(ctx, q.ID, nodeID, func(rs []meta.Replica) ([]meta.Replica, error) {
		at := replicaIndex(rs, nodeID)
		// As in RabbitMQ, removing a replica that does not exist succeeds.
		if at < 0 || replicaIndex(remainingReplicas(rs), nodeID) < 0 {
			return rs, nil
		}
		hasQuorum := rp.nodes.countOnline(rs) > len(rs)/2 // otherwise the group cannot commit the removal
		rs[at].Leaving, rs[at].Replace = true, false
		switch left := remainingReplicas(rs); {
		case len(left) == 0:
			return nil, ErrLastReplica
		case !hasQuorum || rp.nodes.countOnline(left) <= len(left)/2:
			return nil, ErrMajority
		}
		return rs, nil
	})
}

// AwaitRemoval waits until the Raft groups of the given queues have committed the removal of their
// replicas on a node. After removalTimeout it returns ErrRemovalPending, and the removals continue
// in the background.
func (rp *Replicas) AwaitRemoval(ctx context.Context, node string, queues ...uint64) error {
	nodeID, ok := rp.nodes.idOf(node)
	pending := slices.Clone(queues)
	removed := func() bool {
		for len(pending) > 0 && !rp.isRemoving(pending[0], nodeID) {
			pending = pending[1:]
		}
		return len(pending) == 0
	}
	if ok && !rp.poll(ctx, removalTimeout, removed) {
		return ErrRemovalPending
	}
	return nil
}

// isRemoving reports whether the removal of a queue's replica from a node is still in progress.
func (rp *Replicas) isRemoving(id, node uint64) bool {
	rp.mu.RLock()
	defer rp.mu.RUnlock()
	r := rp.replicas[id]
	return r != nil && slices.ContainsFunc(r.ref.def.Replicas, func(one meta.Replica) bool {
		return one.Node == node && one.Leaving
	})
}

// poll waits until done returns true. It returns false after limit, when ctx is cancelled, or when
// the broker closes.
func (rp *Replicas) poll(ctx context.Context, limit time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	for !done() {
		select {
		case <-t.C:
		case <-ctx.Done():
			return false
		case <-rp.closing:
			return false
		}
	}
	return true
}

// replicaIndex returns the index of the replica on a node, or -1.
func replicaIndex(rs []meta.Replica, nodeID uint64) int {
	return slices.IndexFunc(rs, func(r meta.Replica) bool { return r.Node == nodeID })
}

// setReplicasByOperator applies an operator's change to the replica of a queue on a node. It marks
// the queue's replicas as SetByOperator, and records whether the node was shrunk.
func (rp *Replicas) setReplicasByOperator(
	ctx context.Context, id, node uint64, change func([]meta.Replica) ([]meta.Replica, error),
) error {
	return rp.updates.administer(ctx, func() ([]meta.Change, error) {
		r := rp.replicas[id]
		if r == nil {
			return nil, queueNotOnNode()
		}
		before := r.ref.def.Replicas
		replicas, err := change(slices.Clone(before))
		if err != nil || slices.Equal(replicas, before) {
			return nil, err
		}
		if r.ref.def.Moving() {
			return nil, ErrMoving
		}
		for i := range replicas {
			replicas[i].SetByOperator = true
		}
		removed := replicaIndex(remainingReplicas(replicas), node) < 0
		cs := append(rp.assignReplicaIDs(replicas), rp.placer.markShrunk(node, removed)...)
		return append(cs, rp.set(r.ref, replicas)...), nil
	})
}

// isSetByOperator reports whether an operator has set the number of replicas.
func isSetByOperator(rs []meta.Replica) bool {
	return slices.ContainsFunc(rs, func(r meta.Replica) bool { return r.SetByOperator })
}

// ReplicatedQueues returns the definitions of the replicated queues, sorted by id.
func (rp *Replicas) ReplicatedQueues() (all []meta.Queue) {
	rp.mu.RLock()
	defer rp.mu.RUnlock()
	for _, r := range rp.replicas {
		if rp.nodes.isReplicated(r.ref.def) {
			all = append(all, *r.ref.def)
		}
	}
	slices.SortFunc(all, func(x, y meta.Queue) int { return cmp.Compare(x.ID, y.ID) })
	return all
}

// Rebalance transfers the leadership of some of this node's queues, so that the leaders are spread
// evenly across the nodes. Every node computes the same assignment and performs only its own
// transfers. include selects the queues that may move.
func (rp *Replicas) Rebalance(include func(q *meta.Queue) bool) {
	if rp.opt.Cluster == nil {
		return
	}
	for _, hidden := range []bool{false, true} { // separately, so that the queues that users see are even
		rp.rebalance(slices.DeleteFunc(rp.ReplicatedQueues(),
			func(q meta.Queue) bool { return isStateQueue(&q) != hidden }), include)
	}
}

func (rp *Replicas) rebalance(queues []meta.Queue, include func(q *meta.Queue) bool) {
	leaders, count := map[uint64]uint64{}, map[uint64]int{}
	for i := range queues {
		if leader, ok := rp.opt.Cluster.Leader(&queues[i]); ok {
			leaders[queues[i].ID] = leader
			count[leader]++
		}
	}
	for moved := true; moved; {
		moved = false
		for i := range queues {
			q := &queues[i]
			from, led := leaders[q.ID]
			if !led || !include(q) {
				continue
			}
			if to := rp.leastLoaded(q, count); count[to]+1 < count[from] {
				leaders[q.ID], moved = to, true
				count[from]--
				count[to]++
			}
		}
	}
	self := rp.opt.Cluster.NodeID()
	for i := range queues {
		q := &queues[i]
		if now, led := rp.opt.Cluster.Leader(q); led && now == self && leaders[q.ID] != self {
			rp.opt.Cluster.TransferLeadership(q.ID, leaders[q.ID])
		}
	}
}

// leastLoaded returns the node that leads the fewest queues, among the reachable nodes that have a
// replica of q and are not in maintenance mode.
func (rp *Replicas) leastLoaded(q *meta.Queue, count map[uint64]int) (best uint64) {
	least := -1
	for _, r := range remainingReplicas(q.Replicas) {
		if n := count[r.Node]; (least < 0 || n < least) && rp.nodes.countReachable([]meta.Replica{r}) > 0 &&
			!rp.opt.Cluster.InMaintenance(r.Node) {
			best, least = r.Node, n
		}
	}
	if least < 0 {
		return q.Home
	}
	return best
}

// QueueLayout describes where the replicas of a queue are, and whether they may move.
type QueueLayout struct {
	ID    uint64
	Name  meta.Name
	Nodes []uint64 // the node of each replica
	Zones meta.Zones
	// Hidden is set for a state queue. Its leader must stay, because a change could duplicate a delayed message.
	Hidden bool
	// Pinned is set if an operator or ha-mode: nodes has chosen the nodes.
	Pinned bool
	// Reconfiguring is set while a replica is being removed, replaced or moved.
	Reconfiguring bool
	// Quorum is set for a quorum queue, and TargetSize is then the size that its argument or policy
	// asks for, or 0.
	Quorum     bool
	TargetSize int
}

// LayoutOf returns the layout of a replicated queue with the placement p.
func LayoutOf(def *meta.Queue, p Placement) QueueLayout {
	kind, _ := def.Arguments.Get("x-queue-type")
	l := QueueLayout{ID: def.ID, Nodes: make([]uint64, len(def.Replicas)), Quorum: kind == "quorum",
		Pinned: p.Nodes != nil || isSetByOperator(def.Replicas), TargetSize: p.TargetSize,
		Name: meta.Name{VHost: def.VHost, Name: def.Name}, Zones: p.Zones, Hidden: isStateQueue(def)}
	for i, r := range def.Replicas {
		l.Nodes[i], l.Reconfiguring = r.Node, l.Reconfiguring || r.Leaving || r.Lost || r.Moving
	}
	return l
}

// QueueLayouts returns the layouts of the replicated queues, sorted by id. It omits classic queues with a single copy,
// which count as unreplicated.
func (rp *Replicas) QueueLayouts() (all []QueueLayout) {
	rp.mu.RLock()
	for _, r := range rp.replicas {
		if def := r.ref.def; rp.nodes.isReplicated(def) && !isSingleClassic(def) {
			all = append(all, LayoutOf(def, rp.placer.placement(def, r.ref.applied)))
		}
	}
	rp.mu.RUnlock()
	slices.SortFunc(all, func(x, y QueueLayout) int { return cmp.Compare(x.ID, y.ID) })
	return all
}

// LedQueue describes a queue that this node hosts or leads.
type LedQueue struct {
	VHost, Name string
	Size        CopySize
	Redriving   bool // a redrive from the queue is running, and would not survive a leader change
}

// CopySize estimates what a further copy of a queue takes, in bytes.
type CopySize struct {
	Disk, Memory int64
	Unstored     int64 // the part of Disk that is not on the disk of the queue's own node either
}

// SizeOfCopy returns the CopySize of a queue with the given statistics.
func SizeOfCopy(isStream bool, s *queue.Stats) CopySize {
	const (
		recordOverhead = 256      // header, route and typical properties; the statistics count only bodies
		indexEntry     = 32       // of a message in a replica
		raftGroup      = 32 << 10 // the memory of an empty replica
	)
	if isStream {
		return CopySize{Disk: s.Bytes, Memory: raftGroup}
	}
	n := int64(s.Stored())
	return CopySize{Disk: s.Bytes + recordOverhead*n, Memory: raftGroup + indexEntry*n,
		Unstored: s.Bytes - s.PersistentBytes + recordOverhead*max(n-int64(s.Persistent), 0)}
}

// LedQueue returns the queue with the given id, or false if this node does not host or lead it.
func (b *Broker) LedQueue(id uint64) (LedQueue, bool) {
	q := b.localQueue(id)
	if q == nil {
		return LedQueue{}, false
	}
	o, size := q.Options(), SizeOfCopy(q.IsStream(), new(q.Stats()))
	b.Redrives.mu.Lock()
	defer b.Redrives.mu.Unlock()
	return LedQueue{o.VHost, o.Name, size, slices.ContainsFunc(b.Redrives.jobs, func(job *redrive) bool {
		return job.Ended.IsZero() && job.VHost == o.VHost && job.Queue == o.Name
	})}, true
}

// rebalanceCounts counts the steps of automatic rebalancing that this node has carried out.
type rebalanceCounts struct{ transfers, moves atomic.Uint64 }

// CountRebalanceStep records that this node has transferred a leader, or started to move a replica.
func (rp *Replicas) CountRebalanceStep(movesReplica bool) {
	if movesReplica {
		rp.rebalanced.moves.Add(1)
	} else {
		rp.rebalanced.transfers.Add(1)
	}
}

// RebalanceSteps returns the totals of CountRebalanceStep.
func (rp *Replicas) RebalanceSteps() (transfers, moves uint64) {
	return rp.rebalanced.transfers.Load(), rp.rebalanced.moves.Load()
}

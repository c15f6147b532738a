package broker

import (
	"cmp"
	"encoding/json"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
)

// This file shows the cluster where the replicas are, so that it can spread them and their leaders.

// QueueLayout describes where the replicas of a queue are, and whether they may move.
type QueueLayout struct {
	ID    uint64
	Nodes []uint64 // the node of each replica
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
		Pinned: p.Nodes != nil || isSetByOperator(def.Replicas), TargetSize: p.TargetSize}
	for i, r := range def.Replicas {
		l.Nodes[i], l.Reconfiguring = r.Node, l.Reconfiguring || r.Leaving || r.Lost || r.Moving
	}
	return l
}

// QueueLayouts returns the layouts of the clients' replicated queues, sorted by id. It omits the
// state queues of exchanges, because a leader change could duplicate a delayed message, and classic
// queues with a single copy, which count as unreplicated.
func (rp *Replicas) QueueLayouts() (all []QueueLayout) {
	rp.mu.RLock()
	for _, r := range rp.replicas {
		if def := r.ref.def; rp.nodes.isReplicated(def) && !isStateQueue(def) && !isSingleClassic(def) {
			all = append(all, LayoutOf(def, rp.placer.placement(def, r.ref.applied)))
		}
	}
	rp.mu.RUnlock()
	slices.SortFunc(all, func(x, y QueueLayout) int { return cmp.Compare(x.ID, y.ID) })
	return all
}

// LedQueue describes a replicated queue that this node leads.
type LedQueue struct {
	VHost, Name string
	Bytes       int64 // the size of its messages
	Redriving   bool  // a redrive from the queue is running, and would not survive a leader change
}

// LedQueue returns the replicated queue with the given id, or false if this node does not lead it.
func (b *Broker) LedQueue(id uint64) (LedQueue, bool) {
	q := b.localQueue(id)
	if q == nil {
		return LedQueue{}, false
	}
	o, size := q.Options(), q.Stats().Bytes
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

// ReplicaLoad returns a number for each node that orders the nodes for new replicas, lowest first.
func (pl *Placer) ReplicaLoad() map[uint64]int {
	pl.mu.RLock()
	defer pl.mu.RUnlock()
	return pl.replicaLoad()
}

// emptiedLoad ranks a node after all nodes that are in use.
const emptiedLoad = 1 << 30

// replicaLoad implements ReplicaLoad. The load of a node is the number of queues that it stores,
// unless an operator has emptied it with shrink. mu must be held.
func (pl *Placer) replicaLoad() map[uint64]int {
	load := pl.meta.CopiesByNode()
	for node := range pl.shrunkNodes() {
		if !pl.meta.HasRemovableReplicas(node) {
			load[node] += emptiedLoad
		}
	}
	return load
}

// shrunkNodesParameter is the global parameter that lists the IDs of the nodes from which an operator
// has removed a replica, and to which none has been added since. It is a parameter, and not a flag
// of the node, so that nodes of protocol 1 can store it. Users can neither see nor change it.
const shrunkNodesParameter = "shrunk_cluster_nodes"

// ShrunkNodes returns the IDs of the nodes to which automatic rebalancing must not move replicas.
func (pl *Placer) ShrunkNodes() map[uint64]bool {
	pl.mu.RLock()
	defer pl.mu.RUnlock()
	return pl.shrunkNodes()
}

// shrunkNodes implements ShrunkNodes. mu must be held.
func (pl *Placer) shrunkNodes() map[uint64]bool {
	nodes := map[uint64]bool{}
	for _, id := range pl.shrunkNodeIDs() {
		nodes[id] = true
	}
	return nodes
}

// shrunkNodeIDs decodes shrunkNodesParameter. A node of protocol 1 lets users overwrite it, so an
// invalid value counts as an empty list. mu must be held.
func (pl *Placer) shrunkNodeIDs() (ids []uint64) {
	if p := pl.meta.GlobalParameters[shrunkNodesParameter]; p == nil || json.Unmarshal(p.Value, &ids) != nil {
		return nil
	}
	return ids
}

// markShrunk adds a node to shrunkNodesParameter, or removes it. mu must be held.
func (pl *Placer) markShrunk(node uint64, shrunk bool) []meta.Change {
	ids := pl.shrunkNodeIDs()
	switch {
	case slices.Contains(ids, node) == shrunk:
		return nil
	case !pl.features.Supports(feature.ReplicaLayout): // a node of protocol 1 would export the parameter
		return nil
	case shrunk:
		ids = append(ids, node)
	default:
		ids = slices.DeleteFunc(ids, func(id uint64) bool { return id == node })
	}
	if len(ids) == 0 {
		return pl.meta.DeleteGlobalParameter(shrunkNodesParameter)
	}
	value, _ := json.Marshal(ids) // a list of numbers always marshals
	return pl.meta.PutGlobalParameter(&meta.GlobalParameter{Name: shrunkNodesParameter, Value: value})
}

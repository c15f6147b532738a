package cluster

import (
	"context"
	"math"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/balance"
	"github.com/leveretmq/leveret/cluster/quorum"
)

// quorumQueue converts a definition for package quorum.
func quorumQueue(q *meta.Queue, p broker.Placement) quorum.Queue {
	r := quorum.Queue{ID: q.ID, VHost: q.VHost, Name: q.Name, InitialLeader: q.Home, TargetReplicas: p.Replicas,
		AllowedNodes: p.Nodes, Exact: p.Exact, Moving: q.Moving(), Stream: p.Stream, NeedsMetadata: p.NeedsMetadata}
	for _, one := range q.Replicas {
		r.Replicas = append(r.Replicas, quorum.Replica{Node: one.Node, ID: one.ID, Added: one.Added,
			Lost: one.Lost, Leaving: one.Leaving})
	}
	return r
}

// reconcile moves replicas to the nodes that the arguments and policies of their queues require,
// and off forgotten nodes. It reports whether no queue has to change, whichever node leads it.
func (n *Node) reconcile() (settled bool) {
	settled = true
	var load map[uint64]int // nil until a queue has to change
	for _, q := range n.replicas.NeedsPlacement(n.isForgotten) {
		leader, hasLeader := n.replicas.Leader(q.ID)
		if n.desiredNodes(&q, leader, nil, nil) == nil { // the last three arguments do not decide that
			continue
		}
		settled = false
		// Without a leader the definition must not change: a surviving replica needs it to find out
		// that the others are permanently lost.
		if !hasLeader || !n.shouldReconcile(&q, leader) {
			continue
		}
		if load == nil {
			load = n.broker.Placer.ReplicaLoad()
		}
		ctx, cancel := context.WithTimeout(context.Background(), metadataTimeout)
		err := n.broker.Replicas.PlaceReplicas(ctx, q.ID, func(def *meta.Queue, placement broker.Placement) []uint64 {
			nodes := n.desiredNodes(new(quorumQueue(def, placement)), leader, load, placement.Zones)
			for _, node := range nodes {
				if !slices.ContainsFunc(def.Replicas, func(r meta.Replica) bool { return r.Node == node }) {
					load[node]++
				}
			}
			return nodes
		})
		cancel()
		if err != nil {
			n.opt.Logger.Info("cannot change the replicas of a queue; will retry",
				"queue", q.Name, "vhost", q.VHost, "err", err)
			return false
		}
	}
	return settled
}

// shouldReconcile reports whether this node is responsible for changing the replicas of a queue
// now.
//
// The queue's leader is responsible, once its group has removed the voters on forgotten nodes. If
// the definition named a substitute earlier and a second node were forgotten, the last replica
// could not rule out that the substitute has newer data, and would wait forever.
func (n *Node) shouldReconcile(q *quorum.Queue, leader uint64) bool {
	return leader == n.NodeID() && !slices.ContainsFunc(n.replicas.ReplicaStates(q.ID),
		func(s quorum.ReplicaState) bool { return n.isForgotten(s.Node) })
}

// desiredNodes returns the nodes on which a queue should have replicas, or nil if nothing has to
// change. load is from broker.Placer.ReplicaLoad.
func (n *Node) desiredNodes(q *quorum.Queue, leader uint64, load map[uint64]int, zones meta.Zones) []uint64 {
	var nodes, leaving []uint64
	forgotten := false
	for _, r := range q.Replicas {
		switch {
		case n.isForgotten(r.Node):
			forgotten = true
		case r.Leaving && r.Lost: // wait, because a replacement may take its place
			return nil
		case r.Leaving:
			leaving = append(leaving, r.Node)
		default:
			nodes = append(nodes, r.Node)
		}
	}
	before := slices.Clone(nodes)
	allowed, running := &broker.Placement{Nodes: q.AllowedNodes}, n.upNodesExcept(math.MaxUint64)
	if q.Exact {
		nodes = n.allowedNodes(nodes, allowed)
		// Keep the leader, then the running nodes.
		slices.SortStableFunc(nodes, func(x, y uint64) int { return trueFirst(x == leader, y == leader) })
		up := slices.DeleteFunc(slices.Clone(nodes),
			func(x uint64) bool { return x != leader && !slices.Contains(running, x) })
		nodes = balance.Spread(zones, up, nodes, q.TargetReplicas)
	}
	candidates := n.allowedNodes(running, allowed)
	fresh := slices.DeleteFunc(slices.Clone(candidates), func(x uint64) bool { return slices.Contains(leaving, x) })
	nodes = addReplicas(zones, nodes, fresh, q.TargetReplicas, load)
	nodes = addReplicas(zones, nodes, candidates, q.TargetReplicas, load) // cancel a removal only as a last resort
	if len(nodes) == 0 {                                                  // no node that the policy names is running
		nodes = slices.Concat(before, leaving)
	}
	if !forgotten && slices.Equal(slices.Sorted(slices.Values(nodes)), slices.Sorted(slices.Values(before))) {
		return nil
	}
	return nodes
}

// trueFirst orders true before false.
func trueFirst(x, y bool) int {
	switch {
	case x == y:
		return 0
	case x:
		return -1
	}
	return 1
}

// completeRemovals drops from the definitions the replicas that groups led by this node have removed.
func (n *Node) completeRemovals() {
	removed := n.replicas.Removals()
	if len(removed) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), metadataTimeout)
	defer cancel()
	if err := n.broker.Replicas.CompleteRemovals(ctx, removed); err != nil {
		n.opt.Logger.Info("cannot drop removed replicas from the queue definitions; will retry",
			"queues", len(removed), "err", err)
	}
}

package cluster

import (
	"context"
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
	v := n.placementView()
	var load map[uint64]int // nil until a queue has to change
	for _, q := range n.replicas.NeedsPlacement(n.isForgotten) {
		leader, hasLeader := n.replicas.Leader(q.ID)
		if n.desiredNodes(v, &q, leader, nil) == nil { // the load, the leader and the zones do not decide that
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
			v = n.placementView() // the wait for the write lock may have been long
			v.Load = load
			nodes := n.desiredNodes(v, new(quorumQueue(def, placement)), leader, placement.Zones)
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
// change.
func (n *Node) desiredNodes(v balance.View, q *quorum.Queue, leader uint64, zones meta.Zones) []uint64 {
	now, forgotten := balance.Replicas{Leader: leader}, false
	for _, r := range q.Replicas {
		switch {
		case n.isForgotten(r.Node):
			forgotten = true
		case r.Leaving && r.Lost: // wait, because a replacement may take its place
			return nil
		case r.Leaving:
			now.Leaving = append(now.Leaving, r.Node)
		default:
			now.Staying = append(now.Staying, r.Node)
		}
	}
	nodes := balance.Wanted(v,
		broker.Placement{Replicas: q.TargetReplicas, Nodes: q.AllowedNodes, Exact: q.Exact, Zones: zones}, now)
	if !forgotten && slices.Equal(slices.Sorted(slices.Values(nodes)), slices.Sorted(slices.Values(now.Staying))) {
		return nil
	}
	return nodes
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

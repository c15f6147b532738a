package cluster

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/cluster/balance"
)

// This file decides when the cluster moves a queue leader by itself; rebalance_step.go carries the
// move out. One node coordinates: the member with the lowest ID. It needs no election, because
// nothing moves unless all members are healthy. It takes one step at a time, and stores nothing.

// RebalanceOptions configures automatic leader rebalancing on one node.
type RebalanceOptions struct {
	// Disabled stops automatic rebalancing in the whole cluster.
	Disabled bool
	// Delay is how long all nodes must have been healthy before leaders move; 0 means 30 s.
	Delay time.Duration
	// DiskStalled reports whether this node's disk is stalled.
	DiskStalled func() bool
	// DiskHeadroom returns how many bytes this node can store before its disk alarm is raised.
	DiskHeadroom func() int64
}

const (
	defaultRebalanceDelay = 30 * time.Second
	// rebalanceTick is the pause between two steps, and between two checks of this node's health.
	rebalanceTick = time.Second
	// rebalanceIdle is the pause after the coordinator has found nothing to do.
	rebalanceIdle = 5 * time.Second
	// skipDelays is how long a queue is left alone after a failed step, as a multiple of the delay.
	skipDelays = 2
)

// rebalancer is the state of Node.Rebalance. Only that goroutine uses it, except for stable.
type rebalancer struct {
	n            *Node
	opt          RebalanceOptions
	gate         balance.Gate
	incarnations map[uint64]uint64    // of the members at the last check, by node ID
	skipped      map[uint64]time.Time // until when a queue is left alone, by queue ID
	nextPlan     time.Time
	stable       atomic.Bool // the gate was open at the last check
}

// Rebalance spreads the leaders of replicated queues until ctx is cancelled. It may be called once,
// after Join has returned.
func (n *Node) Rebalance(ctx context.Context, o RebalanceOptions) {
	if o.Disabled { // the coordinator finds no endpoint on this node, and therefore takes no step
		return
	}
	if o.Delay <= 0 {
		o.Delay = defaultRebalanceDelay
	}
	// With a delay below the tick, the gate would open between two checks of a lasting fault.
	r := &rebalancer{n: n, opt: o, gate: balance.Gate{Delay: max(o.Delay, 2*rebalanceTick)},
		skipped: map[uint64]time.Time{}}
	r.register()
	defer r.stable.Store(false) // the node is stopping, and must not get back the leaders that it hands over
	for {
		now := time.Now()
		if coordinates := r.observe(now); coordinates && r.gate.IsOpen(now) && !now.Before(r.nextPlan) {
			if !r.advance(ctx) {
				r.nextPlan = now.Add(min(rebalanceIdle, r.gate.Delay))
			}
		}
		select {
		case <-time.After(rebalanceTick):
		case <-ctx.Done():
			return
		}
	}
}

// observe tells the gate which nodes have trouble, and reports whether this node is the
// coordinator.
func (r *rebalancer) observe(now time.Time) (coordinates bool) {
	healthy, incarnations := r.memberHealth()
	for id, ok := range healthy {
		if before, known := r.incarnations[id]; !ok || !known || before != incarnations[id] {
			r.gate.Disturb(id, now)
		}
	}
	for id := range r.incarnations {
		if _, isMember := healthy[id]; !isMember {
			r.gate.Disturb(id, now)
		}
	}
	r.incarnations = incarnations
	r.stable.Store(r.gate.IsOpen(now))
	return slices.Min(slices.Collect(maps.Keys(healthy))) == r.n.NodeID()
}

// memberHealth returns, for each member, whether it is fit to take part in rebalancing as far as
// this node can tell, and its incarnation.
func (r *rebalancer) memberHealth() (healthy map[uint64]bool, incarnations map[uint64]uint64) {
	n, self := r.n, r.n.NodeID()
	alarms := n.broker.LocalAlarms()
	healthy = map[uint64]bool{self: !n.InMaintenance(self) && !r.opt.DiskStalled() &&
		!alarms[sharedAlarms[0]] && !alarms[sharedAlarms[1]]}
	incarnations = map[uint64]uint64{self: n.incarnation}
	for _, p := range n.peerList() {
		n.mu.Lock()
		forgotten, ok := n.forgottenIDs[p.id], p.isResponsive() && p.alarms == 0 // includes maintenanceBit
		n.mu.Unlock()
		if forgotten {
			continue
		}
		healthy[p.id], incarnations[p.id] = false, 0
		if conn := p.conn.Load(); conn != nil {
			healthy[p.id], incarnations[p.id] = ok && conn.IsDirect() && p.isUpgraded(), conn.Hello().Incarnation
		}
	}
	return healthy, incarnations
}

// advance takes the next step, and reports whether another one may follow soon.
func (r *rebalancer) advance(ctx context.Context) (more bool) {
	nodes, queues, reconfiguring := r.layout()
	step, ok := balance.Next(nodes, queues)
	if !ok {
		return false
	}
	if step.MoveReplica && reconfiguring { // one replica at a time copies its queue
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	request := stepRequest{Queue: step.Queue, From: step.From, To: step.To, MoveReplica: step.MoveReplica}
	for _, node := range nodes { // each node sees trouble that the others cannot, such as a stalled disk
		status, err := r.statusOf(ctx, node.ID)
		if err != nil || !status.Stable {
			return false
		}
		if node.ID == step.To {
			request.DiskHeadroom = status.DiskHeadroom
		}
	}
	leader := queues[slices.IndexFunc(queues, func(q balance.Queue) bool { return q.ID == step.Queue })].Leader
	if err := r.requestStep(ctx, leader, request); err != nil {
		r.skipped[step.Queue] = time.Now().Add(skipDelays * r.gate.Delay)
		return false
	}
	return true
}

// layout returns the input of the planner, and whether a replica is being replaced or removed. It
// omits the queues that have no leader.
func (r *rebalancer) layout() (nodes []balance.Node, queues []balance.Queue, reconfiguring bool) {
	b, now := r.n.broker, time.Now()
	maps.DeleteFunc(r.skipped, func(_ uint64, until time.Time) bool { return now.After(until) })
	shrunk := b.ShrunkNodes()
	for _, node := range b.Nodes() {
		nodes = append(nodes, balance.Node{ID: node.ID, Closed: shrunk[node.ID]})
	}
	for _, l := range b.QueueLayouts() {
		reconfiguring = reconfiguring || l.Reconfiguring
		if leader, ok := r.n.replicas.Leader(l.ID); ok {
			_, skipped := r.skipped[l.ID]
			queues = append(queues, balance.Queue{ID: l.ID, Leader: leader, Replicas: l.Nodes, Pinned: l.Pinned,
				Frozen: skipped || l.Reconfiguring})
		}
	}
	return nodes, queues, reconfiguring
}

package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/balance"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/nodecall"
)

// This file decides when the cluster moves a queue leader or a replica by itself, and carries the
// move out. One node coordinates: the member with the lowest ID. It needs no election, because
// nothing moves unless all members are healthy. It takes one step at a time, and stores nothing.

// Balancing configures how a cluster spreads its queues across its nodes. With the zero value, the
// cluster rebalances queue leaders automatically. Use the same values on all nodes.
type Balancing struct {
	// DisableLeaderRebalancing turns automatic leader rebalancing off. If it is set on any node, it
	// applies to the whole cluster. It corresponds to queue_leader_rebalancing = false.
	DisableLeaderRebalancing bool
	// LeaderRebalancingDelay is how long all nodes must have been healthy before leaders move. 0
	// means 30 s, and the minimum is 2 s.
	LeaderRebalancingDelay time.Duration
	// TargetClusterSize is the expected number of nodes, as in
	// cluster_formation.target_cluster_size_hint. If a new cluster has queues in its definitions,
	// a starting node waits until that many nodes run, or none has started for 30 s. 0 means unknown.
	TargetClusterSize int
	// Reconciliation configures continuous membership reconciliation.
	Reconciliation Reconciliation
}

// RebalanceOptions configures automatic leader rebalancing on one node.
type RebalanceOptions struct {
	Balancing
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
	// balancedQueuesPerPlan is how many queues the coordinator visits per rebalanceIdle, on average, while
	// the leaders are balanced and no node or definition changes.
	balancedQueuesPerPlan = 1000
	// queuesPerLayoutUse is the number of queues for each further step that is planned from one layout. A
	// layout that misses leader changes can therefore misdirect the steps of at most 1% of the queues.
	queuesPerLayoutUse = 100
	// skipDelays is how long a queue is left alone after a failed step, as a multiple of the delay.
	skipDelays = 2
)

// rebalancer is the state of Node.Rebalance. Only that goroutine uses it, except for n, opt and stable.
type rebalancer struct {
	n            *Node
	opt          RebalanceOptions
	gate         balance.Gate
	incarnations map[uint64]uint64    // of the members at the last check, by node ID
	skipped      map[uint64]time.Time // until when a queue is left alone, by queue ID
	// unrepaired is like skipped for failed repairs. An entry expires only when nothing else is left to do, because
	// repairs come first, and many that keep failing would starve all other steps.
	unrepaired map[uint64]time.Time
	nextPlan   time.Time
	scans      scanGate    // decides when to read the layout
	current    layout      // the zero value after the leaders were found balanced
	stable     atomic.Bool // the gate was open at the last check
}

// layout is the input of the planner.
type layout struct {
	nodes         []balance.Node
	queues        []balance.Queue
	leaderless    []balance.Queue // with any replica as Leader; they cannot change now
	reconfiguring bool            // a replica is being replaced or removed
	nodeNames     map[uint64]string
	queueNames    map[uint64]meta.Name // only of the queues that have zones
}

// Rebalance spreads the leaders and replicas of queues until ctx is cancelled. It may be called once,
// after Join has returned.
func (n *Node) Rebalance(ctx context.Context, o RebalanceOptions) {
	if o.LeaderRebalancingDelay <= 0 {
		o.LeaderRebalancingDelay = defaultRebalanceDelay
	}
	// With a delay below the tick, the gate would open between two checks of a lasting fault.
	r := &rebalancer{n: n, opt: o, gate: balance.Gate{Delay: max(o.LeaderRebalancingDelay, 2*rebalanceTick)},
		skipped: map[uint64]time.Time{}, unrepaired: map[uint64]time.Time{}}
	r.register()
	n.rebalancer.Store(r)
	if o.DisableLeaderRebalancing { // this node never reports that it is stable, so nothing moves by itself
		return
	}
	defer r.stable.Store(false) // the node is stopping, and must not get back the leaders that it hands over
	for {
		now := time.Now()
		if coordinates := r.observe(now); coordinates && r.gate.IsOpen(now) && !now.Before(r.nextPlan) {
			if !r.advance(ctx) {
				r.nextPlan = now.Add(min(rebalanceIdle, r.gate.Delay))
			}
		}
		if !clocks.Sleep(rebalanceTick, ctx.Done()) {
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
	if r.stable.Store(r.gate.IsOpen(now)); !r.gate.IsOpen(now) {
		r.scans = scanGate{} // node failures move leaders, so read the layout again
	}
	return slices.Min(slices.Collect(maps.Keys(healthy))) == r.n.NodeID()
}

// memberHealth returns, for each member, whether it is fit to take part in rebalancing as far as
// this node can tell, and its incarnation.
func (r *rebalancer) memberHealth() (healthy map[uint64]bool, incarnations map[uint64]uint64) {
	n, self := r.n, r.n.NodeID()
	alarms := n.broker.Alarms.Local()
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
			healthy[p.id], incarnations[p.id] = ok && conn.IsDirect(), conn.Hello().Incarnation
		}
	}
	return healthy, incarnations
}

// advance takes the next step, and reports whether another one may follow soon.
func (r *rebalancer) advance(ctx context.Context) (more bool) {
	step, ok := r.plan(r.n.view(), r.readLayout)
	if !ok {
		maps.DeleteFunc(r.unrepaired, hasExpired)
		return false
	}
	nodes, queues := r.current.nodes, r.current.queues
	if step.MoveReplica && r.current.reconfiguring { // one replica at a time copies its queue
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	headroom, ok := r.askNodes(ctx, nodes, func(s rebalanceStatus) bool { return s.Stable })
	if !ok {
		return false
	}
	q := &queues[slices.IndexFunc(queues, func(q balance.Queue) bool { return q.ID == step.Queue })]
	if _, err := r.carryOut(ctx, step, q, nodes, headroom); err != nil {
		failed := r.skipped
		if step.Repair {
			failed = r.unrepaired
		}
		failed[step.Queue], r.scans = time.Now().Add(skipDelays*r.gate.Delay), scanGate{}
		return false
	}
	if step.MoveReplica {
		r.scans = scanGate{} // the definition may not have reached this node yet
	} else {
		q.Leader = step.To
	}
	return true
}

// carryOut requests a step, and returns the one that it has tried last. Only the leader knows the size of its queue, so
// a repair that fails is tried again with a node that has more disk space. It may be called from any goroutine.
func (r *rebalancer) carryOut(
	ctx context.Context, step balance.Step, q *balance.Queue, nodes []balance.Node, headroom map[uint64]int64,
) (balance.Step, error) {
	err, failed := r.requestStep(ctx, q.Leader, newStepRequest(step, headroom)), step.To
	if err == nil || !step.Repair {
		return step, err
	}
	for _, n := range nodes {
		if headroom[n.ID] > headroom[step.To] && q.IsRepairedBy(step.From, n) {
			step.To = n.ID
		}
	}
	if step.To == failed {
		return step, err
	}
	return step, r.requestStep(ctx, q.Leader, newStepRequest(step, headroom))
}

// plan returns the next step. Reading the layout is far more expensive than planning, so a large cluster
// calls read only now and then, unless the view changes.
func (r *rebalancer) plan(view clusterView, read func() layout) (step balance.Step, ok bool) {
	if r.scans.isDue(view) {
		r.current = read()
		r.scans.suspendFor(len(r.current.queues) / queuesPerLayoutUse)
	}
	if step, ok = balance.Next(r.current.nodes, r.current.queues); !ok && r.current.queues != nil {
		r.scans.suspendFor(len(r.current.queues) / balancedQueuesPerPlan)
		r.current = layout{}
	}
	return step, ok
}

// askNodes returns the disk headroom of each node, or false unless all are ready. Each node sees trouble that the
// others cannot, such as a stalled disk. It may be called from any goroutine.
func (r *rebalancer) askNodes(
	ctx context.Context, nodes []balance.Node, isReady func(rebalanceStatus) bool,
) (headroom map[uint64]int64, ok bool) {
	headroom = map[uint64]int64{}
	for _, node := range nodes {
		status, err := r.statusOf(ctx, node.ID)
		if err != nil || !isReady(status) {
			return nil, false
		}
		headroom[node.ID] = status.DiskHeadroom
	}
	return headroom, true
}

func hasExpired(_ uint64, until time.Time) bool { return time.Now().After(until) }

// readLayout returns the layout, in which the queues of failed steps are left alone.
func (r *rebalancer) readLayout() layout {
	maps.DeleteFunc(r.skipped, hasExpired)
	all := readLayout(r.n)
	for i := range all.queues {
		q := &all.queues[i]
		q.Frozen, q.Pinned = q.Frozen || !r.skipped[q.ID].IsZero(), q.Pinned || !r.unrepaired[q.ID].IsZero()
	}
	return all
}

func readLayout(n *Node) layout {
	all := layout{nodeNames: map[uint64]string{}, queueNames: map[uint64]meta.Name{}}
	shrunk := n.broker.Placer.ShrunkNodes()
	for _, node := range n.broker.Nodes.List() {
		all.nodes = append(all.nodes, balance.Node{ID: node.ID, Closed: shrunk[node.ID]})
		all.nodeNames[node.ID] = node.Name
	}
	for _, l := range n.broker.Replicas.QueueLayouts() {
		if l.Zones != nil {
			all.queueNames[l.ID] = l.Name
		} else if l.Hidden {
			continue
		}
		all.reconfiguring = all.reconfiguring || l.Reconfiguring
		q := balance.Queue{ID: l.ID, Replicas: l.Nodes, Pinned: l.Pinned, Frozen: l.Reconfiguring, Hidden: l.Hidden,
			Zones: l.Zones}
		var ok bool
		if q.Leader, ok = n.replicas.Leader(l.ID); ok {
			all.queues = append(all.queues, q)
		} else if len(l.Nodes) > 0 {
			q.Leader = l.Nodes[0]
			all.leaderless = append(all.leaderless, q)
		}
	}
	return all
}

// rebalancePath is the endpoint for the coordinator of automatic rebalancing. GET returns a
// rebalanceStatus, and POST carries out a stepRequest.
const rebalancePath = "/rebalance"

const (
	stepTimeout     = 15 * time.Second // for asking all nodes and carrying out one step
	maxRebalanceDoc = 1 << 10          // bytes in a request
	// copyMargin is the disk headroom that a new replica needs, as a multiple of its queue's size. A
	// disk alarm would block the publishers of all nodes.
	copyMargin = 2
)

// rebalanceStatus tells the coordinator whether a node is ready for a step.
type rebalanceStatus struct {
	Stable       bool  `json:"stable"`  // the node has seen no trouble for the configured delay
	Healthy      bool  `json:"healthy"` // it sees none now
	DiskHeadroom int64 `json:"disk_headroom"`
}

// stepRequest asks the leader of a queue to carry out a balance.Step.
type stepRequest struct {
	Queue        uint64 `json:"queue"`
	From         uint64 `json:"from"`
	To           uint64 `json:"to"`
	MoveReplica  bool   `json:"move_replica"`
	DiskHeadroom int64  `json:"disk_headroom"` // of the node To
	Repair       bool   `json:"repair"`
}

func newStepRequest(s balance.Step, headroom map[uint64]int64) stepRequest {
	return stepRequest{s.Queue, s.From, s.To, s.MoveReplica, headroom[s.To], s.Repair}
}

// register serves rebalancePath.
func (r *rebalancer) register() {
	r.n.Handle("GET "+rebalancePath,
		nodecall.Handle(func(*http.Request) (rebalanceStatus, error) { return r.status(), nil }))
	r.n.Handle("POST "+rebalancePath, nodecall.HandleBody(maxRebalanceDoc,
		func(ctx context.Context, step stepRequest) (json.RawMessage, error) {
			return nil, r.n.takeStep(ctx, step)
		}))
}

// status returns this node's status. It checks the members again, because the last check may be a
// second old. It may be called from any goroutine.
func (r *rebalancer) status() rebalanceStatus {
	s := rebalanceStatus{Stable: r.stable.Load(), Healthy: true, DiskHeadroom: r.opt.DiskHeadroom()}
	healthy, _ := r.memberHealth()
	for _, ok := range healthy {
		s.Stable, s.Healthy = s.Stable && ok, s.Healthy && ok
	}
	return s
}

// statusOf returns the status of a member, which may be this node.
func (r *rebalancer) statusOf(ctx context.Context, node uint64) (rebalanceStatus, error) {
	if node == r.n.NodeID() {
		return r.status(), nil
	}
	return nodecall.Call[rebalanceStatus](ctx, r.n, http.MethodGet, r.n.nodeName(node), rebalancePath, nil)
}

// requestStep has a member, which may be this node, carry out a step. That member logs the result.
func (r *rebalancer) requestStep(ctx context.Context, node uint64, step stepRequest) error {
	if node == r.n.NodeID() {
		return r.n.takeStep(ctx, step)
	}
	name := r.n.nodeName(node)
	_, err := nodecall.Call[json.RawMessage](ctx, r.n, http.MethodPost, name, rebalancePath, step)
	if nodecall.StatusOf(err) != 0 {
		return fmt.Errorf("node %s: %w", name, err)
	}
	return err
}

// takeStep carries out a step for a queue that this node leads, and logs the result.
func (n *Node) takeStep(ctx context.Context, step stepRequest) (err error) {
	q, ok := n.broker.LedQueue(step.Queue)
	if !ok {
		return errors.New("this node does not lead the queue")
	}
	log := n.opt.Logger.With("vhost", q.VHost, "queue", q.Name, "to", n.nodeName(step.To))
	switch {
	case q.Redriving:
		err = errors.New("a redrive from the queue is running")
	case step.MoveReplica:
		if err = n.moveFollower(ctx, step, q.Size.Disk); err == nil {
			event := "rebalancing: moving a queue replica to a node that leads too few queues"
			if step.Repair {
				event = "rebalancing: moving a queue replica to a zone that has too few"
			}
			log.Info(event, "from", n.nodeName(step.From), "bytes", q.Size.Disk)
		}
	default:
		if err = n.replicas.HandOver(step.Queue, step.To); err == nil {
			log.Info("rebalancing: transferred a queue leader, because this node leads more than its share")
		}
	}
	if err != nil {
		log.Info("rebalancing: skipped a queue; will retry later", "reason", err)
		return err
	}
	n.broker.Replicas.CountRebalanceStep(step.MoveReplica)
	return nil
}

// moveFollower changes the definition of a queue of the given size so that a new replica replaces a
// follower. The Raft group removes the follower only after the new replica has caught up and become
// a voter, so the queue never has fewer replicas than before.
func (n *Node) moveFollower(ctx context.Context, step stepRequest, size int64) error {
	if size > step.DiskHeadroom/copyMargin {
		return fmt.Errorf("the other node has too little free disk space for %d bytes of messages", size)
	}
	if err := n.replicas.CheckInSync(step.Queue); err != nil {
		return err
	}
	changed := false // an operator or a policy may have changed the queue since the step was planned
	err := n.broker.Replicas.PlaceReplicas(ctx, step.Queue, func(def *meta.Queue, p broker.Placement) []uint64 {
		l := broker.LayoutOf(def, p)
		at := slices.Index(l.Nodes, step.From)
		if l.Pinned || l.Reconfiguring || at < 0 || slices.Contains(l.Nodes, step.To) {
			return nil
		}
		l.Nodes[at], changed = step.To, true
		return l.Nodes
	})
	if err == nil && !changed {
		err = errors.New("the replicas of the queue have changed")
	}
	return err
}

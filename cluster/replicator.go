package cluster

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/balance"
	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/internal/nodecall"
)

// This file gives existing queues their default replicas without hurting a running cluster. Each node does so for its
// own queues, in rounds of a few. It stores nothing, because a queue's definition shows what is left to do.
//
// Invariant: the room that a node reports is promised to one round only. A node sets replicator.claimed before it asks
// the others, and gives up if any of them has set its own, or is still copying a queue.

// Room is what a node can take before it is halfway to an alarm, in bytes. It is negative beyond that point.
type Room struct {
	Disk    int64 `json:"disk"`
	Memory  int64 `json:"memory"`
	Stalled bool  `json:"stalled"` // its disk is stalled
}

// roomPath is the endpoint that returns a roomReport.
const roomPath = "/room"

type roomReport struct {
	Room
	Busy bool `json:"busy"` // the node is planning a round, or one of its Raft groups is changing its members
}

const (
	// A round ends with the queue that reaches one of these limits.
	maxRoundQueues, maxRoundBytes = 100, 64 << 20
	// roundPause is the mean time between two attempts to start a round.
	roundPause = 200 * time.Millisecond
	// rescanInterval is how long a list of the awaiting queues is used, and the pause after an obstacle.
	rescanInterval = 5 * time.Second
	// settleTime is how long no node may have come or gone. A restarted node then finishes its startup first, instead
	// of waiting for the redundancy of one round after the other.
	settleTime = restartRedundancyWait
)

// replicator is the state of this work. Only conversionLoop uses the second group of fields.
type replicator struct {
	n       *Node
	room    func() Room
	claimed atomic.Bool
	// blockedAt is the peerChanges at which the last attempt has met an obstacle with a fix, or 0.
	blockedAt atomic.Uint64

	todo, copying []broker.AwaitingQueue
	scannedAt     time.Time // of todo
	peerChanges   uint64    // see clusterView
	changedAt     time.Time // of peerChanges
	obstacle      obstacle  // of the last attempt
	retryAt       time.Time
}

// obstacle says why no round can start. It has no fix if it ends by itself. The zero value means that there is none.
type obstacle struct{ text, fix string }

// ReplicateByDefault lets the node give its queues their default replicas, and take those of other nodes. It may be
// called once, after Join has returned.
func (n *Node) ReplicateByDefault(room func() Room) {
	r := &replicator{n: n, room: room}
	n.Handle(roomPath, nodecall.Handle(func(*http.Request) (roomReport, error) {
		// A round shows as a change of members before its claim ends, so the claim is read first.
		busy := r.claimed.Load() || r.isCopying()
		return roomReport{room(), busy}, nil
	}))
	n.replicator.Store(r)
}

// isCopying reports whether a Raft group of this node is changing its members, and no node that is down prevents that.
func (r *replicator) isCopying() bool {
	n := r.n
	running := n.responsiveNodes()
	isDown := func(replica quorum.Replica) bool { return !slices.Contains(running, replica.Node) }
	return slices.ContainsFunc(n.replicas.Reconfiguring(), func(q quorum.Queue) bool {
		return !slices.ContainsFunc(q.Replicas, isDown)
	})
}

// nextAwaiting returns a queue of this node that is about to get its default replicas, if there is one.
func nextAwaiting(n *Node) (_ meta.Name, found bool) {
	if r := n.replicator.Load(); r != nil && r.blockedAt.Load() == n.view().peerChanges ||
		n.broker.Version.MixedCluster() {
		return meta.Name{}, false
	}
	for _, q := range n.broker.Replicas.Awaiting(1) {
		return q.Name, true
	}
	return meta.Name{}, false
}

// step starts a round if it can, reports the progress, and returns the time until its next call.
func (r *replicator) step() (pause time.Duration) {
	n, now := r.n, time.Now()
	if len(r.copying) > 0 {
		unfinished := n.replicas.Reconfiguring()
		r.copying = slices.DeleteFunc(r.copying, func(q broker.AwaitingQueue) bool {
			return !slices.ContainsFunc(unfinished, func(other quorum.Queue) bool { return other.ID == q.ID })
		})
	}
	if len(r.todo) == 0 || now.Sub(r.scannedAt) >= rescanInterval {
		r.todo, r.scannedAt = n.broker.Replicas.Awaiting(math.MaxInt), now
	}
	if changes := n.view().peerChanges; changes != r.peerChanges {
		r.peerChanges, r.changedAt, r.retryAt = changes, now, now
	}
	if len(r.todo) == 0 {
		r.obstacle = obstacle{}
	} else if !now.Before(r.retryAt) && (n.isNew || now.Sub(r.changedAt) >= settleTime) {
		if r.obstacle = r.tryRound(); r.obstacle.fix != "" {
			r.retryAt = now.Add(rescanInterval)
			r.blockedAt.Store(r.peerChanges)
		} else {
			r.blockedAt.Store(0)
		}
	}
	if left := r.report(); left == 0 || r.obstacle.fix != "" {
		return replicaLoopInterval
	}
	return roundPause/2 + rand.N(roundPause) // random, or two nodes could keep giving way to each other
}

// report publishes the progress, logs when the work starts, stops or ends, and returns the number of queues left.
func (r *replicator) report() (left int) {
	rp, log := r.n.broker.Replicas, r.n.opt.Logger
	before := rp.Progress()
	p := broker.ReplicationProgress{Left: len(r.todo) + len(r.copying), Obstacle: r.obstacle.text, Fix: r.obstacle.fix}
	switch {
	case len(r.todo) > 0:
		p.Next = r.todo[0].Name
	case len(r.copying) > 0:
		p.Next = r.copying[0].Name
	}
	switch {
	case p == before:
		return p.Left
	case p.Left == 0:
		log.Info("no queue of this node awaits its replicas any more")
	case p.Fix != "" && before.Fix == "":
		log.Warn("cannot replicate the queues that have one copy", "queues", p.Left, "reason", p.Obstacle, "fix", p.Fix)
	case p.Fix == "" && (before.Left == 0 || before.Fix != ""):
		log.Info("replicating the queues that have one copy", "queues", p.Left)
	}
	rp.SetProgress(p)
	return p.Left
}

// tryRound starts a round, unless another one is running or there is an obstacle.
func (r *replicator) tryRound() obstacle {
	n := r.n
	if n.broker.Version.MixedCluster() {
		if old := n.broker.Version.OlderNodes(); len(old) > 0 {
			return obstacle{"the cluster version waits for " + strings.Join(old, ", "), "finish the rolling upgrade"}
		}
		return obstacle{}
	}
	if r.isCopying() {
		return obstacle{}
	}
	r.claimed.Store(true)
	defer r.claimed.Store(false)
	plan, busy := r.askNodes()
	if plan == nil {
		return busy
	}
	round, blocked := r.choose(plan)
	if len(round) == 0 {
		return blocked
	}
	if err := r.start(round, plan.nodes); err != nil { // the next scan finds the queues again
		return obstacle{text: "the last change of the metadata has failed: " + err.Error()}
	}
	r.copying = append(r.copying, round...)
	r.todo = slices.DeleteFunc(r.todo, func(q broker.AwaitingQueue) bool { return plan.nodes[q.ID] != nil })
	return obstacle{}
}

// askNodes returns an empty plan with the room of the healthy nodes, or the node to wait for.
func (r *replicator) askNodes() (*roundPlan, obstacle) {
	n := r.n
	p := &roundPlan{self: n.NodeID(), load: n.broker.Placer.ReplicaLoad(), nodes: map[uint64][]uint64{}}
	for _, peer := range append([]PeerInfo{{Name: n.opt.Name, ID: p.self, Up: true}}, n.Peers()...) {
		var report roomReport
		var err error
		if peer.ID == p.self {
			report.Room = r.room()
		} else if peer.Up {
			report, err = askPeer[roomReport](context.Background(), n, peer.Name, roomPath)
		}
		switch {
		case err != nil:
			return nil, obstacle{text: "node " + peer.Name + " has not reported its free space yet"}
		case report.Busy:
			return nil, obstacle{text: "node " + peer.Name + " is copying other queues"}
		}
		m := plannedNode{id: peer.ID, name: peer.Name, Room: report.Room}
		switch {
		case !peer.Up:
			m.trouble = obstacle{"is down", "start it, or replace it"}
		case n.InMaintenance(peer.ID):
			m.trouble = obstacle{"is in maintenance mode", "restart it, or run `leveret upgrade revive` on it"}
		case report.Stalled:
			m.trouble = obstacle{"has a stalled disk", "check its volume and its I/O limits"}
		}
		p.members = append(p.members, m)
	}
	return p, obstacle{}
}

// choose adds the next queues that fit to the plan, and returns them. If none fits, it returns the first obstacle.
func (r *replicator) choose(p *roundPlan) (round []broker.AwaitingQueue, first obstacle) {
	var size int64
	for _, q := range r.todo {
		led, runs := r.n.broker.LedQueue(q.ID)
		o := obstacle{text: "a queue is starting, or a redrive from it is running"} // a conversion would end the redrive
		if runs && !led.Redriving {
			o = p.add(q, led.Size)
		}
		if o.text == "" {
			round, size = append(round, q), size+led.Size.Disk
		} else if first.fix == "" {
			first = o
		}
		if len(round) == maxRoundQueues || size >= maxRoundBytes {
			break
		}
	}
	return round, first
}

// start converts the queues of a round, and adds their replicas to their definitions. The Raft groups do the rest.
func (r *replicator) start(round []broker.AwaitingQueue, nodes map[uint64][]uint64) error {
	n := r.n
	ctx, cancel := context.WithTimeout(context.Background(), metadataTimeout)
	defer cancel()
	if err := n.broker.Replicas.MarkAwaiting(ctx, round); err != nil {
		return err
	}
	n.broker.ConvertQueues(n.stop, n.convert)
	ctx, cancel = context.WithTimeout(context.Background(), metadataTimeout)
	defer cancel()
	return n.broker.Replicas.AddAwaited(ctx, round, nodes)
}

// roundPlan assigns the queues of one round to nodes.
type roundPlan struct {
	self    uint64
	members []plannedNode       // this node is the first
	load    map[uint64]int      // see broker.Placer.ReplicaLoad
	nodes   map[uint64][]uint64 // the result, by queue ID
}

type plannedNode struct {
	id      uint64
	name    string
	Room             // what the queues of the plan leave
	trouble obstacle // its text follows the node's name
}

// need returns the disk space that a queue takes on the node.
func (p *roundPlan) need(m *plannedNode, size broker.CopySize) int64 {
	if m.id == p.self {
		return size.Unstored
	}
	return size.Disk
}

// add chooses the nodes of a queue, or returns why too few can take it.
func (p *roundPlan) add(q broker.AwaitingQueue, size broker.CopySize) (last obstacle) {
	var fit []uint64
	for i := range p.members {
		m := &p.members[i]
		o := m.refusal(q.Name, p.need(m, size), size.Memory)
		switch {
		case o.text != "" && m.id == p.self:
			return o
		case o.text != "":
			last = o
		case m.id != p.self:
			fit = append(fit, m.id)
		}
	}
	if len(fit)+1 < max(q.Replicas, raftutil.MinRedundant) {
		return last
	}
	p.nodes[q.ID] = balance.Wanted(balance.View{Up: fit, Load: p.load},
		broker.Placement{Replicas: q.Replicas, Zones: q.Zones}, balance.Replicas{Staying: []uint64{p.self}})
	for i := range p.members {
		if m := &p.members[i]; slices.Contains(p.nodes[q.ID], m.id) {
			m.Disk, m.Memory = m.Disk-p.need(m, size), m.Memory-size.Memory
			p.load[m.id]++
		}
	}
	return obstacle{}
}

// refusal returns why the node cannot take a replica of the given size, or the zero value.
func (m *plannedNode) refusal(q meta.Name, disk, memory int64) obstacle {
	switch {
	case m.trouble.text != "":
		return obstacle{"node " + m.name + " " + m.trouble.text, m.trouble.fix}
	case disk > m.Disk: // half of any added space becomes room
		return obstacle{fmt.Sprintf("with queue %q in virtual host %q, node %s would use more than half of the disk "+
			"space above its disk_free_limit", q.Name, q.VHost, m.name),
			fmt.Sprintf("consume messages, add a node, or add %d MiB of disk space to that node", (disk-m.Disk)>>19+1)}
	case memory > m.Memory:
		return obstacle{fmt.Sprintf("node %s would use more than half of its memory watermark", m.name),
			"consume messages, add a node, or raise vm_memory_high_watermark on that node"}
	}
	return obstacle{}
}

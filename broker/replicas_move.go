package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// An operator moves the only copy of a queue to another node through its Raft group:
//
//  1. StartMove records the target in the source's replica. An unreplicated queue is marked for
//     conversion, and so gets that replica (replicas_convert.go).
//  2. The source adds a replica on the target, which catches up as a learner and becomes a voter.
//  3. The source transfers the leadership to the target.
//  4. The target marks the source as leaving. The removal (replicas.go) ends the move.
//
// AdvanceMoves derives steps 2 to 4 from the definition, so a move resumes after any restart.
//
// Invariant: before step 4 is committed, no leader proposes to remove the source, so the source has
// every committed message. A cancellation can therefore mark the target as lost, which lets the
// source continue alone even if the target is a voter and is down. The metadata write lock orders
// step 4 and the cancellation, and each excludes the other.

// MoveError is a refusal to start or cancel a move. Nothing has changed.
type MoveError struct {
	// Temporary is false if the request can never succeed for this queue and node name.
	Temporary bool
	Text      string // names the cause and the next step
}

// Error returns the text.
func (e *MoveError) Error() string { return e.Text }

// MoveRefused returns a temporary MoveError for a queue.
func MoveRefused(q *meta.Queue, format string, values ...any) *MoveError {
	return &MoveError{true, fmt.Sprintf("cannot move queue '%s' in vhost '%s': ", q.Name, q.VHost) +
		fmt.Sprintf(format, values...)}
}

func moveImpossible(q *meta.Queue, format string, values ...any) error {
	err := MoveRefused(q, format, values...)
	err.Temporary = false
	return err
}

// Results of CheckMove and StartMove for a request that needs no change.
var (
	ErrAlreadyThere  = errors.New("the queue is already on that node")
	ErrAlreadyMoving = errors.New("the queue is already moving to that node")
)

// ErrMoving means that the replicas of a queue cannot be changed, because the queue is moving.
var ErrMoving = errors.New("the queue is moving to another node; wait for the move, or cancel it")

// CheckMove returns the error that StartMove would return now.
func (rp *Replicas) CheckMove(q *meta.Queue, node string) error {
	rp.mu.RLock()
	defer rp.mu.RUnlock()
	ref, err := rp.findQueue(q)
	if err == nil {
		_, err = rp.moveTarget(ref, node)
	}
	return err
}

// moveTarget returns the ID of the named node if the queue can move there. mu must be held.
func (rp *Replicas) moveTarget(q *queueRef, node string) (to uint64, err error) {
	def := q.def
	if rp.opt.MetadataLog == nil {
		return 0, moveImpossible(def, "this node is not in a cluster; join a cluster first")
	}
	if err := rp.checkMovable(q); err != nil {
		return 0, err
	}
	known, c := false, rp.opt.Cluster
	for _, n := range rp.meta.Nodes {
		if n.Name == node && !n.Forgotten {
			to, known = n.ID, true
		}
	}
	switch m, moving := def.Move(); {
	case !known:
		err = moveImpossible(def, "node %.255q is not a member of the cluster; `leveret ctl cluster_status` lists the members", node)
	case moving && m.To == to:
		err = ErrAlreadyMoving
	case moving:
		err = MoveRefused(def, "it is already moving to %s; wait for that move, or cancel it", rp.nodes.name(m.To))
	case def.Host() == to:
		err = ErrAlreadyThere
	case rp.nodes.isDown(def.Host()):
		err = MoveRefused(def, "its node %s is down; start that node first", rp.nodes.name(def.Host()))
	case rp.nodes.isDown(to):
		err = MoveRefused(def, "node %s is down; start it, or choose another node", node)
	case c.InMaintenance(to):
		err = MoveRefused(def, "node %s is in maintenance mode; run `leveret upgrade revive` on it, or choose another node", node)
	case len(def.Replicas) > 1 || def.Replicas != nil && def.Replicas[0].Lost:
		err = MoveRefused(def, "an earlier replica is still being removed; try again in a few seconds")
	}
	return to, err
}

// checkMovable refuses the kinds of queues that cannot move. mu must be held.
func (rp *Replicas) checkMovable(q *queueRef) error {
	def := q.def
	switch p := rp.placer.placement(def, q.applied); {
	case def.Exclusive:
		return moveImpossible(def, "an exclusive queue stays on the node of its connection; connect its client to another node")
	case !def.Durable:
		return moveImpossible(def, "only durable queues can move; delete this transient queue and declare it through another node")
	case def.Moving():
	case p.Exact && p.Replicas > 1 && belongsToLink(def.Arguments):
		return moveImpossible(def, "the internal queue of a link is replicated; place it with an ha-mode policy")
	case p.Exact && p.Replicas > 1 && isMQTTClassicGroup(def):
		return moveImpossible(def, "the queue of a shared subscription is replicated; place it with an ha-mode policy")
	case p.Exact && (p.Replicas > 1 || p.Nodes != nil):
		return moveImpossible(def, "a mirroring policy places it; change ha-mode and ha-params in that policy instead")
	case !def.SingleCopy():
		return moveImpossible(def, "it has several replicas and fails over by itself; "+
			"to place them, use add_member and delete_member for a quorum queue, add_replica and delete_replica for a stream, "+
			"or an ha-mode policy for a classic queue")
	}
	return nil
}

// StartMove starts to move a queue with a single copy to another node. The caller checks that the
// node has room for it. by is the acting user.
func (rp *Replicas) StartMove(ctx context.Context, q *meta.Queue, node, by string) error {
	return rp.updates.administer(ctx, func() ([]meta.Change, error) {
		ref, err := rp.findQueue(q)
		if err != nil {
			return nil, err
		}
		to, err := rp.moveTarget(ref, node)
		if err != nil {
			return nil, err
		}
		source := conversionMark(ref.def)
		if len(ref.def.Replicas) > 0 {
			source = ref.def.Replicas[0]
		}
		source.Moving, source.MoveTo = true, to
		rp.logMove("queue move started", ref.def, meta.Move{From: source.Node, To: to}, "user", by)
		return rp.set(ref, []meta.Replica{source}), nil
	})
}

// CancelMove cancels the move of a queue, which stays on its node. by is the acting user.
func (rp *Replicas) CancelMove(ctx context.Context, q *meta.Queue, by string) error {
	return rp.updates.administer(ctx, func() ([]meta.Change, error) {
		ref, err := rp.findQueue(q)
		if err != nil {
			return nil, err
		}
		switch m, moving := ref.def.Move(); {
		case !moving:
			return nil, &MoveError{true, fmt.Sprintf("queue '%s' in vhost '%s' is not moving; there is nothing to cancel", q.Name, q.VHost)}
		case m.Phase == meta.MoveSwitching:
			return nil, &MoveError{true, fmt.Sprintf("it is too late to cancel the move of queue '%s' in vhost '%s': node %s has taken over; "+
				"keep both nodes running until the move ends, and then move the queue back", q.Name, q.VHost, rp.nodes.name(m.To))}
		default:
			rp.logMove("queue move cancelled", ref.def, m, "user", by)
			return rp.set(ref, withoutMove(ref.def.Replicas, m)), nil
		}
	})
}

// withoutMove returns the replicas of a queue after the cancellation of its move.
func withoutMove(before []meta.Replica, m meta.Move) []meta.Replica {
	rs := slices.Clone(before)
	for i := range rs {
		if rs[i].Moving, rs[i].MoveTo = false, 0; rs[i].Node == m.To {
			rs[i].Lost, rs[i].Leaving, rs[i].Replace = true, true, false
		}
	}
	return rs
}

// logMove logs an event of a move when the current change commits. mu must be held.
func (rp *Replicas) logMove(event string, q *meta.Queue, m meta.Move, more ...any) {
	attrs := append([]any{"vhost", q.VHost, "queue", q.Name, "from", rp.nodes.name(m.From), "to", rp.nodes.name(m.To)}, more...)
	rp.updates.onCommit(func() { rp.opt.Logger.Info(event, attrs...) })
}

// CanForwardMove reports whether the node that runs a queue is reachable, and could start to move it.
func (rp *Replicas) CanForwardMove(q *meta.Queue) bool {
	return rp.opt.MetadataLog != nil && q.SingleCopy() && !q.Moving() && !rp.nodes.isDown(q.Host()) &&
		rp.nodes.LeaderOf(q) != ""
}

// replicaSizer is implemented by a Cluster that can report the progress of a copy.
type replicaSizer interface {
	// ReplicaMessages returns the number of messages in this node's replica of a queue.
	ReplicaMessages(id uint64) int
}

// ReplicaMessages returns the number of messages that this node's replica of a queue has so far.
func (rp *Replicas) ReplicaMessages(id uint64) int {
	if c, ok := rp.opt.Cluster.(replicaSizer); ok {
		return c.ReplicaMessages(id)
	}
	return 0
}

// ActiveMoves describes the moves from and to this node.
type ActiveMoves struct {
	Count int
	// Handovers has the target nodes, by queue id, to which the caller must transfer the leadership
	// once they are in sync.
	Handovers map[uint64]uint64
}

// AdvanceMoves records the next step of each move from or to this node. unfit
// returns why a node should not get a queue, or "". It is called with the topology locked, and must
// not call the broker.
func (rp *Replicas) AdvanceMoves(ctx context.Context, unfit func(node uint64) string) (ActiveMoves, error) {
	var due []uint64
	active, self := ActiveMoves{Handovers: map[uint64]uint64{}}, rp.opt.Cluster.NodeID()
	rp.mu.RLock()
	for def := range rp.meta.QueuesInTransition() {
		id, r := def.ID, rp.replicas[def.ID]
		m, moving := def.Move()
		if r == nil || !moving || m.From != self && m.To != self {
			continue
		}
		active.Count++
		if replicas, _ := rp.nextMoveStep(r, unfit); replicas != nil {
			due = append(due, id)
		} else if m.From == self && m.Phase == meta.MoveCopying {
			active.Handovers[id] = m.To
		}
	}
	rp.mu.RUnlock()
	if len(due) == 0 {
		return active, nil
	}
	return active, rp.updates.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, id := range due {
			if r := rp.replicas[id]; r != nil {
				cs = append(cs, rp.takeMoveStep(r, unfit)...)
			}
		}
		return cs, nil
	})
}

// takeMoveStep changes the definition as nextMoveStep decides. mu must be held.
func (rp *Replicas) takeMoveStep(r *replicatedQueue, unfit func(node uint64) string) []meta.Change {
	replicas, abortReason := rp.nextMoveStep(r, unfit)
	if replicas == nil {
		return nil
	}
	if abortReason != "" {
		rp.logAbortedMove(r.ref.def, abortReason)
	}
	cs := rp.assignReplicaIDs(replicas)
	return append(cs, rp.set(r.ref, replicas)...)
}

// logAbortedMove logs, when the current change commits, why a move was given up. mu must be held.
func (rp *Replicas) logAbortedMove(q *meta.Queue, reason string) {
	m, _ := q.Move()
	from, to := rp.nodes.name(m.From), rp.nodes.name(m.To)
	rp.updates.onCommit(func() {
		rp.opt.Logger.Warn("queue move aborted; the queue stays on its node; fix the cause and move it again",
			"vhost", q.VHost, "queue", q.Name, "from", from, "to", to, "reason", reason)
	})
}

// nextMoveStep returns the replicas that this node must give a moving queue now, or nil. abortReason
// is set if they end the move. mu must be held.
func (rp *Replicas) nextMoveStep(
	r *replicatedQueue, unfit func(node uint64) string,
) (replicas []meta.Replica, abortReason string) {
	def, self := r.ref.def, rp.opt.Cluster.NodeID()
	m, moving := def.Move()
	if !moving || m.Phase == meta.MoveSwitching {
		return nil, ""
	}
	if m.From == self {
		if abortReason = unfit(m.To); slices.ContainsFunc(def.Replicas, func(r meta.Replica) bool { return r.Lost }) {
			abortReason = "the target node has lost data"
		}
		if abortReason != "" {
			return withoutMove(def.Replicas, m), abortReason
		}
	}
	switch {
	case r.leaderQueue.Load() == nil:
	case m.From == self && m.Phase == meta.MovePreparing:
		source := def.Replicas[0]
		replicas = []meta.Replica{source, {Node: m.To, Added: true, SetByOperator: source.SetByOperator}}
	case m.To == self && m.Phase == meta.MoveCopying:
		replicas = slices.Clone(def.Replicas)
		replicas[replicaIndex(replicas, m.From)].Leaving = true
	}
	return replicas, ""
}

// logCompletedMove logs the end of a move if after, the new replica list of q, lacks its source. mu
// must be held.
func (rp *Replicas) logCompletedMove(q *meta.Queue, after []meta.Replica) {
	if m, moving := q.Move(); moving && replicaIndex(after, m.From) < 0 {
		rp.logMove("queue move completed", q, m)
	}
}

// abortMoveFromLostNode ends a move whose source has lost data. The target may be a learner, which
// can never lead. The source therefore becomes the only replica again and continues with its
// remaining data, as it would have without the move. That also applies if the move was cancelled
// while the source was down: the target is then still listed, and is marked as lost. mu must be held.
func (rp *Replicas) abortMoveFromLostNode(q *queueRef, node uint64) []meta.Change {
	rs := q.def.Replicas
	if m, moving := q.def.Move(); moving && m.From == node && m.Phase == meta.MoveCopying {
		rp.logAbortedMove(q.def, "the source node has lost data")
		rs = withoutMove(rs, m)
	}
	if !isAfterCancelledMove(rs) || rs[0].Node != node {
		return nil
	}
	return rp.set(q, slices.Clone(rs[:1]))
}

// isAfterCancelledMove reports whether rs has the form that withoutMove returns: the first replica
// is the only usable one, so it must not be marked as lost too.
func isAfterCancelledMove(rs []meta.Replica) bool {
	return len(rs) == 2 && !rs[0].Lost && !rs[0].Leaving && rs[1].Lost && rs[1].Leaving && !rs[1].Replace
}

// isMoveInProgress reports whether a move owns the replica list of q. If the target was forgotten
// after it took over, the move cannot end, and the ordinary replacement of replicas applies. mu must
// be held.
func (rp *Replicas) isMoveInProgress(q *meta.Queue) bool {
	m, moving := q.Move()
	target := rp.meta.Nodes[m.To]
	return moving && (m.Phase != meta.MoveSwitching || target != nil && !target.Forgotten)
}

// isSingleClassic reports whether q is a classic queue with a single copy. Such a queue has a Raft
// group once it was moved, but is still reported like an unreplicated queue.
func isSingleClassic(q *meta.Queue) bool {
	return q.SingleCopy() && queueTarget(q.Name, q.Arguments).kind == "classic_queues"
}

// singleCopyHealth corrects the health h of a Raft group whose queue should have a single copy. The
// target of a move does not make it degraded, and a classic queue has no replica counts unless they
// explain why it is down. mu must be held.
func (rp *Replicas) singleCopyHealth(q *meta.Queue, h QueueHealth) QueueHealth {
	if !q.SingleCopy() || rp.targetReplicas(q) > 1 {
		return h
	}
	if h.Availability == Degraded {
		h = QueueHealth{QuorumState: h.QuorumState, Availability: Available, Replicas: 1, Online: 1}
	}
	switch {
	case !isSingleClassic(q):
	case !rp.nodes.isOnline(q.Host()):
		return QueueHealth{QuorumState: QuorumState{Leader: rp.nodes.name(q.Host())}, Availability: Down}
	case h.Availability == Available:
		h.Replicas, h.Online = 0, 0
	}
	return h
}

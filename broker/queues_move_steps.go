package broker

import (
	"context"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// ActiveMoves describes the moves from and to this node.
type ActiveMoves struct {
	Count int
	// Handovers has the target nodes, by queue id, to which the caller must transfer the leadership
	// once they are in sync.
	Handovers map[uint64]uint64
}

// AdvanceMoves records the next step of each move from or to this node; see queues_move.go. unfit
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

// downHost returns the node of a queue for which isSingleClassic holds, if that node is down. mu
// must be held.
func (ns *Nodes) downHost(q *meta.Queue) (node uint64, down bool) {
	if !isSingleClassic(q) {
		return 0, false
	}
	return q.Host(), ns.isDown(q.Host())
}

// hostDownError returns the error of an unreplicated queue whose node is down, if downHost holds for
// the replicated queue with that id. Otherwise it returns nil.
func (ns *Nodes) hostDownError(id uint64) error {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	r := ns.replicas[id]
	if r == nil {
		return nil
	}
	def := r.ref.def
	node, down := ns.downHost(def)
	if _, led := ns.opt.Cluster.Leader(def); !down || led || !def.Durable {
		return nil
	}
	err := message.Errorf(message.NotFound, "home node '%s' of durable queue '%s' in vhost '%s' is down or inaccessible",
		ns.name(node), def.Name, def.VHost)
	err.Cause = queue.ErrNodeDown
	return err
}

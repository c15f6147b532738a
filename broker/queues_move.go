package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
)

// An operator moves the only copy of a queue to another node through its Raft group:
//
//  1. StartMove records the target in the source's replica. An unreplicated queue is marked for
//     conversion, and so gets that replica (replicas_convert.go).
//  2. The source adds a replica on the target, which catches up as a learner and becomes a voter.
//  3. The source transfers the leadership to the target.
//  4. The target marks the source as leaving. The removal (replicas_leave.go) ends the move.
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

// findQueue returns the current state of the queue that q is a copy of. mu must be held.
func (top *topology) findQueue(q *meta.Queue) (*queueRef, error) {
	if v := top.vhosts[q.VHost]; v != nil && v.queueOf(q) != nil {
		return v.queueOf(q), nil
	}
	return nil, queueNotOnNode()
}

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
	case !rp.features.Supports(feature.QueueMoves):
		err = MoveRefused(def, "a cluster node runs an older release, or has not connected since it joined; finish the rolling upgrade first")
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
	case p.Exact && (p.Replicas > 1 || p.Nodes != nil):
		return moveImpossible(def, "a mirroring policy places it; change ha-mode and ha-params in that policy instead")
	case !def.SingleCopy():
		return moveImpossible(def, "it has several replicas and fails over by itself; "+
			"to place them, use add_member and delete_member for a quorum queue, add_replica and delete_replica for a stream, "+
			"or an ha-mode policy for a classic queue")
	}
	return nil
}

func (ns *Nodes) isDown(node uint64) bool {
	return ns.opt.Cluster.IsHomeDown(&meta.Queue{Home: node})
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

// MovingTo returns the name of the node to which a queue is moving, or "".
func (ns *Nodes) MovingTo(q *meta.Queue) string {
	m, moving := q.Move()
	if !moving {
		return ""
	}
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	return ns.name(m.To)
}

// HostOf returns the name of the node of a queue with a single copy, even while the queue is not
// running. For any other queue it returns the leader, like LeaderOf.
func (ns *Nodes) HostOf(q *meta.Queue) string {
	if ns.opt.MetadataLog == nil || !q.SingleCopy() {
		return ns.LeaderOf(q)
	}
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	return ns.name(q.Host())
}

// CanForwardMove reports whether the node that runs a queue is reachable and knows how to move it.
func (rp *Replicas) CanForwardMove(q *meta.Queue) bool {
	return rp.opt.MetadataLog != nil && rp.features.Supports(feature.QueueMoves) && q.SingleCopy() && !q.Moving() &&
		!rp.nodes.isDown(q.Host()) && rp.nodes.LeaderOf(q) != ""
}

// MovingQueues returns the queues that are moving and that this node hosts or leads.
func (b *Broker) MovingQueues() (all []QueueView) {
	var refs []QueueRef
	b.mu.RLock()
	for _, v := range b.vhosts {
		for _, q := range v.queues {
			if q.def.Moving() && q.localQueue() != nil {
				refs = append(refs, QueueRef{b, q})
			}
		}
	}
	b.mu.RUnlock()
	all = make([]QueueView, len(refs))
	for i, ref := range refs {
		ref.View(&all[i])
	}
	return all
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

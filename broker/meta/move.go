package meta

import "slices"

// MovePhase is the progress of a move of a queue's only copy to another node. It is derived from
// Queue.Replicas, in which the replica on the source node has Moving set.
type MovePhase string

// The phases of a move, in order. The HTTP API shows these values.
const (
	// MovePreparing: the source is the only replica, or is about to become one.
	MovePreparing MovePhase = "preparing"
	// MoveCopying: the target has a replica too. No node removes the source in this phase.
	MoveCopying MovePhase = "copying"
	// MoveSwitching: the source is leaving, so the move can no longer be cancelled.
	MoveSwitching MovePhase = "switching"
)

// Move describes a move in progress. From and To are node IDs.
type Move struct {
	From, To uint64
	Phase    MovePhase
}

// Move returns the queue's move, or false if it is not moving.
func (q *Queue) Move() (Move, bool) {
	at := slices.IndexFunc(q.Replicas, func(r Replica) bool { return r.Moving })
	if at < 0 {
		return Move{}, false
	}
	source := q.Replicas[at]
	m := Move{From: source.Node, To: source.MoveTo, Phase: MoveCopying}
	switch {
	case source.Leaving:
		m.Phase = MoveSwitching
	case len(q.Replicas) == 1:
		m.Phase = MovePreparing
	}
	return m, true
}

// Moving reports whether the queue is moving to another node.
func (q *Queue) Moving() bool {
	_, moving := q.Move()
	return moving
}

// SingleCopy reports whether the queue is meant to exist on one node only. Such a queue has a
// second replica while it moves.
func (q *Queue) SingleCopy() bool {
	staying := 0
	for _, r := range q.Replicas {
		if !r.Leaving || r.Replace {
			staying++
		}
	}
	return staying <= 1 || q.Moving()
}

// Host returns the node that a queue with SingleCopy depends on. That is the source of a move until
// the phase MoveSwitching.
func (q *Queue) Host() uint64 {
	for _, r := range q.Replicas { // the source of a move is listed first
		if !r.Leaving || r.Replace {
			return r.Node
		}
	}
	return q.Home
}

// FirstReplica returns the replica list with which the conversion of q ends. It keeps a pending
// move, and SetByOperator.
func (q *Queue) FirstReplica() []Replica {
	m, moving := q.Move()
	pinned := len(q.Replicas) > 0 && q.Replicas[0].SetByOperator
	return []Replica{{Node: q.Home, ID: q.ID, SetByOperator: pinned, Moving: moving, MoveTo: m.To}}
}

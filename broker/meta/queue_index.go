package meta

import "maps"

// queueIndex summarizes State.Queues, so that neither a declare nor a periodic task has to visit all
// queues. The counts are by node ID.
type queueIndex struct {
	homes, copies, removable, transient map[uint64]int
	inTransition                        map[*Queue]struct{}
}

func newQueueIndex() queueIndex {
	return queueIndex{homes: map[uint64]int{}, copies: map[uint64]int{}, removable: map[uint64]int{},
		transient: map[uint64]int{}, inTransition: map[*Queue]struct{}{}}
}

// count adds q to the index if delta is 1, and removes it if delta is -1. q may be nil.
func (x *queueIndex) count(q *Queue, delta int) {
	if q == nil {
		return
	}
	x.homes[q.Home] += delta
	if q.Unreplicated() {
		x.copies[q.Home] += delta
	}
	if !q.isPersistent() {
		x.transient[q.Home] += delta
	}
	if len(q.Replicas) == 0 {
		return
	}
	kind, _ := q.Arguments.Get("x-queue-type")
	for _, r := range q.Replicas {
		if r.Leaving {
			continue
		}
		x.copies[r.Node] += delta
		if len(q.Replicas) > 1 && (kind == "stream" || kind == "quorum") {
			x.removable[r.Node] += delta
		}
	}
	if delta < 0 {
		delete(x.inTransition, q)
	} else if _, moving := q.Move(); moving || q.ConversionPending() {
		x.inTransition[q] = struct{}{}
	}
}

// QueuesByHome returns a new map with the number of queues for each value of Queue.Home.
func (s *State) QueuesByHome() map[uint64]int { return maps.Clone(s.index.homes) }

// CopiesByNode returns a new map with the number of unreplicated queues and replicas on each node.
// It does not count replicas that are leaving.
func (s *State) CopiesByNode() map[uint64]int { return maps.Clone(s.index.copies) }

// HasRemovableReplicas reports whether shrink would remove a replica from a node. It removes neither
// mirrors nor the last replica of a queue.
func (s *State) HasRemovableReplicas(node uint64) bool { return s.index.removable[node] > 0 }

// HasTransientQueues reports whether a node is the home of a transient or exclusive queue.
func (s *State) HasTransientQueues(node uint64) bool { return s.index.transient[node] > 0 }

// QueuesInTransition returns the set of queues that are moving or marked for conversion. The caller
// must not modify it.
func (s *State) QueuesInTransition() map[*Queue]struct{} { return s.index.inTransition }

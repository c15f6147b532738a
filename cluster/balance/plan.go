// Package balance decides how a cluster spreads the leaders of its replicated queues. [Next] chooses
// the next step, and [Gate] decides when the cluster has been stable for long enough to take it.
// [Wanted] chooses the nodes of a queue's replicas, and [NextVoterChange] those of the metadata Raft group's voters.
// Both use [Spread] for the zones.
// The package does no I/O and reads no clock; package cluster carries the steps out.
package balance

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// Node is a member of the cluster.
type Node struct {
	ID uint64
	// Closed is set if the node must get no further replicas. A closed node without replicas has no
	// share of the leaders.
	Closed bool
}

// Queue is a replicated queue that has a leader.
type Queue struct {
	ID       uint64
	Leader   uint64
	Replicas []uint64 // the nodes of its replicas, including Leader
	// Pinned is set if the replicas must stay on their nodes. The leadership may still move.
	Pinned bool
	// Frozen is set if the queue must not change at all. It still counts for its leader's node.
	Frozen bool
	// Hidden is set if the queue takes part only in repairs. Its leader neither counts nor moves.
	Hidden bool
	Zones  meta.Zones // nil without a placement tag
}

func (q *Queue) mayMoveFollower() bool {
	return !q.Pinned && len(q.Replicas) > 1 && slices.Contains(q.Replicas, q.Leader)
}

// Step is one change to one queue.
type Step struct {
	Queue uint64
	// From is the node that gives up the leadership or, if MoveReplica is set, a follower.
	From uint64
	To   uint64
	// MoveReplica is set if the step replaces the follower on From with one on To. That prepares a
	// later transfer of the leadership, unless Repair is set.
	MoveReplica bool
	// Repair is set if the move spreads the replicas more evenly across zones.
	Repair bool
}

// Limit returns how many of the queues one of the nodes may lead: 120% of an equal share, rounded
// up. The margin keeps leaders in place when queues come and go.
func Limit(queues, nodes int) int {
	if nodes == 0 {
		return queues
	}
	return (6*queues + 5*nodes - 1) / (5 * nodes)
}

// Next returns the next step toward a cluster in which no node leads more than the Limit. It returns
// false if the cluster is in that state, or if no permitted step brings it closer.
//
// Next moves a replica only if transfers alone cannot relieve any node. No step takes a node over
// the limit. Each one either relieves an overloaded node or shortens the shortest chain of steps
// that does, so repeated calls end and cannot oscillate.
//
// The steps of Repairs come first. No other step makes the zones of a queue less even, so the two
// kinds cannot undo each other.
func Next(nodes []Node, queues []Queue) (Step, bool) {
	p := newPlanner(nodes, queues)
	for step := range p.repairs {
		return step, true
	}
	var reached []uint64 // the overloaded nodes, and then the full nodes that could relieve them
	for _, n := range slices.Backward(p.nodes) {
		if p.leaders[n.ID] > p.limit {
			reached = append(reached, n.ID)
		}
	}
	// The search is breadth-first. If the followers of an overloaded node are all on full nodes, one
	// of these first makes room by passing a leader on.
	for i := 0; i < len(reached); i++ {
		for _, to := range p.nodes {
			q := p.ledBy(reached[i], func(q *Queue) bool { return slices.Contains(q.Replicas, to.ID) })
			switch {
			case q == nil:
			case p.leaders[to.ID] < p.limit:
				return Step{Queue: q.ID, From: q.Leader, To: to.ID}, true
			case !slices.Contains(reached, to.ID):
				reached = append(reached, to.ID)
			}
		}
	}
	for _, from := range reached {
		if step, ok := p.moveReplica(from); ok {
			return step, true
		}
	}
	return Step{}, false
}

// planner holds the counts for one call of Next.
type planner struct {
	nodes   []Node // by number of leaders, fewest first
	queues  []Queue
	leaders map[uint64]int // by node
	limit   int
	copies  map[uint64]int // see replicas
}

func newPlanner(nodes []Node, queues []Queue) *planner {
	p := &planner{queues: queues, leaders: map[uint64]int{}}
	counted := 0
	for _, q := range queues {
		if !q.Hidden {
			p.leaders[q.Leader]++
			counted++
		}
	}
	p.nodes = slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return n.Closed && p.replicas()[n.ID] == 0 })
	slices.SortFunc(p.nodes, func(x, y Node) int {
		return cmp.Or(cmp.Compare(p.leaders[x.ID], p.leaders[y.ID]), cmp.Compare(x.ID, y.ID))
	})
	p.limit = Limit(counted, len(p.nodes))
	return p
}

// replicas returns the number of replicas on each node. Most steps do not need it.
func (p *planner) replicas() map[uint64]int {
	if p.copies == nil {
		p.copies = map[uint64]int{}
		for _, q := range p.queues {
			for _, node := range q.Replicas {
				p.copies[node]++
			}
		}
	}
	return p.copies
}

func (p *planner) byReplicas(x, y uint64) int { return cmp.Compare(p.replicas()[x], p.replicas()[y]) }

// followers returns the nodes of a queue's followers. The one to give up first comes last: that with the most replicas,
// and among these the oldest.
func (p *planner) followers(q *Queue) []uint64 {
	nodes := without(q.Replicas, q.Leader)
	slices.Reverse(nodes)
	slices.SortStableFunc(nodes, p.byReplicas)
	return nodes
}

// ledBy returns the first queue that a node leads, that may change, and that matches. It returns nil
// if there is none.
func (p *planner) ledBy(node uint64, matches func(*Queue) bool) *Queue {
	for i := range p.queues {
		if q := &p.queues[i]; q.Leader == node && !q.Frozen && !q.Hidden && matches(q) {
			return q
		}
	}
	return nil
}

// moveReplica returns a step that gives a queue of the node leader a follower on a node with room
// for another leader. Spread chooses the follower that leaves. The caller has established that no
// node with room has a replica of such a queue.
func (p *planner) moveReplica(leader uint64) (Step, bool) {
	for _, to := range p.nodes {
		if to.Closed || p.leaders[to.ID] >= p.limit {
			continue
		}
		leaves := func(q *Queue) uint64 { return surplus(q.Zones, append([]uint64{leader, to.ID}, p.followers(q)...)) }
		if q := p.ledBy(leader, func(q *Queue) bool { return q.mayMoveFollower() && leaves(q) != to.ID }); q != nil {
			return Step{Queue: q.ID, From: leaves(q), To: to.ID, MoveReplica: true}, true
		}
	}
	return Step{}, false
}

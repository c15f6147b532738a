package balance

import (
	"cmp"
	"iter"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// Spread is the rule for every automatic choice of replicas and voters. It returns a copy of members that has grown or
// shrunk to size, as far as the candidates suffice. It appends a candidate of the zone that has the fewest members, and
// removes a member of the zone that has the most.
//
// Both lists have the preferred nodes first, which breaks ties and decides alone without zones. The first member
// therefore stays unless size is 0, and callers put the leader there.
func Spread(z meta.Zones, members, candidates []uint64, size int) []uint64 {
	members = slices.Clone(members)
	byZone := func(x, y uint64) int { return cmp.Compare(z.Count(members, z[x]), z.Count(members, z[y])) }
	for len(members) < size {
		if candidates = without(candidates, members...); len(candidates) == 0 {
			break
		}
		members = append(members, slices.MinFunc(candidates, byZone))
	}
	for len(members) > size {
		backward := slices.Clone(members)
		slices.Reverse(backward)
		members = without(members, slices.MaxFunc(backward, byZone))
	}
	return members
}

// without returns a copy of nodes that lacks the excluded ones.
func without(nodes []uint64, excluded ...uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(nodes), func(node uint64) bool { return slices.Contains(excluded, node) })
}

// surplus returns the member that Spread removes first.
func surplus(z meta.Zones, members []uint64) uint64 {
	return without(members, Spread(z, members, nil, len(members)-1)...)[0]
}

// improve returns a member and the candidate that should replace it, or false if no replacement makes the zones more
// even. The candidate is the least preferred member, so it stays only if another zone has more members than its own.
func improve(z meta.Zones, members, candidates []uint64) (from, to uint64, ok bool) {
	grown := Spread(z, members, candidates, len(members)+1)
	if len(grown) == len(members) {
		return 0, 0, false
	}
	from, to = surplus(z, grown), grown[len(members)]
	return from, to, from != to
}

// Repairs yields the steps that spread the replicas of all queues evenly across their zones. Each step assumes that the
// earlier ones were carried out. No step moves a leader.
func Repairs(nodes []Node, queues []Queue) iter.Seq[Step] { return newPlanner(nodes, queues).repairs }

// repairs implements Repairs. It changes the planner's counts only if yield asks for more.
func (p *planner) repairs(yield func(Step) bool) {
	var open []uint64
	for _, n := range p.nodes {
		if !n.Closed {
			open = append(open, n.ID)
		}
	}
	for _, q := range p.queues {
		for q.Zones != nil && !q.Frozen && q.mayMoveFollower() && q.sharesZone() {
			slices.SortStableFunc(open, p.byReplicas)
			from, to, ok := improve(q.Zones, append([]uint64{q.Leader}, p.followers(&q)...), open)
			if !ok {
				break
			}
			if !yield(Step{Queue: q.ID, From: from, To: to, MoveReplica: true, Repair: true}) {
				return
			}
			q.Replicas = append(without(q.Replicas, from), to)
			p.replicas()[from]--
			p.replicas()[to]++
		}
	}
}

// IsRepairedBy reports whether the replica on the node from may move to another node, and the zones are then more even.
func (q *Queue) IsRepairedBy(from uint64, to Node) bool {
	z := q.Zones
	return !to.Closed && !slices.Contains(q.Replicas, to.ID) &&
		z.Count(q.Replicas, z[to.ID])+1 < z.Count(q.Replicas, z[from])
}

// sharesZone reports whether two replicas are in one zone.
func (q *Queue) sharesZone() bool {
	return slices.ContainsFunc(q.Replicas,
		func(node uint64) bool { return q.Zones.Count(q.Replicas, q.Zones[node]) > 1 })
}

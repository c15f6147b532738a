package balance

import (
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// maxVoters limits the voters of the metadata Raft group.
const maxVoters = 5

// Group is the metadata Raft group as its leader sees it.
type Group struct {
	Leader           uint64
	Voters, Learners []uint64
	Ready            []uint64 // the learners that may be promoted now
	Healthy          bool     // all voters are reachable and in sync
	Zones            meta.Zones
}

// NextVoterChange returns a learner to promote or a voter to demote, or false if the voters should stay. A swap
// promotes first, and the next call demotes the surplus voter, so a new leader completes it without any stored state.
// The leader is never demoted, and without zones no voter is.
func NextVoterChange(g Group) (id uint64, ok bool) {
	size := g.size()
	if len(g.Voters) < size {
		goal, three := Spread(g.Zones, g.Voters, g.Ready, size), Spread(g.Zones, g.Voters, nil, 3)
		if len(goal) > len(g.Voters) && !g.isWeaker(goal, three) {
			return goal[len(g.Voters)], true
		}
		// Wait for the learners of other zones, with three voters if a fourth makes the group depend on one zone.
		if size = 3; !g.isWeaker(g.Voters, three) {
			return 0, false
		}
	}
	if g.Zones == nil || !g.Healthy || !slices.Contains(g.Voters, g.Leader) {
		return 0, false
	}
	voters := append([]uint64{g.Leader}, without(g.Voters, g.Leader)...)
	if len(voters) > size {
		return surplus(g.Zones, voters), true
	}
	_, id, ok = improve(g.Zones, voters, g.Ready)
	return id, ok
}

// size returns how many voters the group should have: 1, 2, 3 or 5. A fourth voter would enlarge the quorum without
// letting the group survive a second failure. Three are better than five if only they survive the loss of any zone.
func (g *Group) size() int {
	if members := len(g.Voters) + len(g.Learners); members < maxVoters {
		return min(members, 3)
	}
	if g.Zones != nil {
		if five := Spread(g.Zones, nil, slices.Concat(g.Voters, g.Learners), maxVoters); g.isWeaker(five, five[:3]) {
			return 3
		}
	}
	return maxVoters
}

// isWeaker reports whether the voters x depend on one zone, while the voters y do not.
func (g *Group) isWeaker(x, y []uint64) bool {
	_, xDepends := g.Zones.Critical(x)
	_, yDepends := g.Zones.Critical(y)
	return xDepends && !yDepends
}

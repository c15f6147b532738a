package balance

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit"
)

// zonesOf gives node i the zone letters[i].
func zonesOf(letters string) meta.Zones {
	z := meta.Zones{}
	for i, letter := range letters {
		z[uint64(i)] = string(letter)
	}
	return z
}

func randomZones(r *rand.Rand, nodes int) meta.Zones {
	z, count := meta.Zones{}, 2+r.IntN(3)
	for id := range uint64(nodes) {
		z[id] = []string{"a", "b", "", "c"}[r.IntN(count)]
	}
	return z
}

func TestSpread(t *testing.T) {
	type ids = []uint64
	for name, c := range map[string]struct {
		zones               string
		members, candidates ids
		size                int
		want                ids
	}{
		"grow without zones":   {"", ids{2}, ids{3, 2, 1, 0}, 3, ids{2, 3, 1}},
		"shrink without zones": {"", ids{2, 0, 1}, nil, 2, ids{2, 0}},
		"one in each zone":     {"aabbcc", ids{0}, ids{1, 3, 2, 4, 5}, 3, ids{0, 3, 4}},
		"a zone is down":       {"aabbcc", ids{0}, ids{1, 2, 3}, 3, ids{0, 2, 1}},
		"untagged nodes":       {"aa", ids{2}, ids{3, 0, 1}, 2, ids{2, 0}},
		"too few candidates":   {"abc", ids{0}, ids{1}, 1 << 30, ids{0, 1}},
		"the fullest shrinks":  {"aaabc", ids{1, 0, 2, 3, 4}, nil, 3, ids{1, 3, 4}},
	} {
		if got := Spread(zonesOf(c.zones), c.members, c.candidates, c.size); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// crowding is the sum of the squares of the replicas per zone, which is lowest for an even spread.
func crowding(z meta.Zones, nodes []uint64) (sum int) {
	for _, node := range nodes {
		sum += z.Count(nodes, z[node])
	}
	return sum
}

// No step makes a spread worse, and the steps end when no permitted move would improve one.
func TestRepairAndLeaderBalancingEndTogether(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 3000, 300) {
		r, restricted := rand.New(rand.NewPCG(seed, 1)), seed%2 == 1
		nodes, queues := randomCluster(r, restricted)
		tags := []meta.Zones{randomZones(r, len(nodes)), randomZones(r, len(nodes)), nil}[:1+r.IntN(3)]
		for i := range queues {
			queues[i].Zones, queues[i].Hidden = tags[r.IntN(len(tags))], r.IntN(8) == 0
		}
		planned, budget := slices.Collect(Repairs(nodes, queues)), 10*len(queues)
		for s, ok := Next(nodes, queues); ok; s, ok = Next(nodes, queues) {
			q := &queues[s.Queue]
			before := crowding(q.Zones, q.Replicas)
			err := apply(nodes, queues, s)
			if after := crowding(q.Zones, q.Replicas); err != nil || after > before || s.Repair && after == before ||
				q.Hidden && !s.Repair {
				t.Fatalf("seed %d: %+v took the crowding of %+v from %d to %d: %v", seed, s, *q, before, after, err)
			}
			if len(planned) > 0 {
				if !s.Repair || s.Queue != planned[0].Queue {
					t.Fatalf("seed %d: got %+v, but the plan had %+v", seed, s, planned[0])
				}
				planned = planned[1:]
			}
			if budget--; budget < 0 {
				t.Fatalf("seed %d: the steps do not end", seed)
			}
		}
		if left := excess(nodes, queues); !restricted && left > 0 {
			t.Fatalf("seed %d: %d leaders are still over the limit", seed, left)
		}
		for _, q := range queues {
			for _, to := range nodes {
				for _, from := range q.Replicas {
					if !q.Pinned && !q.Frozen && !to.Closed && !slices.Contains(q.Replicas, to.ID) &&
						crowding(q.Zones, append(without(q.Replicas, from), to.ID)) < crowding(q.Zones, q.Replicas) {
						t.Fatalf("seed %d: a move from %d to %d would improve %+v", seed, from, to.ID, q)
					}
				}
			}
		}
	}
}

// From any voters, the changes end with a majority that survives the loss of any of three or more zones.
func TestVotersSurviveAZone(t *testing.T) {
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 2))
		count := 3 + r.IntN(7)
		g, distinct := Group{Healthy: true, Zones: randomZones(r, count)}, map[string]bool{}
		var all []uint64
		for id := range uint64(count) {
			all, distinct[g.Zones[id]] = append(all, id), true
		}
		g.Voters = slices.Clone(all[:1+r.IntN(min(count, maxVoters))])
		for steps := 0; ; steps++ {
			g.Leader, g.Learners = g.Voters[r.IntN(len(g.Voters))], without(all, g.Voters...)
			g.Ready = g.Learners
			id, ok := NextVoterChange(g)
			if !ok {
				break
			}
			if !slices.Contains(g.Voters, id) {
				g.Voters = append(g.Voters, id)
			} else if g.Voters = without(g.Voters, id); id == g.Leader || len(g.Voters) < 3 || steps > 20 {
				t.Fatalf("seed %d: step %d demotes %d of %+v", seed, steps, id, g)
			}
		}
		if _, critical := g.Zones.Critical(g.Voters); critical && len(distinct) > 2 || len(g.Voters)%2 == 0 {
			t.Fatalf("seed %d: the changes end with %+v", seed, g)
		}
	}
}

func TestFourthVoterLeavesWithoutAFifth(t *testing.T) {
	g := Group{Healthy: true, Zones: zonesOf("abcaba"), Voters: []uint64{0, 1, 2, 3}, Learners: []uint64{4, 5},
		Ready: []uint64{5}}
	if id, ok := NextVoterChange(g); !ok || id != 3 {
		t.Fatalf("got %d, %t; want the demotion of node 3", id, ok)
	}
	g.Voters, g.Learners, g.Ready = g.Voters[:3], []uint64{3, 4}, []uint64{3}
	if id, ok := NextVoterChange(g); ok {
		t.Errorf("node %d changes its role again", id)
	}
}

func TestVotersStay(t *testing.T) {
	three, four := []uint64{0, 1, 2}, []uint64{0, 1, 2, 3}
	for name, g := range map[string]Group{
		"no swap while a voter is down":     {Zones: zonesOf("aabc"), Voters: three, Learners: four[3:], Ready: four[3:]},
		"no demotion while a voter is down": {Zones: zonesOf("aabc"), Voters: four},
		"no demotion without zones":         {Healthy: true, Voters: four},
		"only the learners of one zone are ready": {Healthy: true, Zones: zonesOf("abcaab"), Voters: three,
			Learners: []uint64{3, 4, 5}, Ready: []uint64{3, 4}},
	} {
		if id, ok := NextVoterChange(g); ok {
			t.Errorf("%s: node %d changes its role", name, id)
		}
	}
}

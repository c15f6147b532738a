package balance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestLimit(t *testing.T) {
	for _, c := range [][3]int{{0, 3, 0}, {1, 3, 1}, {3, 3, 2}, {5, 3, 2}, {30, 3, 12}, {31, 3, 13}, {30, 4, 9}} {
		if got := Limit(c[0], c[1]); got != c[2] {
			t.Errorf("Limit(%d, %d) = %d, want %d", c[0], c[1], got, c[2])
		}
	}
}

// randomCluster returns a cluster whose queues crowd on its first nodes. If restricted is set, some
// nodes are closed and some queues may not change.
func randomCluster(r *rand.Rand, restricted bool) (nodes []Node, queues []Queue) {
	sometimes := func() bool { return restricted && r.IntN(4) == 0 }
	for id := range uint64(2 + r.IntN(6)) {
		nodes = append(nodes, Node{ID: id, Closed: sometimes()})
	}
	used := 2 + r.IntN(len(nodes)-1)
	for id := range uint64(r.IntN(60)) {
		q := Queue{ID: id, Pinned: sometimes(), Frozen: sometimes()}
		size := 2 + r.IntN(min(used-1, 3))
		if sometimes() {
			size = 1
		}
		for _, node := range r.Perm(used)[:size] {
			q.Replicas = append(q.Replicas, uint64(node))
		}
		q.Leader = min(q.Replicas[0], q.Replicas[r.IntN(size)], q.Replicas[r.IntN(size)])
		queues = append(queues, q)
	}
	return nodes, queues
}

// apply carries out a step, and returns an error if the step is not permitted.
func apply(nodes []Node, queues []Queue, s Step) error {
	p, q := newPlanner(nodes, queues), &queues[s.Queue]
	from := slices.Index(q.Replicas, s.From)
	switch {
	case q.Frozen || from < 0 || !s.Repair && p.leaders[s.To] >= p.limit:
		return fmt.Errorf("step %+v changes a frozen queue, or has a wrong source or a full target: %+v", s, *q)
	case !s.MoveReplica && s.From == q.Leader && slices.Contains(q.Replicas, s.To):
		q.Leader = s.To
	case s.MoveReplica && s.From != q.Leader && !slices.Contains(q.Replicas, s.To) && !q.Pinned && !nodes[s.To].Closed:
		q.Replicas[from] = s.To
	default:
		return fmt.Errorf("step %+v is not permitted for %+v", s, *q)
	}
	return nil
}

// excess returns by how many leaders the nodes exceed the limit in total.
func excess(nodes []Node, queues []Queue) (sum int) {
	p := newPlanner(nodes, queues)
	for _, count := range p.leaders {
		sum += max(count-p.limit, 0)
	}
	return sum
}

// settle applies steps until there are none, and returns them. It fails the test if a step is not
// permitted, or if the steps do not end.
func settle(t *testing.T, nodes []Node, queues []Queue) (steps []Step) {
	t.Helper()
	budget := (excess(nodes, queues) + len(nodes)) * (len(nodes) + 1)
	for s, ok := Next(nodes, queues); ok; s, ok = Next(nodes, queues) {
		if err := apply(nodes, queues, s); err != nil {
			t.Fatal(err)
		}
		if steps = append(steps, s); len(steps) > budget {
			t.Fatalf("the steps do not end: %+v", steps)
		}
	}
	return steps
}

// For any cluster, the steps are permitted and end. A balanced cluster gets no step, and a cluster
// without restrictions becomes balanced.
func TestNextProperties(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 2000, 500) {
		restricted := seed%2 == 1
		nodes, queues := randomCluster(rand.New(rand.NewPCG(seed, 0)), restricted)
		before := excess(nodes, queues)
		steps := settle(t, nodes, queues)
		if after := excess(nodes, queues); before == 0 && len(steps) > 0 || after > before || !restricted && after > 0 {
			t.Fatalf("seed %d: %d steps changed the excess from %d to %d", seed, len(steps), before, after)
		}
	}
}

func TestNextTakesFewSteps(t *testing.T) {
	on := func(count int, replicas ...uint64) []Queue { // the first replica leads
		return slices.Repeat([]Queue{{Leader: replicas[0], Replicas: replicas}}, count)
	}
	three := []Node{{ID: 0}, {ID: 1}, {ID: 2}}
	even := slices.Concat(on(10, 0, 1, 2), on(10, 1, 0, 2), on(10, 2, 0, 1))
	for name, c := range map[string]struct {
		nodes            []Node
		queues           []Queue
		transfers, moves int
	}{
		"rolling restart":       {three, slices.Concat(on(15, 0, 1, 2), on(15, 1, 0, 2)), 6, 0},
		"new node":              {append(three, Node{ID: 3}), even, 3, 3},
		"shrunk node":           {append(three, Node{ID: 3, Closed: true}), even, 0, 0},
		"a chain avoids a copy": {three, slices.Concat(on(5, 0, 1), on(4, 1, 2)), 2, 0},
	} {
		queues := slices.Clone(c.queues)
		for i := range queues {
			queues[i].ID, queues[i].Replicas = uint64(i), slices.Clone(queues[i].Replicas)
		}
		steps := settle(t, c.nodes, queues)
		transfers := len(slices.DeleteFunc(slices.Clone(steps), func(s Step) bool { return s.MoveReplica }))
		if transfers != c.transfers || len(steps)-transfers != c.moves {
			t.Errorf("%s: got the steps %+v, want %d transfers and %d moves", name, steps, c.transfers, c.moves)
		}
	}
}

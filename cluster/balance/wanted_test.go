package balance

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Node 4 is down, and an operator has emptied node 3.
func TestWanted(t *testing.T) {
	type ids = []uint64
	type placement = broker.Placement
	v := View{Up: ids{0, 1, 2, 3}, Load: map[uint64]int{1: 5, 2: 4, 3: broker.EmptiedLoad},
		Names: map[uint64]string{0: "n@a", 1: "n@b", 2: "n@c", 3: "n@d", 4: "n@e"}}
	zones := meta.Zones{0: "x", 1: "y", 2: "x", 3: "z", 4: "z"}
	for name, c := range map[string]struct {
		p    placement
		now  Replicas
		want ids
	}{
		"the lowest load":            {placement{Replicas: 2}, Replicas{Staying: ids{0}}, ids{0, 2}},
		"a new zone before the load": {placement{Replicas: 2, Zones: zones}, Replicas{Staying: ids{0}}, ids{0, 1}},
		"an emptied node after a shared zone": {placement{Replicas: 4, Zones: zones}, Replicas{Staying: ids{0}},
			ids{0, 1, 2, 3}},
		"a leaving replica last": {placement{Replicas: 9}, Replicas{Staying: ids{0}, Leaving: ids{2}}, ids{0, 1, 3, 2}},
		"a surplus stays":        {placement{Replicas: 1}, Replicas{Staying: ids{4, 0}}, ids{4, 0}},
		"exact keeps the leader, then running nodes": {placement{Replicas: 2, Exact: true},
			Replicas{Staying: ids{4, 0, 1}, Leader: 1}, ids{1, 0}},
		"exact does not replace a node that is down": {placement{Replicas: 2, Exact: true},
			Replicas{Staying: ids{4, 0}}, ids{0, 4}},
		"named nodes": {placement{Replicas: 2, Exact: true, Nodes: []string{"rabbit@b", "n@c"}},
			Replicas{Staying: ids{0}}, ids{2, 1}},
		"no named node runs": {placement{Replicas: 1, Exact: true, Nodes: []string{"n@e"}},
			Replicas{Staying: ids{0}, Leaving: ids{1}}, ids{0, 1}},
	} {
		if got := Wanted(v, c.p, c.now); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

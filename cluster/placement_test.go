package cluster

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// The locator chooses among the allowed nodes that are up, and replicas go to the nodes that host
// the fewest queues.
func TestPlace(t *testing.T) {
	n := &Node{opt: Options{Name: "leveret@a"},
		peerTable: peerTable{peersByName: map[string]*peer{}, peersByID: map[uint64]*peer{},
			forgottenIDs: map[uint64]bool{4: true}}}
	for nodeID, name := range []string{1: "leveret@b", 2: "n@c", 3: "leveret@down", 4: "leveret@gone"} {
		if nodeID > 0 {
			p := &peer{id: uint64(nodeID), name: name, up: nodeID != 3}
			n.peersByName[name], n.peersByID[p.id] = p, p
		}
	}
	queues := func() map[uint64]int { return map[uint64]int{0: 5, 1: 3, 2: 4} }
	for _, c := range []struct {
		name string
		broker.Placement
		exclusive bool
		want      []uint64 // the home node, then the other replicas
	}{
		{"client-local", broker.Placement{Replicas: 2}, false, []uint64{0, 1}},
		{"balanced", broker.Placement{Locator: "balanced", Replicas: 2}, false, []uint64{1, 2}},
		{"min-masters", broker.Placement{Locator: "min-masters"}, false, []uint64{1}},
		{"exclusive", broker.Placement{Locator: "min-masters"}, true, []uint64{0}},
		{"all", broker.Placement{Replicas: 1 << 30}, false, []uint64{0, 1, 2}},
		{"one", broker.Placement{Replicas: 1}, false, []uint64{0}},
		{"only other nodes named", broker.Placement{Replicas: 3, Nodes: []string{"rabbit@b", "rabbit@c", "leveret@down"}}, false, []uint64{1, 2}},
		{"this node named", broker.Placement{Replicas: 2, Nodes: []string{"rabbit@a", "n@c"}}, false, []uint64{0, 2}},
		{"unknown names", broker.Placement{Replicas: 1, Nodes: []string{"x@y"}}, false, []uint64{0}},
	} {
		q := meta.Queue{Exclusive: c.exclusive}
		c.ReplicaLoad = queues
		n.Place(&q, c.Placement, queues)
		got := []uint64{q.Home}
		for _, r := range q.Replicas {
			if r.Node != q.Home {
				got = append(got, r.Node)
			}
		}
		if slices.Sort(got[1:]); !slices.Equal(got, c.want) || (len(q.Replicas) > 0) != (c.Replicas > 0) {
			t.Errorf("%s: placed on %v with %d replicas; want %v", c.name, got, len(q.Replicas), c.want)
		}
	}
	n.maintenance, n.peersByID[1].alarms = true, maintenanceBit
	for name, want := range map[string]uint64{"client-local": 2, "balanced": 2, "exclusive": 0} {
		q := meta.Queue{Exclusive: name == "exclusive"}
		if n.Place(&q, broker.Placement{Locator: name}, queues); q.Home != want {
			t.Errorf("%s with two nodes in maintenance mode: placed on %d, want %d", name, q.Home, want)
		}
	}
	n.maintenance, n.peersByID[1].alarms = false, 0
	seen := map[uint64]bool{}
	for range 200 {
		q := meta.Queue{}
		n.Place(&q, broker.Placement{Locator: "random"}, queues)
		seen[q.Home] = true
	}
	if len(seen) != 3 || seen[3] || seen[4] {
		t.Errorf("the random locator chose the nodes %v, want 0, 1 and 2", seen)
	}
}

package cluster

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/cluster/quorum"
)

// Replicas follow policies and leave forgotten nodes. Node 3 is down and node 4 is forgotten.
func TestDesiredNodes(t *testing.T) {
	n := &Node{opt: Options{Name: "n@0"},
		peerTable: peerTable{peersByName: map[string]*peer{}, peersByID: map[uint64]*peer{},
			forgottenIDs: map[uint64]bool{4: true}}}
	for i, name := range []string{"n@1", "n@2", "n@3", "n@4"} {
		p := &peer{id: uint64(i + 1), name: name, up: i < 2}
		n.peersByName[name], n.peersByID[p.id] = p, p
	}
	v := n.placementView()
	v.Load = map[uint64]int{0: 9, 2: 3}
	on := func(nodes ...uint64) (rs []quorum.Replica) {
		for _, node := range nodes {
			rs = append(rs, quorum.Replica{Node: node})
		}
		return rs
	}
	for name, c := range map[string]struct {
		queue quorum.Queue
		want  []uint64
	}{
		"grow":                       {quorum.Queue{Replicas: on(1), TargetReplicas: 3}, []uint64{0, 1, 2}},
		"grow on the emptiest node":  {quorum.Queue{Replicas: on(1), TargetReplicas: 2}, []uint64{1, 2}},
		"a quorum queue keeps extra": {quorum.Queue{Replicas: on(0, 1, 2), TargetReplicas: 1}, nil},
		"exactly keeps the leader":   {quorum.Queue{Replicas: on(0, 1, 2), TargetReplicas: 1, Exact: true}, []uint64{1}},
		"exactly drops a down node":  {quorum.Queue{Replicas: on(3, 0, 1, 2), TargetReplicas: 3, Exact: true}, []uint64{0, 1, 2}},
		"other named nodes":          {quorum.Queue{Replicas: on(1), TargetReplicas: 1, Exact: true, AllowedNodes: []string{"n@2"}}, []uint64{2}},
		"named nodes are down":       {quorum.Queue{Replicas: on(1), TargetReplicas: 1, Exact: true, AllowedNodes: []string{"n@3"}}, nil},
		"forgotten":                  {quorum.Queue{Replicas: on(0, 1, 4), TargetReplicas: 3}, []uint64{0, 1, 2}},
		"leaving":                    {quorum.Queue{Replicas: append(on(1), quorum.Replica{Leaving: true}), TargetReplicas: 1}, nil},
		"its successor is forgotten": {quorum.Queue{Replicas: append(on(4), quorum.Replica{Node: 1, Leaving: true}), TargetReplicas: 1, Exact: true, AllowedNodes: []string{"n@4"}}, []uint64{1}},
	} {
		if got := slices.Sorted(slices.Values(n.desiredNodes(v, &c.queue, 1, nil))); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

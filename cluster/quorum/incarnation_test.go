package quorum

import (
	"maps"
	"testing"
)

// TestOutdatedIncarnationIsRaised checks that a queue that has seen a higher incarnation of a node
// accepts no batch from that node until its incarnation is raised. The leader's own clients get the
// new incarnation without a new session.
func TestOutdatedIncarnationIsRaised(t *testing.T) {
	const self, peer = 1, 2
	own, reported := uint64(5), map[uint64]uint64{}
	n := &Node{opts: Options{NodeID: self, Incarnation: own, CurrentIncarnation: func() uint64 { return own },
		OnStaleIncarnation: func(node, known uint64) { reported[node] = known }}}
	n.tasks.init()
	o := &leadership{r: &replica{n: n}, sessions: map[uint64]*peerClients{},
		accepted: watermarks{lastBatches: []batchID{{self, 9, 100, ""}, {peer, 8, 100, ""}}}}
	for _, node := range []uint64{self, peer} {
		o.sessionFor(node, 5, true)
		if s := o.sessions[node]; s.IsNewBatch(1) || !s.HasNewerIncarnation() {
			t.Errorf("node %d: a batch of a stale incarnation was accepted or treated as a duplicate", node)
		}
	}
	for _, task := range n.tasks.pending {
		task()
	}
	if want := map[uint64]uint64{self: 9, peer: 8}; !maps.Equal(reported, want) {
		t.Errorf("OnStaleIncarnation reported %v, want %v", reported, want)
	}
	own = 10
	o.sessionFor(self, 5, true)
	if s := o.sessions[self]; !s.IsNewBatch(2) || s.HasNewerIncarnation() {
		t.Error("the leader's own batch is refused after its incarnation was raised")
	}
}

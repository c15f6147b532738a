package quorum

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/queue"
)

// TestIDsWithTheCommittedBit checks that recovery assigns each record to the right queue, even if
// a queue of data format 2 has an ID with detachedBit set.
func TestIDsWithTheCommittedBit(t *testing.T) {
	const low, high = testQueueID, detachedBit | testQueueID
	open := func(classic []uint64, replicated ...uint64) *Node {
		n := New(Options{NodeID: 1})
		n.SetBroker(&testNode{Owner: newStandaloneBroker("classic", classic...)})
		for _, id := range replicated {
			n.queues[id] = &Queue{ID: id}
		}
		return n
	}
	// entry replays a committed entry that stores a message, and settles another one unless that is 0.
	entry := func(n *Node, id, index, settled uint64) {
		if !n.ReplayRecord(100*index, 10, 0, id, index, nil) {
			t.Fatalf("a message of queue %#x has no owner", id)
		}
		if settled != 0 {
			n.ReplaySettle(id, settled, settled)
		}
		h := trailer{kind: trailerEntry, index: index, term: 1}
		h.commit = index
		n.ReplayRecord(100*index+50, 10, 0, id, 0, h.append(nil))
	}
	expect := func(n *Node, id uint64, want ...uint64) {
		t.Helper()
		rec := n.recoveryOf(id)
		rec.finish()
		var got []uint64
		rec.state.each(func(seq uint64, _ record) { got = append(got, seq) })
		if !slices.Equal(got, want) {
			t.Errorf("queue %#x has messages %v, want %v", id, got, want)
		}
	}

	n := open(nil, high)
	entry(n, high, 1, 0)
	entry(n, high, 2, 1)
	entry(n, high, 3, 0)
	n.ReplaySettle(high, 2, 2) // a detached record
	expect(n, high, 3)

	n = open(nil, low, high)
	entry(n, low, 1, 0)
	entry(n, low, 2, 0)
	entry(n, high, 1, 0)
	n.ReplaySettle(high, 1, 1) // could belong to either queue
	entry(n, high, 2, 0)
	expect(n, low, 1, 2)
	expect(n, high, 1, 2)

	n = open(nil, low)
	entry(n, low, 1, 0)
	n.ReplaySettle(high, 1, 1) // belongs to a deleted queue
	n.Control(queue.ControlTombstone, high, 0, 0)
	expect(n, low, 1)

	n = open([]uint64{high}, low)
	entry(n, low, 1, 0)
	n.ReplaySettle(high, 1, 1) // the classic queue's acknowledgement
	expect(n, low, 1)

	n = open(nil, low)
	entry(n, low, 1, 0)
	n.ReplaySettle(detachedBit|low, 1, 1)
	expect(n, low)
}

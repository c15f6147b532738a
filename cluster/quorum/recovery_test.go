package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// TestRestartKeepsRequeueFromSnapshot covers a follower that learns of a requeue from a snapshot,
// applies the next delivery as an entry, and restarts.
func TestRestartKeepsRequeueFromSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.noClients = true // the test proposes entries that bypass the leader's queue
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, memfs.New())
		}
		wait(time.Second)
		r := tc.leader().node.replica(testQueueID)
		far := 1 + r.n.opts.NodeID%3
		propose := func(o op) {
			r.withRaft(func() { _ = r.raw.Propose(o.append(batchID{}.append(nil))) })
			wait(100 * time.Millisecond)
		}
		compare := func(when string) {
			states := tc.awaitConvergence()
			if states == nil {
				t.Errorf("%s: %q", when, tc.violations)
			} else if got, want := states[far-1].delivery(1), r.state.delivery(1); got != want || want.requeue == 0 {
				t.Errorf("%s: the follower has %+v, the leader has %+v", when, got, want)
			}
		}
		propose(op{kind: opStore, x: 1, content: content{body: make([]byte, 8)}})
		propose(op{kind: queue.ControlDelivered, x: 1})
		propose(op{kind: queue.ControlSettle, x: 2, y: 2}) // its trailer stores the commit index
		fs := tc.crash(far)
		propose(op{kind: queue.ControlRequeue, x: 1, y: 2})
		for range 50 { // the leader drops the entries that the follower lacks
			propose(op{kind: queue.ControlSettle, x: 2, y: 2})
		}
		tc.boot(far, fs)
		compare("after the snapshot")
		propose(op{kind: queue.ControlDelivered, x: 1})
		propose(op{kind: queue.ControlSettle, x: 2, y: 2})
		compare("after the second delivery")
		tc.boot(far, tc.crash(far))
		compare("after the restart")
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// TestRecoveryKeepsRestatedRequeue covers a requeue whose entry was reclaimed, so that only its
// detached records lie between the copy of the message and the next delivery.
func TestRecoveryKeepsRestatedRequeue(t *testing.T) {
	n := New(Options{NodeID: 1})
	n.SetBroker(&testNode{Owner: newStandaloneBroker("classic")})
	n.queues[testQueueID] = &Queue{ID: testQueueID}
	n.ReplayRecord(100, 10, flagDetached, testQueueID, 1, deliveryState{index: 6, unacked: true}.append([]byte{0}))
	for _, o := range (deliveryState{index: 7, requeue: 2}).ops(1) {
		n.Control(o.kind, detachedBit|testQueueID, o.x, o.y)
	}
	n.Control(queue.ControlDelivered, testQueueID, 1, 0)
	h := trailer{kind: trailerEntry, index: 8, term: 1}
	h.commit = 8
	n.ReplayRecord(200, 10, 0, testQueueID, 0, h.append(nil))
	rec := n.recoveryOf(testQueueID)
	rec.finish()
	if got, want := rec.state.delivery(1), (deliveryState{index: 8, unacked: true, requeue: 2}); got != want {
		t.Errorf("the delivery state is %+v, want %+v", got, want)
	}
}

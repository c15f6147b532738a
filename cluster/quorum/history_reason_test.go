package quorum

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// TestLaterDeadLetterReasonWins covers a finished message that awaits its history copy. Its
// ControlDeadLettered has a reason of 16 or more, and may follow an earlier one. The reason and the
// message's attribute must survive relocation, catch-up by snapshot, failover and recovery. The test uses
// reasons that no result has, because a queue without a history stream removes finished messages.
func TestLaterDeadLetterReasonWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.noClients = true // the test proposes entries that bypass the leader's queue
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, memfs.New())
		}
		wait(time.Second)
		propose := func(ops ...op) {
			r, data := tc.leader().node.replica(testQueueID), batchID{}.append(nil)
			for _, o := range ops {
				data = o.append(data)
			}
			r.withRaft(func() { _ = r.raw.Propose(data) })
			wait(20 * time.Millisecond)
		}
		store := func(seq uint64, size int) op {
			return op{kind: opStore, x: seq, content: content{attr: []byte{3, byte(seq)}, body: make([]byte, size)}}
		}
		reason := func(seq, why uint64) op { return op{kind: queue.ControlDeadLettered, x: seq, y: why} }
		check := func(when string) (pos uint64) {
			t.Helper()
			wait(3 * time.Second)
			states := tc.awaitConvergence()
			if states == nil {
				t.Fatalf("%s: %q", when, tc.violations)
			}
			for i, s := range states {
				got := ""
				s.each(func(seq uint64, _ record) {
					got += fmt.Sprint(s.attr(seq), s.delivery(seq).deadLettered, " ")
				})
				if want := "[3 1] 33 [3 2] 32 [3 3] 34 "; got != want {
					t.Errorf("%s: node %d has the attributes and reasons %q, want %q", when, i+1, got, want)
				}
			}
			return states[tc.leader().id-1].find(1).pos
		}
		propose(store(1, 10), store(2, 10), reason(1, 1), op{kind: queue.ControlDelivered, x: 2})
		first := tc.leader().node.replica(testQueueID).state.find(1).pos
		lagging := 1 + tc.leader().id%3
		wait(time.Second)
		fs := tc.crash(lagging)
		propose(reason(1, 33), reason(2, 32), store(3, 10), reason(3, 2), reason(3, 34))
		for seq := uint64(4); seq < 200; seq++ { // compacts the Raft log, and makes the cleaner run
			propose(store(seq, 4000), op{kind: queue.ControlSettle, x: seq, y: seq})
		}
		tc.boot(lagging, fs)
		if check("after a snapshot") == first {
			t.Error("the cleaner has not moved the leader's record")
		}
		var disks [4]*memfs.FS
		for id := uint64(1); id <= 3; id++ {
			disks[id] = tc.crash(id)
		}
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, disks[id])
		}
		check("after a power cut")
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

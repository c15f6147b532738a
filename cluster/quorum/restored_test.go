package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// TestRestoredFromBeforeTheMove moves a queue to node 2, and then restores that node from a backup
// taken before or during the move. The queue must become available again and accept another
// replica.
func TestRestoredFromBeforeTheMove(t *testing.T) {
	for _, during := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			tc := newTestCluster(1)
			first, second := Replica{Node: 1, ID: 11}, Replica{Node: 2, ID: 12, Added: true}
			tc.queue.Replicas = []Replica{first}
			tc.boot(1, memfs.New())
			tc.boot(2, memfs.New())
			wait(time.Second)
			tc.stopClients()
			backup := memfs.New()
			tc.replicate(first, second)
			if wait(3 * time.Second); during {
				backup = tc.at(2).fs.Crash(tc.rng)
			}
			tc.replicate(second)
			wait(5 * time.Second)
			tc.crash(2)
			tc.start(2, backup, true)
			tc.at(2).stopClient()
			tc.at(2).node.MarkResynchronized()
			wait(15 * time.Second)
			if tn := tc.leader(); tn == nil || tn.id != 2 {
				t.Errorf("backup during the move: %v; the restored replica is not the leader", during)
			}
			if has := len(tc.messages(tc.at(2), tc.at(2).node.replica(testQueueID).state)) > 0; has != during {
				t.Errorf("backup during the move: %v; the queue has messages: %v", during, has)
			}
			tc.replicate(second, Replica{Node: 1, ID: 13, Added: true})
			wait(5 * time.Second)
			tc.boot(2, tc.crash(2))
			tc.at(2).stopClient()
			for _, tn := range tc.running() {
				tn.node.replica(testQueueID).expectMembers(t, []uint64{12, 13}, nil)
				tc.crash(tn.id)
			}
		})
	}
}

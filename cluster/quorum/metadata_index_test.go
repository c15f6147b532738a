package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// TestIdleQueueRequiresItsWorkPolicy changes the policy of a queue that writes no entries. A successor that
// has missed the change must not open the queue.
func TestIdleQueueRequiresItsWorkPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.noClients = true
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, memfs.New())
		}
		wait(time.Minute)
		leader, changed := tc.leader(), tc.queue
		changed.NeedsMetadata = true
		leader.node.UpdateQueue(changed)
		wait(2 * time.Second)
		tc.staleMetadata.Store(true)
		tc.crash(leader.id)
		if wait(time.Minute); tc.leader() != nil {
			t.Error("a node without the policy has opened the queue")
		}
		tc.staleMetadata.Store(false)
		if wait(10 * time.Second); tc.leader() == nil {
			t.Error("no node has opened the queue after it got the policy")
		}
		for _, tn := range tc.running() {
			tc.crash(tn.id)
		}
	})
}

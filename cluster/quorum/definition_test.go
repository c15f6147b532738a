package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// TestNewReplicaWaitsForItsDefinition checks that a replica created on a running node writes and
// acknowledges nothing until the node has stored its definition.
func TestNewReplicaWaitsForItsDefinition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.queue.Replicas = tc.queue.Replicas[:1]
		tc.boot(1, memfs.New())
		tc.boot(2, memfs.New())
		wait(time.Second)
		tc.stopClients()
		var stored func()
		tc.at(2).node.opts.AfterStored = func(f func()) { stored = f }
		tc.replicate(Replica{Node: 1, ID: 11}, Replica{Node: 2, ID: 12, Added: true})
		wait(5 * time.Second)
		r := tc.at(2).node.replica(testQueueID)
		if r.last.pos != 0 {
			t.Error("the replica has written to the message store before its definition was stored")
		}
		stored()
		wait(5 * time.Second)
		r.expectMembers(t, []uint64{11, 12}, nil)
		tc.crash(1)
		tc.crash(2)
	})
}

package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// startWithoutDefinition restarts node 1 as after a salvage that has lost the queue's definition. The
// node then gets the definition back from the cluster.
func startWithoutDefinition(tc *testCluster, replicas ...Replica) *testNode {
	tc.stopClients()
	pause(time.Second)
	tc.lacksQueue = true
	tc.start(1, tc.crash(1), true)
	tc.lacksQueue = false
	tc.at(1).stopClient()
	tc.replicate(replicas...)
	tc.at(1).node.MarkResynchronized()
	return tc.at(1)
}

// compacts writes and deletes many segments of records, and reports whether the log frees them.
func compacts(log *persistence.Log) bool {
	const unusedID, records = 99, 1000
	before := log.Stats().Segments
	for i := range uint64(records) {
		a := log.Begin()
		rel := a.Store([]uint64{unusedID, i}, 0, nil, nil, nil, make([]byte, 1000))
		pos := a.Commit() + rel
		a = log.Begin()
		a.Control(persistence.KindSettle, unusedID, i, i)
		a.Release(pos, 1004)
		a.Commit()
		wait(time.Millisecond)
	}
	wait(time.Second)
	return log.Stats().Segments < before+records/16/2 // a segment holds 16 records
}

// TestOnlyReplicaSurvivesLostDefinition checks that nothing overwrites or compacts the records of an
// only replica before a restart can replay them.
func TestOnlyReplicaSurvivesLostDefinition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.queue.Replicas = tc.queue.Replicas[:1]
		tc.allowError("queue is unavailable, because its definition was missing")
		tc.boot(1, memfs.New())
		pause(3 * time.Second)
		tn := startWithoutDefinition(tc, tc.queue.Replicas...)
		if compacts(tn.log) || tc.leader() != nil {
			t.Error("the node compacts its log or serves the queue before the restart")
		}
		tc.boot(1, tc.crash(1))
		pause(3 * time.Second)
		tc.stopClients()
		pause(time.Second)
		if tc.leader() == nil {
			t.Fatalf("the queue has no leader after the restart: %q", tc.violations)
		}
		tc.history.check(tc.messages(tc.at(1), tc.at(1).node.replica(testQueueID).state))
		tc.crash(1)
		if len(tc.violations) > 0 {
			t.Fatalf("%q", tc.violations[:min(len(tc.violations), 12)])
		}
	})
}

// TestLogIsCompactedAfterLostDefinition loses the definition of a queue that the other nodes also have,
// so the node needs neither its orphans nor a restart.
//
//tier:slow
func TestLogIsCompactedAfterLostDefinition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, memfs.New())
		}
		pause(3 * time.Second)
		if tn := startWithoutDefinition(tc, tc.queue.Replicas[1:]...); !compacts(tn.log) {
			t.Error("the node does not compact its log although it has its definitions again")
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

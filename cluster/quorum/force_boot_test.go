package quorum

import (
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// staggeredBackups stops three nodes and returns their backups. That of node 3 is the newest, and
// newest is its hard state.
func staggeredBackups() (tc *testCluster, backups map[uint64]*memfs.FS, newest hardState) {
	tc, _ = startThreeNodes()
	rng := rand.New(rand.NewPCG(1, 1)) // the running clients use tc.rng
	backups = map[uint64]*memfs.FS{1: tc.at(1).fs.Crash(rng), 2: tc.at(2).fs.Crash(rng)}
	wait(2 * time.Second)
	r := tc.at(3).node.replica(testQueueID)
	r.withRaft(func() { newest.commit = r.hard.commit })
	wait(time.Second)
	tc.stopClients()
	tc.crash(1)
	tc.crash(2)
	backups[3] = tc.crash(3)
	r.mu.Lock()
	newest.term = r.hard.term
	r.mu.Unlock()
	tc.mu.Lock()
	defer tc.mu.Unlock()
	clear(tc.generations)
	tc.forced = true
	return tc, backups, newest
}

func (tc *testCluster) restore(backups map[uint64]*memfs.FS, nodes ...uint64) {
	for _, id := range nodes {
		tc.boot(id, backups[id])
		tc.at(id).stopClient()
	}
}

func (tc *testCluster) stopAll() {
	for _, tn := range tc.running() {
		tc.crash(tn.id)
	}
}

//tier:slow
func TestNewestBackupWinsTheElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, backups, newest := staggeredBackups()
		defer tc.stopAll()
		tc.restore(backups, 1, 2)
		if wait(3 * time.Minute); tc.leader() != nil {
			t.Error("the older replicas elected a leader without the newest one")
		}
		tc.restore(backups, 3)
		wait(10 * time.Second)
		if tc.leader() == nil || tc.awaitConvergence() == nil {
			t.Fatalf("the replicas do not agree: %q", tc.violations)
		}
		oldest := tc.at(1).node.replica(testQueueID)
		oldest.mu.Lock()
		defer oldest.mu.Unlock()
		if oldest.applied < newest.commit {
			t.Errorf("the group has applied %d entries, and the newest backup had committed %d",
				oldest.applied, newest.commit)
		}
	})
}

//tier:slow
func TestLateReplicaWithNewerBackupIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, backups, newest := staggeredBackups()
		defer tc.stopAll()
		tc.forced = false // as after a second restart, which ends the election rule
		// The divergence shows only if the older replicas reach a higher term than the newest backup
		// has, and stopping the nodes can cause an election. They therefore restart until they have.
		for term := uint64(0); term <= newest.term; {
			if term > 0 {
				backups[1], backups[2] = tc.crash(1), tc.crash(2)
			}
			tc.restore(backups, 1, 2)
			if wait(20 * time.Second); tc.leader() == nil {
				t.Fatal("a majority still waits for the missing replica")
			}
			r := tc.at(1).node.replica(testQueueID)
			r.withRaft(func() { term = r.hard.term })
		}
		tc.restore(backups, 3)
		wait(20 * time.Second)
		if len(tc.at(3).node.LostReplicas()) != 1 {
			t.Error("the replica whose committed entries the leader lacks is not replaced")
		}
	})
}

//tier:slow
func TestRestoredQueueWaitsUntilTheMissingNodeIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, backups, _ := staggeredBackups()
		defer tc.stopAll()
		tc.restore(backups, 1, 2)
		var logged strings.Builder // guarded by r.mu
		r := tc.at(1).node.replica(testQueueID)
		r.withRaft(func() {
			r.n.opts.Logger = slog.New(slog.NewTextHandler(&logged, nil))
			r.n.opts.NodeName = func(node uint64) string { return "n" + strconv.FormatUint(node, 10) }
		})
		if wait(3 * time.Minute); tc.leader() != nil {
			t.Fatal("the older replicas elected a leader without the newest one")
		}
		r.withRaft(func() {
			if strings.Count(logged.String(), "nodes=n3\n") != 1 {
				t.Errorf("the log must name the missing node once: %q", logged.String())
			}
		})
		tc.forgotten.Store(3)
		if wait(10 * time.Second); tc.leader() == nil {
			t.Error("the queue still waits for a forgotten node")
		}
	})
}

// TestFirstLeaderFailsAfterRestore checks that the older replicas elect no leader when the newest
// replica wins the election and fails before they have caught up.
func TestFirstLeaderFailsAfterRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, backups, _ := staggeredBackups()
		defer tc.stopAll()
		tc.restore(backups, 1, 2)
		older := []*replica{tc.at(1).node.replica(testQueueID), tc.at(2).node.replica(testQueueID)}
		for _, r := range older {
			r.withRaft(func() { r.catchingUp = true }) // it refuses snapshots
		}
		tc.restore(backups, 3)
		wait(10 * time.Second)
		older[0].withRaft(func() {
			if lead := older[0].raw.BasicStatus().Lead; lead != 13 {
				t.Errorf("the leader is replica %d, want 13", lead)
			}
		})
		tc.crash(3)
		if wait(20 * time.Second); tc.leader() != nil {
			t.Error("the older replicas elected a leader that lacks committed entries")
		}
	})
}

// TestAdoptedReplicaOutlivesItsPendingRemoval restores a follower whose log ends with its own, uncommitted removal.
func TestAdoptedReplicaOutlivesItsPendingRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, _ := startOneOfThree()
		r.mu.Lock()
		r.receiveChange(2, pb.ConfChangeRemoveNode, 11)
		r.mu.Unlock()
		r = tc.restartOnlyNode()
		r.n.MarkRestored(true)
		r.n.UpdateQueue(Queue{ID: testQueueID, Replicas: []Replica{{Node: 1, ID: 11, Added: true}}})
		r.n.FinishRestore()
		wait(15 * time.Second)
		if _, ok := r.n.Leader(testQueueID); !ok || r.isStopped() || !r.n.HaveHadLeaders() {
			t.Error("the replica has not become the leader")
		}
		tc.restartOnlyNode().expectMembers(t, []uint64{11}, nil)
		tc.crash(1)
	})
}

// TestDiscardedCopyStaysDiscarded cuts the power as soon as the node would remove its mark. The copy was the only voter
// before its queue moved, so it would become a second leader.
func TestDiscardedCopyStaysDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.replicate(Replica{Node: 1, ID: 11})
		tc.boot(1, memfs.New())
		wait(5 * time.Second)
		n := tc.at(1).node
		tc.replicate(Replica{Node: 2, ID: 12, Added: true})
		n.MarkRestored(true)
		n.FinishRestore()
		for i := 0; !n.HaveHadLeaders(); i++ {
			if time.Sleep(time.Millisecond); i == 5000 {
				t.Fatal("the restore does not end")
			}
		}
		tc.boot(1, tc.crash(1))
		wait(10 * time.Second)
		if _, leads := tc.at(1).node.Leader(testQueueID); leads || tc.at(1).node.replica(testQueueID) != nil {
			t.Errorf("the copy is back; it leads: %v", leads)
		}
		tc.crash(1)
	})
}

package quorum

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// idleGroup starts three nodes with replicas on the first count of them, and waits until the group
// has quiesced.
func idleGroup(count int) *testCluster {
	tc := newTestCluster(1)
	tc.queue.Replicas = tc.queue.Replicas[:count]
	for id := uint64(1); id <= 3; id++ {
		tc.boot(id, memfs.New())
	}
	wait(2 * time.Second)
	tc.stopClients()
	wait(31 * time.Second)
	return tc
}

// expectVoters checks that the queue has a leader, has all confirmed messages, and has its voters
// on nodes.
func (tc *testCluster) expectVoters(t *testing.T, nodes ...uint64) {
	t.Helper()
	for _, tn := range tc.running() {
		select {
		case <-tn.stopClients:
		default: // the node was restarted, and has new clients
			tn.stopClient()
		}
	}
	wait(time.Second)
	tn := tc.leader()
	if tn == nil {
		t.Error("the queue has no leader")
		return
	}
	if got := tn.node.Voters(testQueueID); !slices.Equal(got, nodes) {
		t.Errorf("the voters are on the nodes %v, want %v", got, nodes)
	}
	tc.history.check(tc.messages(tn, tn.node.replica(testQueueID).state))
}

// shutDown stops all nodes and reports the recorded violations.
func (tc *testCluster) shutDown(t *testing.T) {
	t.Helper()
	for _, tn := range tc.running() {
		tc.crash(tn.id)
	}
	if len(tc.violations) > 0 {
		t.Errorf("%q", tc.violations[:min(len(tc.violations), 12)])
	}
}

// TestLeavingReplicaRestarts restarts the only voter before its successor has copied the queue. The
// voter must resume, whether the definition marks it as leaving or has dropped it, and delete its
// data only afterward.
func TestLeavingReplicaRestarts(t *testing.T) {
	for _, marked := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			tc := idleGroup(1)
			defer tc.shutDown(t)
			disk, next := tc.crash(1), Replica{Node: 2, ID: 12, Added: true}
			if marked {
				tc.replicate(Replica{Node: 1, ID: 11, Leaving: true}, next)
			} else {
				tc.replicate(next)
			}
			tc.boot(1, disk)
			wait(5 * time.Second)
			tc.expectVoters(t, 2)
			if marked {
				if got := tc.at(2).node.Removals()[testQueueID]; !slices.Equal(got, []uint64{11}) ||
					tc.at(1).node.replica(testQueueID) == nil {
					t.Errorf("the leader reports the removal of %v, and the replica has to stay while it is listed",
						got)
				}
				tc.replicate(next)
				wait(time.Second)
			}
			if tc.at(1).node.replica(testQueueID) != nil {
				t.Error("the removed replica still exists")
			}
		})
	}
}

// TestIdleGroupMovesPromptly checks that none of the membership changes of a move waits for the 5 s
// tick of a quiesced group.
func TestIdleGroupMovesPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := idleGroup(1)
		defer tc.shutDown(t)
		tc.replicate(Replica{Node: 1, ID: 11, Leaving: true}, Replica{Node: 2, ID: 12, Added: true},
			Replica{Node: 3, ID: 13, Added: true})
		wait(time.Second)
		tc.expectVoters(t, 2, 3)
	})
}

// TestRemovalKeepsQuorum checks that a voter is not removed while the others lack a majority that
// is in sync.
func TestRemovalKeepsQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := idleGroup(3)
		defer tc.shutDown(t)
		disk := tc.crash(3)
		tc.replicate(Replica{Node: 1, ID: 11}, Replica{Node: 2, ID: 12, Leaving: true}, Replica{Node: 3, ID: 13})
		wait(10 * time.Second)
		tc.expectVoters(t, 1, 2, 3)
		if got := tc.at(1).node.Removals(); len(got) > 0 {
			t.Errorf("the leader reports the removal of %v", got)
		}
		tc.boot(3, disk)
		wait(5 * time.Second)
		tc.expectVoters(t, 1, 3)
	})
}

// TestReplicaRemovedWhileDown checks that a node that missed its removal deletes the old replica
// when it returns.
func TestReplicaRemovedWhileDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := idleGroup(3)
		defer tc.shutDown(t)
		disk := tc.crash(3)
		tc.replicate(tc.queue.Replicas[:2]...)
		wait(time.Second)
		tc.boot(3, disk)
		wait(2 * time.Second)
		tc.expectVoters(t, 1, 2)
		if tn := tc.at(3); tn.node.replica(testQueueID) != nil || tn.log.Audit() != nil {
			t.Errorf("the removed replica is left behind: %v", tn.log.Audit())
		}
	})
}

// TestForgottenVoterLeavesFirst checks that the leader removes the voter of a forgotten node
// without waiting for a substitute.
func TestForgottenVoterLeavesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := idleGroup(3)
		defer tc.shutDown(t)
		tc.crash(3)
		tc.forgotten.Store(3)
		wait(6 * time.Second)
		tc.expectVoters(t, 1, 2)
	})
}

// TestSurvivorRemovesLostReplica checks that, when one of two replicas is lost, the other continues
// alone so that it can remove the lost one.
func TestSurvivorRemovesLostReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := idleGroup(2)
		defer tc.shutDown(t)
		disk := tc.crash(2)
		tc.replicate(Replica{Node: 1, ID: 11}, Replica{Node: 2, ID: 12, Lost: true, Leaving: true})
		tc.boot(2, disk)
		wait(10 * time.Second)
		if got := tc.at(1).node.Removals()[testQueueID]; !slices.Equal(got, []uint64{12}) {
			t.Errorf("the leader reports the removal of %v", got)
		}
		tc.replicate(Replica{Node: 1, ID: 11}, Replica{Node: 2, ID: 22, Added: true})
		wait(2 * time.Second)
		tc.expectVoters(t, 1, 2)
	})
}

func TestRemovedReplicaVotesForTheLastVoter(t *testing.T) {
	for _, removed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			tc, r, _ := startOneOfThree()
			defer tc.stopAll()
			if removed {
				r.withRaft(func() {
					r.changeMember(pb.ConfChangeRemoveNode, 13)
					r.changeMember(pb.ConfChangeRemoveNode, r.self)
				})
			}
			// The candidate's log is empty, and so shorter than that of r.
			request, err := proto.Marshal(&pb.Message{Type: pb.MsgVote.Enum(),
				From: new(uint64(12)), To: &r.self, Term: new(uint64(50))})
			if err == nil {
				err = tc.at(1).node.Handle(2, KindRaft, append(appendNumbers(nil, testQueueID), request...))
			}
			if err != nil {
				t.Fatal(err)
			}
			r.withRaft(func() {
				if voted := r.raw.BasicStatus().GetVote() == 12; voted != removed {
					t.Errorf("removed: %v, voted: %v", removed, voted)
				}
			})
		})
	}
}

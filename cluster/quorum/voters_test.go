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

// receiveChange writes a membership entry as if a leader had sent it. r.mu must be held.
func (r *replica) receiveChange(index uint64, kind pb.ConfChangeType, id uint64) *pb.Entry {
	data, err := proto.Marshal(&pb.ConfChange{Type: kind.Enum(), NodeId: &id})
	e := &pb.Entry{Index: &index, Term: new(uint64(1)), Type: pb.EntryConfChange.Enum(), Data: data}
	if err == nil {
		err = r.storage.Append([]*pb.Entry{e})
	}
	if err != nil {
		panic(err)
	}
	r.writeEntry(e)
	return e
}

func (r *replica) expectMembers(t *testing.T, voters, learners []uint64) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !sameMembers(r.conf, &pb.ConfState{Voters: voters, Learners: learners}) {
		t.Errorf("replica %d has the members %v, want voters %v and learners %v", r.self, r.conf, voters, learners)
	}
}

// TestRestartReplaysMemberChanges crashes a follower while membership changes are committed but not
// applied. Recovery must apply the committed ones and store the result.
func TestRestartReplaysMemberChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, _ := startOneOfThree()
		r.mu.Lock()
		r.hard = hardState{term: 1, commit: 5}
		r.receiveChange(2, pb.ConfChangeAddLearnerNode, 14)
		r.receiveChange(3, pb.ConfChangeAddNode, 14)
		r.receiveChange(4, pb.ConfChangeRemoveNode, 12)
		r.receiveChange(5, pb.ConfChangeAddLearnerNode, 15)
		r.receiveChange(6, pb.ConfChangeAddNode, 15)
		r.mu.Unlock()
		r = tc.restartOnlyNode()
		r.expectMembers(t, []uint64{11, 13, 14}, []uint64{15})

		// A forced removal is not in the Raft log. A replay of the change that added the voter must
		// not undo it.
		r.withRaft(func() {
			r.changeMember(pb.ConfChangeRemoveNode, 14)
			r.writeState()
		})
		tc.restartOnlyNode().expectMembers(t, []uint64{11, 13}, []uint64{15})
		tc.crash(1)
	})
}

// TestStaleMembersAreRepaired covers a follower or leader whose stored member list lacks a voter.
//
//tier:slow
func TestStaleMembersAreRepaired(t *testing.T) {
	for _, onLeader := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			tc, leader := startThreeNodes()
			stale := leader
			if !onLeader {
				stale = tc.at(1 + leader.n.opts.NodeID%3).node.replica(testQueueID)
			}
			missing := slices.DeleteFunc(tc.voters(), func(id uint64) bool {
				return id == stale.self || id == leader.self
			})[0]
			stale.withRaft(func() {
				if !onLeader { // a leader would lose its majority
					stale.changeMember(pb.ConfChangeAddNode, 99)
				}
				stale.changeMember(pb.ConfChangeRemoveNode, missing)
				stale.writeState()
			})
			wait(time.Second)
			tc.cutPower()
			wait(10 * time.Second)
			for _, tn := range tc.running() {
				tn.node.replica(testQueueID).expectMembers(t, tc.voters(), nil)
			}
			tc.verifyAndStop(t)
		})
	}
}

// TestRemovalIsReportedWhenDurable covers the survivor of two replicas that has applied the other's
// removal but not fsynced it. After a crash it would need the other's vote, so the definition must
// keep that replica.
func TestRemovalIsReportedWhenDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.queue.Replicas = tc.queue.Replicas[:2]
		tc.boot(1, memfs.New())
		tc.boot(2, memfs.New())
		wait(2 * time.Second)
		tc.stopClients()
		wait(time.Second)
		tn, synced := tc.at(1), make(chan struct{})
		tn.fs.SetFault(func(_ int, op, _ string) error {
			if op == "sync" && len(tn.node.Voters(testQueueID)) == 1 {
				<-synced
			}
			return nil
		})
		tc.replicate(Replica{Node: 1, ID: 11}, Replica{Node: 2, ID: 12, Leaving: true})
		wait(500 * time.Millisecond)
		if voters, removals := tn.node.Voters(testQueueID), tn.node.Removals(); len(voters) != 1 || len(removals) > 0 {
			t.Errorf("before the sync: voters on nodes %v, removals %v", voters, removals)
		}
		close(synced)
		wait(500 * time.Millisecond)
		if len(tn.node.Removals()) != 1 {
			t.Error("the removal is not reported after the sync")
		}
		tc.crash(1)
		tc.crash(2)
	})
}

package quorum

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// TestSurvivorOfTwoContinuesAlone loses one of two replicas with its node. The survivor must wait
// until that node is forgotten or its replica is marked as lost. It then continues with all
// confirmed messages, and a new replica joins it.
//
//tier:slow
func TestSurvivorOfTwoContinuesAlone(t *testing.T) {
	for kind := range 5 {
		dies, forgotten := uint64(2-kind%2), kind != 2 && kind != 3 // node 1 leads
		synctest.Test(t, func(t *testing.T) {
			tc := newTestCluster(1)
			tc.queue.Replicas = tc.queue.Replicas[:2]
			for id := uint64(1); id <= 3; id++ {
				tc.boot(id, memfs.New())
			}
			pause(3 * time.Second)
			tc.crash(dies)
			if kind == 4 { // the survivor proposes a third replica, and restarts
				tc.replicate(Replica{Node: 1, ID: 11}, Replica{Node: 2, ID: 12}, Replica{Node: 3, ID: 13, Added: true})
				pause(time.Second)
				if tc.at(1).node.replica(testQueueID).pendingConfIndex == 0 {
					t.Error("the leader has not proposed adding the third replica")
				}
				tc.boot(1, tc.crash(1))
			}
			pause(20 * time.Second)
			if tc.leader() != nil {
				t.Error("one of two replicas became the leader while the other could still return")
			}
			stays := 3 - dies
			if forgotten {
				tc.forgotten.Store(dies)
			} else {
				tc.replicate(Replica{Node: 1, ID: 11, Lost: dies == 1}, Replica{Node: 2, ID: 12, Lost: dies == 2})
				pause(10 * time.Second)
			}
			tc.replicate(Replica{Node: stays, ID: 10 + stays}, Replica{Node: 3, ID: 13, Added: true})
			pause(10 * time.Second)
			for _, tn := range tc.running() {
				tn.stopClient()
			}
			pause(time.Second) // the next tick sends the commit index to the follower
			if tn := tc.leader(); tn == nil || tn.id != stays {
				t.Fatalf("the surviving replica is not the leader: %q", tc.violations)
			}
			r, other := tc.at(stays).node.replica(testQueueID), tc.at(3).node.replica(testQueueID)
			if got := len(r.conf.GetVoters()); got != 2 || other.applied != r.applied {
				t.Errorf("%d voters with applied indexes %d and %d, want 2 voters at the same index",
					got, r.applied, other.applied)
			}
			tc.history.check(tc.messages(tc.at(stays), r.state))
			tc.crash(stays)
			tc.crash(3)
			if len(tc.violations) > 0 {
				t.Fatalf("%q", tc.violations[:min(len(tc.violations), 12)])
			}
		})
	}
}

// TestOutdatedReplicaDoesNotContinueAlone covers a replica that was down while all members that it
// knows were forgotten. It must not force itself to be the only voter if other replicas may have
// taken their places.
func TestOutdatedReplicaDoesNotContinueAlone(t *testing.T) {
	r := &replica{self: 11, n: &Node{opts: Options{IsForgotten: func(node uint64) bool {
		return node == 2 || node == 3
	}}}}
	r.nodeOf = map[uint64]uint64{11: 1, 12: 2, 13: 3, 21: 4}
	if r.wanted = []uint64{11, 21}; !r.mayBeOutdated(false) {
		t.Error("want outdated: the queue has a replica on a node that was not forgotten")
	}
	if r.wanted = []uint64{11, 12, 13}; r.mayBeOutdated(false) {
		t.Error("want not outdated: the nodes of all other replicas were forgotten")
	}
	one := new(uint64(1))
	change := func(kind pb.ConfChangeType, id uint64) {
		data, err := proto.Marshal(&pb.ConfChange{Type: kind.Enum(), NodeId: &id})
		r.storage = raft.NewMemoryStorage()
		if err = errors.Join(err, r.storage.Append([]*pb.Entry{{Index: one, Term: one,
			Type: pb.EntryConfChange.Enum(), Data: data}})); err != nil {
			t.Fatal(err)
		}
	}
	if change(pb.ConfChangeAddLearnerNode, 13); r.mayBeOutdated(true) {
		t.Error("want not outdated: a learner does not give the other voter a quorum")
	}
	if change(pb.ConfChangeRemoveNode, 11); !r.mayBeOutdated(true) {
		t.Error("want outdated: this replica may have been removed")
	}
	if change(pb.ConfChangeAddNode, 13); !r.mayBeOutdated(true) {
		t.Error("want outdated: another replica may have become a voter")
	}
	r.pendingConfIndex, r.hard = 1, hardState{term: 1, vote: 11}
	if r.mayBeOutdated(true) {
		t.Error("want not outdated: only this replica can have committed its own change")
	}
	if r.hard = (hardState{term: 2, vote: 12}); !r.mayBeOutdated(true) {
		t.Error("want outdated: the next leader may have committed the change")
	}
}

package broker

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/broker/meta"
)

// The home node proposes more replicas before the first one is committed, and the proposal is
// rolled back. The definition and the Raft group must still agree, or the group never gets its
// followers.
func TestRollbackDuringConversion(t *testing.T) {
	j := &fakeMetadataLog{memoryMeta: &memoryMeta{kv: map[string][]byte{}}}
	s := newReplicaRig(t, func(o *Options) { o.Meta, o.MetadataLog = j, j })
	s.must(s.InitCluster(t.Context(), nil))
	s.must(s.node.client("guest", "/").declare(QueueDeclare{Queue: "q", Durable: true}))
	q := s.vhosts["/"].queues["q"]
	s.must(s.updates.administer(t.Context(), func() ([]meta.Change, error) {
		return s.meta.MarkForConversion(q.def), nil
	}))
	s.must(s.storeMarks())
	check := func(when string, want int) {
		t.Helper()
		updated, _ := s.notifications()
		defined := s.Broker.Replicas.ReplicatedQueues()[0].Replicas
		if last := updated[len(updated)-1]; len(defined) != want || !slices.Equal(last, defined) || defined[0].Added {
			t.Errorf("%s, the definition has %v and the Raft group has %v; want %d replicas in both", when, defined, last, want)
		}
	}

	j.failProposals(errors.New("no majority"))
	if s.recordFirstReplica(q.Queue) || s.Broker.Replicas.PlaceReplicas(t.Context(), q.ID(), onNodes(0, 1, 2)) == nil {
		t.Fatal("a change was committed without a majority")
	}
	check("after the rollback", 1)

	j.failProposals(nil)
	if !s.recordFirstReplica(q.Queue) {
		t.Fatal("the first replica was not committed")
	}
	s.must(s.Broker.Replicas.PlaceReplicas(t.Context(), q.ID(), onNodes(0, 1, 2)))
	check("after the retry", 3)
}

// The home node has created the first replica, but the store still has the mark when a deletion is rolled back. The
// queue must come back with that replica, and not as a new, empty queue.
func TestDeletionIsRolledBackDuringConversion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.must(r.c.declare(QueueDeclare{Queue: "q", Durable: true}))
		q := r.vhosts["/"].queues["q"]
		r.must(r.updates.administer(t.Context(), func() ([]meta.Change, error) {
			return r.meta.MarkForConversion(q.def), nil
		}))
		r.must(r.storeMarks())
		r.metaLog.failProposals(errNotCommitted)
		if r.recordFirstReplica(q.Queue) {
			t.Fatal("a change was committed without a majority")
		}
		r.lead("q")
		if r.c.deleteQueue("q") == nil {
			t.Fatal("the deletion was committed without a majority")
		}
		r.metaLog.failProposals(nil)
		r.send("q", "m")
		if !r.recordFirstReplica(q.Queue) {
			t.Fatal("the first replica was not committed")
		}
		r.expect("q", "m")
	})
}

// observedLog calls beforePropose while a change is applied locally but undecided.
type observedLog struct {
	*fakeMetadataLog
	beforePropose func()
}

// Propose implements MetadataLog.
func (l *observedLog) Propose(cs []meta.Change, decided func(uint64, error)) {
	l.beforePropose()
	l.fakeMetadataLog.Propose(cs, decided)
}

// A policy change, or the commit of an earlier change, announces a queue while a change of its
// replicas is undecided. If the Raft group acted on the last step of a move, and the move were then
// cancelled, the queue would have no usable replica.
func TestUndecidedReplicasAreNotAnnounced(t *testing.T) {
	j := &observedLog{&fakeMetadataLog{memoryMeta: &memoryMeta{kv: map[string][]byte{}}}, func() {}}
	s := newReplicaRig(t, func(o *Options) { o.Meta, o.MetadataLog = j, j })
	s.must(s.InitCluster(t.Context(), nil))
	s.c = s.node.client("guest", "/")
	s.quorum("q")
	id := s.Broker.Replicas.ReplicatedQueues()[0].ID
	j.beforePropose = func() { s.Broker.Replicas.announce(id) }
	j.failProposals(errors.New("no majority"))
	if s.Broker.Replicas.PlaceReplicas(t.Context(), id, onNodes(0, 1)) == nil {
		t.Fatal("a change was committed without a majority")
	}
	updated, _ := s.notifications()
	if slices.ContainsFunc(updated, func(rs []meta.Replica) bool { return len(rs) != 1 }) {
		t.Errorf("the Raft group was given uncommitted replicas: %v", updated)
	}
}

// A node changes the replicas of a queue whose deletion it has just proposed. The other nodes must not get the old
// definition back, least of all in place of a new queue.
func TestReplicaChangeDoesNotRestoreDeletedQueue(t *testing.T) {
	for _, redeclare := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRollbackRig(t)
			r.quorum("q")
			id := r.lead("q").ID()
			decide := r.metaLog.startUndecided(nil, func() error { return r.c.deleteQueue("q") })
			if redeclare {
				r.node.client("guest", "/").DeclareQueue(&QueueDeclare{Queue: "q", Durable: true}, func(QueueInfo, error) {})
				synctest.Wait()
			}
			go r.Broker.Replicas.PlaceReplicas(t.Context(), id, onNodes(0, 1)) // exits when the deletion is decided
			decide()
			changes, err := meta.DecodeChanges(r.metaLog.since(0))
			r.must(err)
			exists := false
			for d := range changes.Definitions() {
				if q, ok := d.(*meta.Queue); ok && q.Name == "q" {
					if exists = true; q.ID == id {
						t.Errorf("redeclare=%t: the other nodes have the deleted queue: %+v", redeclare, q)
					}
				}
			}
			if exists != redeclare {
				t.Errorf("redeclare=%t: a queue exists: %t", redeclare, exists)
			}
		})
	}
}

// The corrupt source of a move asks to be replaced, because the target leads, and the move is
// cancelled first. The source is then the only replica that can lead.
func TestSourceOfCancelledMoveIsNotReplaced(t *testing.T) {
	j := &fakeMetadataLog{memoryMeta: &memoryMeta{kv: map[string][]byte{}}}
	s := newReplicaRig(t, func(o *Options) { o.Meta, o.MetadataLog = j, j })
	s.must(s.InitCluster(t.Context(), nil))
	s.c = s.node.client("guest", "/")
	s.quorum("q")
	q := s.vhosts["/"].queues["q"]
	source := q.def.Replicas[0]
	cancelled := withoutMove([]meta.Replica{source, {Node: 1, ID: source.ID + 1, Added: true}}, meta.Move{To: 1})
	s.must(s.updates.administer(t.Context(), func() ([]meta.Change, error) {
		return s.Broker.Replicas.set(q, cancelled), nil
	}))
	s.must(s.Broker.Replicas.ReplaceReplicas(t.Context(), map[uint64]uint64{q.ID(): source.ID}))
	if now := s.Broker.Replicas.ReplicatedQueues()[0].Replicas; now[0] != source {
		t.Errorf("the queue has the replicas %+v", now)
	}
}

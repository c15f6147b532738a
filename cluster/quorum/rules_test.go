package quorum

import (
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// The tests in this file construct situations that are too rare for the simulations to find. Most
// of them are named in test/mutants.

// wait advances virtual time and waits until all goroutines are blocked. The test can then read
// their state without locks, until it lets them continue.
func wait(d time.Duration) {
	pause(d)
	synctest.Wait()
}

// stopClients stops the clients of all nodes.
func (tc *testCluster) stopClients() {
	for _, tn := range tc.running() {
		tn.stopClient()
	}
	synctest.Wait()
}

// startThreeNodes starts three nodes, and waits until the queue has a leader and some traffic.
func startThreeNodes() (tc *testCluster, leader *replica) {
	tc = newTestCluster(1)
	for id := uint64(1); id <= 3; id++ {
		tc.boot(id, memfs.New())
	}
	wait(time.Second)
	return tc, tc.leader().node.replica(testQueueID)
}

// startOneOfThree starts one of three replicas, which therefore cannot elect a leader. It also
// returns the data of an entry that stores 20 messages.
func startOneOfThree() (tc *testCluster, r *replica, stores []byte) {
	tc = newTestCluster(1)
	tc.boot(1, memfs.New())
	tc.stopClients()
	stores = batchID{}.append(nil)
	for seq := range uint64(20) {
		stores = (&op{kind: opStore, x: seq + 1, content: content{body: make([]byte, 600)}}).append(stores)
	}
	return tc, tc.at(1).node.replica(testQueueID), stores
}

// receive writes an entry as if a leader had sent it. r.mu must be held.
func (r *replica) receive(index uint64, data []byte) *pb.Entry {
	e := &pb.Entry{Index: &index, Term: new(uint64(1)), Data: data}
	if err := r.storage.Append([]*pb.Entry{e}); err != nil {
		panic(err)
	}
	r.writeEntry(e)
	return e
}

// restartOnlyNode crashes and restarts node 1, and returns its recovered replica.
func (tc *testCluster) restartOnlyNode() *replica {
	wait(time.Second) // until everything is fsynced
	tc.boot(1, tc.crash(1))
	tc.stopClients()
	return tc.at(1).node.replica(testQueueID)
}

// controlEntry returns the data of an entry that settles message 1 and records a delivery of
// message 2.
func controlEntry() []byte {
	return (&op{kind: queue.ControlDelivered,
		x: 2}).append((&op{kind: queue.ControlSettle, x: 1, y: 1}).append(batchID{}.append(nil)))
}

// TestControlRecordsAreRestatedAfterCopies checks that recovery restates control records. The power
// fails after the cleaner has copied messages, while an entry about them is committed but not
// applied. The first restart applies the entry and releases its segment. The second finds only the
// copies, and must still see the entry's effect.
func TestControlRecordsAreRestatedAfterCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, stores := startOneOfThree()
		r.mu.Lock()
		r.hard = hardState{term: 1, commit: 3}
		r.receive(2, stores)
		r.receive(3, controlEntry())
		a := r.n.log.Begin()
		r.appendCopies(a, newReader(stores[1:]))
		r.last.pos = a.Commit()
		r.mu.Unlock()
		tc.restartOnlyNode()
		r = tc.restartOnlyNode()
		if live := r.state.find(1).pos != 0; live ||
			r.state.delivery(2) != (deliveryState{index: 3, unacked: true}) {
			t.Errorf("message 1 is live: %v, want false; message 2 has state %+v, want unacked at index 3",
				live, r.state.delivery(2))
		}
		tc.crash(1)
	})
}

// TestSnapshotDiscardsUncommittedEntries checks that a snapshot from a later leader discards an
// uncommitted entry, also after a restart.
func TestSnapshotDiscardsUncommittedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, stores := startOneOfThree()
		r.mu.Lock()
		r.hard = hardState{term: 1, commit: 2}
		r.apply([]*pb.Entry{r.receive(2, stores)})
		r.receive(3, controlEntry())
		r.mu.Unlock()
		v, _ := r.manifest()
		v.index, v.term = 10, 2
		s := snapshotAt(v.index, v.term, r.conf)
		s.Data = v.append(nil)
		r.mu.Lock()
		r.installSnapshot(s)
		r.mu.Unlock()
		v, _ = tc.restartOnlyNode().manifest()
		if len(v.ranges) != 1 || v.ranges[0] != (seqRange{1, 20}) || len(v.deliveries) > 0 {
			t.Errorf("got messages %v with delivery states %v, want 1 to 20 and no states", v.ranges, v.deliveries)
		}
		tc.crash(1)
	})
}

// TestVoteSurvivesRestart checks that a replica remembers its vote across a restart.
func TestVoteSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, _ := startOneOfThree()
		r.withRaft(func() {
			_ = r.raw.Step(&pb.Message{Type: pb.MsgVote.Enum(), From: new(uint64(12)),
				To: &r.self, Term: new(uint64(50)), Index: new(uint64(9)), LogTerm: new(uint64(9))})
		})
		r = tc.restartOnlyNode()
		if r.hard.term != 50 || r.hard.vote != 12 {
			t.Errorf("hard state after the restart is %+v, want a vote for 12 in term 50", r.hard)
		}
		tc.crash(1)
	})
}

// TestUnappliedControlRecordsCountAsLive gives a leader without a quorum more than a segment of
// control records in unapplied entries. The cleaner may rewrite them occasionally, but not
// endlessly.
func TestUnappliedControlRecordsCountAsLive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		at := r.nodeOf[r.self]
		for _, tn := range tc.running() {
			if tn.id != at {
				tc.crash(tn.id)
			}
		}
		tc.stopClients()
		fs, busy := tc.at(at).fs, atomic.Bool{}
		maxCalls := fs.Calls() + 2000
		fs.SetFault(func(call int, _, _ string) error {
			if call > maxCalls { // otherwise virtual time would stand still
				busy.Store(true)
				return memfs.ErrPowerCut
			}
			return nil
		})
		r.withRaft(func() {
			for range 8 {
				data := batchID{}.append(nil)
				for seq := range uint64(1000) {
					data = (&op{kind: queue.ControlRequeue, x: 1<<40 + seq, y: 1 << 22}).append(data)
				}
				if err := r.raw.Propose(data); err != nil {
					t.Error(err)
				}
				r.processReady()
			}
		})
		wait(2 * time.Second)
		if busy.Load() {
			t.Error("the cleaner rewrites the same entries endlessly")
		}
		tc.crash(at)
	})
}

// TestQueueOpensAfterEarlierEntriesCommit checks that a queue is reopened only after all entries of
// the previous leadership are committed. Otherwise sequence numbers would be reused.
func TestQueueOpensAfterEarlierEntriesCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tn := tc.at(r.n.opts.NodeID)
		for _, p := range tn.out {
			p.hold(true)
		}
		wait(300 * time.Millisecond)
		r.withRaft(func() { r.endLeadership(r.lead) })
		wait(300 * time.Millisecond)
		if tc.leader() != nil {
			t.Error("the queue was reopened while entries of the previous leadership were in flight")
		}
		for _, p := range tn.out {
			p.hold(false)
		}
		wait(time.Second)
		if tc.leader() == nil {
			t.Error("the queue was not reopened")
		}
		tc.verifyAndStop(t)
	})
}

// TestSequenceNumbersAreNotReused checks that a new message never gets the sequence number of a
// settled one. The old settlement would remove the new message too.
func TestSequenceNumbersAreNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		next := r.state.nextSeq
		r.withRaft(func() {
			end := (&op{kind: queue.ControlSettle, x: 1, y: next - 1}).append(batchID{}.append(nil))
			if err := r.raw.Propose(end); err != nil {
				t.Error(err)
			}
			r.processReady()
			r.endLeadership(r.lead)
		})
		wait(time.Second)
		b := queue.NewBatch()
		b.Publish(newMessage(tc.history.publish(tc.at(r.n.opts.NodeID)), 10), []*queue.Queue{r.lead.q})
		b.Commit(leaderLog{lead: r.lead})
		wait(time.Second)
		if r.state.find(next).pos == 0 {
			t.Errorf("the message after sequence number %d did not get number %d", next-1, next)
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// TestCleanerRewritesUnappliedEntries checks that an unapplied entry is rewritten whole when the
// cleaner reaches it. Recovery would treat a copy of a single record as committed.
func TestCleanerRewritesUnappliedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, stores := startOneOfThree()
		r.mu.Lock()
		r.receive(2, stores)
		old, end := r.unappliedByIndex[2].stores, r.last.pos
		r.mu.Unlock()
		r.n.Relocate(old[3].pos, []uint64{testQueueID, old[3].seq}, func([]uint64) uint64 {
			t.Error("a record of an unapplied entry was moved without its entry")
			return old[3].pos
		})
		for _, p := range r.unappliedByIndex[2].stores {
			if p.pos <= end {
				t.Fatalf("message %d is still at %d", p.seq, p.pos)
			}
		}
		if r = tc.restartOnlyNode(); len(r.unappliedByIndex) != 1 || len(r.unappliedByIndex[2].stores) != len(old) {
			t.Errorf("recovery found %d unapplied entries, want 1 with all its messages", len(r.unappliedByIndex))
		}
		tc.crash(1)
	})
}

// TestResponsesWaitForEarlierCommits checks that a response waits until all earlier entries are
// committed, so a client that gets one knows that its earlier acks are safe.
func TestResponsesWaitForEarlierCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		tn := tc.at(r.nodeOf[r.self])
		for _, p := range tn.out {
			p.hold(true)
		}
		leaderLog{lead: r.lead}.Begin().Commit()
		var answered atomic.Bool
		tn.node.Remote(testQueueID, "/", "work").Call(queue.RequestTouch, false, false,
			func(int, int, error) { answered.Store(true) })
		wait(300 * time.Millisecond)
		if answered.Load() {
			t.Error("got a response before the earlier entries were committed")
		}
		for _, p := range tn.out {
			p.hold(false)
		}
		wait(time.Second)
		if !answered.Load() {
			t.Error("got no response")
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// TestRestartedNodeGetsNoStaleResponses checks that a node that restarts with batches in flight
// gets no responses to them. It restarts its batch numbers, and would take such a response as the
// confirm of a new batch that could still be lost.
func TestRestartedNodeGetsNoStaleResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		o, id := r.lead, 1+r.nodeOf[r.self]%3
		s := o.sessions[id]
		tc.boot(id, tc.crash(id))
		wait(time.Second)
		if err := s.Send(0, func(dst []byte) []byte { return dst }); err == nil {
			t.Error("the restarted node got a response from its previous session")
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// TestEarlierLeadershipCannotAppend checks that a goroutine that still has the queue of an earlier
// leadership cannot append, even if the node leads again in the same term.
func TestEarlierLeadershipCannotAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		old := r.lead
		r.withRaft(func() { r.endLeadership(old) })
		wait(time.Second)
		if r.lead == old || r.lead == nil || r.hard.term != old.epoch.term {
			t.Fatal("the queue was not reopened in the same term")
		}
		before := r.last.index
		b := queue.NewBatch()
		b.Publish(newMessage(tc.history.publish(tc.at(r.n.opts.NodeID)), 10), []*queue.Queue{old.q})
		b.Commit(leaderLog{lead: old})
		if r.last.index != before {
			t.Error("the replica accepted an entry from a leadership that has ended")
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// TestQueueDoesNotOpenWithOlderDefinitions checks that a node with older definitions than the
// previous leader does not open the queue. With an outdated limit it would drop messages.
func TestQueueDoesNotOpenWithOlderDefinitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.staleMetadata.Store(true)
		tc.crash(r.n.opts.NodeID)
		wait(time.Second)
		if tc.leader() != nil {
			t.Error("a node with stale definitions opened the queue")
		}
		tc.staleMetadata.Store(false)
		wait(time.Second)
		if tc.leader() == nil {
			t.Error("the queue was not opened after the definitions caught up")
		}
		for _, tn := range tc.running() {
			tc.crash(tn.id)
		}
	})
}

// isolate partitions a node from the others, or heals that partition.
func (tc *testCluster) isolate(node uint64, yes bool) {
	for _, tn := range tc.running() {
		for _, p := range tn.out {
			if tn.id == node || p.to.id == node {
				p.hold(yes)
			}
		}
		if tn.id != node {
			tn.node.SetPeerSuspect(node, yes)
		}
	}
}

// TestReelectedLeaderIgnoresLostRound checks that a re-elected leader does not wait for a round or
// a membership change that was discarded when it lost leadership.
func TestReelectedLeaderIgnoresLostRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		old := r.n.opts.NodeID
		tc.isolate(old, true)
		for range 100 {
			leaderLog{lead: r.lead}.Begin().Commit()
		}
		r.withRaft(func() { r.propose(true) })
		rs := slices.Clone(tc.queue.Replicas) // also propose a membership change that will be discarded
		rs[old%3] = Replica{Node: old%3 + 1, ID: 21, Added: true}
		r.mu.Lock()
		r.setDefinition(&Queue{Replicas: rs})
		r.mu.Unlock()
		wait(time.Second)
		if r.pendingConfIndex < 100 {
			t.Fatal("the leader has not proposed the membership change")
		}
		r.mu.Lock()
		r.setDefinition(&tc.queue)
		r.mu.Unlock()
		tc.isolate(old, false)
		wait(time.Second)
		now := tc.leader()
		if now == nil || now.id == old {
			t.Fatal("no other node became the leader")
		}
		tc.transfer(now.id, old)
		wait(time.Second)
		if now = tc.leader(); now == nil || now.id != old {
			t.Fatal("the old leader was not re-elected")
		}
		leaderLog{lead: r.lead}.Begin().Commit()
		wait(time.Second)
		r.withRaft(func() {
			if r.applied != r.last.index {
				t.Errorf("entries up to %d of %d are committed", r.applied, r.last.index)
			}
		})
		tc.replicate(rs...)
		if tc.awaitConvergence() == nil {
			t.Errorf("a later membership change did not complete: %q", tc.violations)
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// TestQuiescedGroupKeepsLeaderAndFailsOver checks that an idle group quiesces, keeps its leader,
// and still fails over promptly.
func TestQuiescedGroupKeepsLeaderAndFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, _ := startThreeNodes()
		pause(2 * time.Second)
		for _, tn := range tc.running() {
			tn.stopClient()
		}
		pause(time.Minute)
		leader, term := tc.leader(), uint64(0)
		for _, tn := range tc.running() {
			r := tn.node.replica(testQueueID)
			r.mu.Lock()
			if r.ticking {
				t.Errorf("node %d has not quiesced", tn.id)
			}
			term = max(term, r.hard.term)
			r.mu.Unlock()
		}
		pause(time.Minute)
		if now := tc.leader(); now != leader || now.node.replica(testQueueID).hard.term != term {
			t.Error("the leader or the term changed in an idle group")
		}
		tc.crash(leader.id)
		pause(time.Second)
		if tc.leader() == nil || len(tc.violations) > 0 {
			t.Errorf("no new leader was elected after the leader crashed: %q", tc.violations)
		}
		for _, tn := range tc.running() {
			tc.crash(tn.id)
		}
	})
}

// TestEmptyEntriesWaitForThePass stops the queue between a delivery and the append that records it. An entry that
// was committed at that point would release the delivery too early, and under an index that no claim matches.
func TestEmptyEntriesWaitForThePass(t *testing.T) {
	for name, commit := range map[string]func(*leadership){
		"batch without effect": func(l *leadership) {
			(&peerClients{lead: l, node: 9, incarnation: 1}).StoreBatch(1, queue.NewBatch(), false,
				func([]uint32, bool) {})
		},
		"first consumer": func(l *leadership) { l.setUsed(true) },
		"policy change": func(l *leadership) {
			l.r.mu.Lock()
			defer l.r.mu.Unlock()
			l.requiredMetadataIndex = l.r.n.opts.MetadataIndex()
			l.r.logMetadataIndex()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc, r := startThreeNodes()
				tc.stopClients()
				wait(2 * time.Second)
				l, before := r.lead, r.last.index
				appended := func() bool {
					r.mu.Lock()
					defer r.mu.Unlock()
					return r.last.index > before
				}
				l.q.WithLock(func() {
					go commit(l)
					for range 20_000 { // synctest.Wait does not return while a goroutine waits for the mutex
						runtime.Gosched()
					}
					if appended() {
						t.Error("the entry was appended in the middle of a pass")
					}
				})
				if synctest.Wait(); !appended() {
					t.Error("the entry was not appended after the pass")
				}
				for id := uint64(1); id <= 3; id++ {
					tc.crash(id)
				}
			})
		})
	}
}

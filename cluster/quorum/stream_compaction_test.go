package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/queue"
)

// startCompactedFollower returns a replica with five messages whose leader never appears.
func startCompactedFollower(t *testing.T) *streamReplica {
	n := startStreamNode(t, nil)
	n.UpdateQueue(Queue{ID: testQueueID, InitialLeader: 2, Stream: &stream.Limits{Compacted: true},
		Replicas: []Replica{{Node: 2, ID: 11}, {Node: 1, ID: 12}}})
	synctest.Wait()
	s := n.replica(testQueueID).stream
	if err := s.store.Append(new((&stream.Batch{Count: 5, Format: stream.FormatGap}).Record(nil))); err != nil {
		t.Fatal(err)
	}
	s.r.withRaft(func() { s.r.state.nextSeq = 6; s.onApplied() })
	return s
}

func TestFollowerCompactsOnlyWithCompleteOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startCompactedFollower(t)
		copied := stream.Batch{Offset: 5, Count: 4, Format: stream.FormatGap}
		if err := s.store.Append(new(copied.Record(nil))); err != nil {
			t.Fatal(err)
		}
		expect := func(want uint64, when string) {
			s.r.withRaft(s.onApplied)
			if s.serveOrder(9); s.store.Progress().Target != want {
				t.Errorf("%s, the replica has %+v, want the target %d", when, s.store.Progress(), want)
			}
		}
		expect(5, "during the copy")
		s.r.withRaft(func() { s.r.state.nextSeq, s.mixedUntil = 10, s.r.applied+1; s.passState() })
		expect(5, "after a snapshot that lacks state records")
		s.r.withRaft(func() { s.mixedUntil-- })
		expect(9, "with their successors")
	})
}

// idleQueue is the clock and the scheduler of a queue that never runs.
type idleQueue struct {
	clocks.Clock
	queue.Scheduler
}

func (idleQueue) Now() time.Time { return time.Now() }

// ScheduleTick ignores the timers of a queue that has finished its restore.
func (idleQueue) ScheduleTick(*queue.Queue, time.Time) {}

// noLoss is the queue.LossKeeper of a node that has lost nothing.
type noLoss struct{ queue.LossKeeper }

func (noLoss) Loss() stream.Loss        { return stream.Loss{} }
func (noLoss) OutcomesLost(uint64, int) {}

func TestForcedLeaderHoldsUnknownOutcomes(t *testing.T) {
	for want, prepare := range map[uint64]func(*streamReplica){
		7: func(*streamReplica) {},
		6: func(s *streamReplica) { s.r.state.nextSeq = 7 },
		5: func(s *streamReplica) { s.mixedUntil = 99 },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := startCompactedFollower(t)
			for offset := uint64(5); offset < 7; offset++ { // of the producer 0
				b := stream.Batch{Offset: offset, Count: 1, Format: stream.FormatKafka,
					Data: make([]byte, records.HeaderSize)}
				if err := s.store.Append(new(b.Record(nil))); err != nil {
					t.Fatal(err)
				}
			}
			s.r.n.opts.UsesTransactions = func() bool { return true }
			q := queue.New(queue.Options{Arguments: queue.Arguments{Type: "stream"}, Replicated: true,
				Clock: idleQueue{}, Scheduler: idleQueue{}, Retention: &queue.RetentionOptions{Losses: noLoss{}}})
			var unknown stream.Range
			s.r.withRaft(func() { s.r.state.nextSeq = 8; prepare(s); unknown = s.restoreLeader(q) })
			if s.unchecked != (want < 7) {
				t.Errorf("with the unknown outcomes %v, the replica refuses readers: %t", unknown, s.unchecked)
			}
			if s.finishLeader(q, unknown); s.store.Status().Stable != want || s.unchecked {
				t.Errorf("the stable offset is %d, want %d", s.store.Status().Stable, want)
			}
		})
	}
}

// cleanRecord returns the state record of a stream.Purge.Clean.
func cleanRecord(below byte) *op {
	attr := append([]byte{8, 13, below, 0, 0, 0, 0, 0, 0, 0, 5}, "clean"...)
	return &op{x: queue.StreamStateBase + 1, content: content{attr: attr}}
}

func TestRevertedReplicaIsReplaced(t *testing.T) {
	for how, learn := range map[string]func(*streamReplica, *op){
		"entry": (*streamReplica).apply,
		"snapshot": func(s *streamReplica, o *op) {
			s.r.state.store(o.x, record{pos: 1}, o.attr)
			s.passState()
		},
	} {
		for copied, want := range map[uint64]bool{3: true, 4: false} {
			synctest.Test(t, func(t *testing.T) {
				s, replaced := startCompactedFollower(t), false
				s.serveOrder(5)
				s.r.withRaft(func() {
					s.copiedClean = copied
					learn(s, cleanRecord(4))
					replaced = s.r.corruptErr != nil
				})
				s.store.SetLimits(s.limits)
				if s.serveOrder(5); replaced != want || (s.store.Progress().Target == 0) != want {
					t.Errorf("%s, clean below %d: replaced is %t, %+v", how, copied, replaced, s.store.Progress())
				}
			})
		}
	}
}

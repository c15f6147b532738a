package quorum

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/stream"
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
		order := func(ahead uint64) (o compactionOrder) {
			s.r.withRaft(func() { o = compactionOrder{5, s.r.applied + ahead, s.term(), s.token} })
			return o
		}
		expect := func(o compactionOrder, want uint64, what string) {
			if s.serveOrder(o); s.store.Progress().Target != want {
				t.Errorf("%s: the replica has %+v, want the target %d", what, s.store.Progress(), want)
			}
		}
		before := order(0)
		expect(before, 5, "an order at the applied index")
		s.r.withRaft(s.passState)
		expect(before, 0, "an order from before a snapshot")
		expect(order(1), 0, "an order at a later index")
	})
}

func TestReplicaThatHasMissedTombstonesIsReplaced(t *testing.T) {
	for purge, diverged := range map[uint64]bool{5: false, 6: true} {
		synctest.Test(t, func(t *testing.T) {
			s := startCompactedFollower(t)
			s.r.n.opts.Fetch = func(uint64, []byte) ([]byte, error) {
				return appendNumbers(nil, 11, 0, 9, purge, 0), nil
			}
			if _, err := s.r.copyMessages(2, 9); errors.Is(err, stream.ErrDiverged) != diverged {
				t.Errorf("with tombstones from offset %d on, the catch-up returns %v", purge, err)
			}
		})
	}
}

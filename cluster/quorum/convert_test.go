package quorum

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// TestConvertTakesOverRecords converts a running queue that shares records with another queue. It
// checks that the message store accounts for every record, that the cleaner moves them, and that a
// restart arrives at the same messages and deliveries.
func TestConvertTakesOverRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, fs := newTestCluster(1), memfs.New()
		definition := Queue{ID: testQueueID, Replicas: []Replica{{Node: 1, ID: testQueueID}}}
		open := func(own *standaloneBroker, incarnation uint64, replicated ...Queue) *Node {
			n := New(Options{NodeID: 1, Incarnation: incarnation, MetadataIndex: tc.metadataIndex,
				IsForgotten: tc.isForgotten, Logger: discardLogger})
			n.SetBroker(&testNode{tc: tc, Owner: own})
			for _, q := range replicated {
				n.UpdateQueue(q)
			}
			if err := own.open(fs, incarnation, n); err != nil {
				t.Fatal(err)
			}
			n.RestoreReplicas(own.Log, false)
			own.finishRestore()
			return n
		}
		own := newStandaloneBroker("classic", testQueueID, otherQueueID)
		n, q := open(own, 1), own.queues[testQueueID]
		fillForConversion(own)
		for from := uint64(1); from != 0; {
			var err error
			if from, err = q.Persist(from); err != nil {
				t.Fatal(err)
			}
		}
		if !n.Convert(q) || q.Remote() == nil {
			t.Fatal("the queue was not converted")
		}
		want := contentsOf(t, n)
		if len(want) != 38 || want[0] != "3: delivered true, unacknowledged true" ||
			want[2] != "5: delivered false, unacknowledged false" {
			t.Errorf("the replica has %q", want)
		}
		first := n.replica(testQueueID).state.find(5).pos
		churn(own)
		if err := own.Audit(); err != nil || n.replica(testQueueID).state.find(5).pos == first {
			t.Errorf("the cleaner has not moved the records: %v", err)
		}
		if err := own.Close(); err != nil {
			t.Fatal(err)
		}
		own = newStandaloneBroker("classic", otherQueueID)
		if got := contentsOf(t, open(own, 2, definition)); !slices.Equal(got, want) {
			t.Errorf("after a restart the replica has %q, want %q", got, want)
		}
		_ = own.Close()
	})
}

// fillForConversion publishes 40 messages to both queues, every other one transient. A getter takes
// four and acknowledges two.
func fillForConversion(own *standaloneBroker) {
	q, b := own.queues[testQueueID], queue.NewBatch()
	for i := range uint64(40) {
		m := newMessage(i+1, 100)
		m.Persistent = i%2 == 0
		b.Publish(m, slices.Collect(maps.Values(own.queues)))
	}
	b.Commit(own)
	g := q.NewGetter()
	for range 4 {
		q.Get(g, false, func(queue.Delivery, int, bool) {})
	}
	b.Settle(g, 1, 2)
	b.Commit(own)
}

// churn fills and purges the other queue, so that the cleaner reclaims the old segments.
func churn(own *standaloneBroker) {
	other, b := own.queues[otherQueueID], queue.NewBatch()
	for range 200 {
		b.Publish(newMessage(1, 4000), []*queue.Queue{other})
		b.Commit(own)
		other.Purge()
		wait(100 * time.Millisecond)
	}
}

// contentsOf describes the messages of the replica, and checks that each record has the right body.
func contentsOf(t *testing.T, n *Node) (all []string) {
	t.Helper()
	state := n.replica(testQueueID).state
	state.each(func(seq uint64, at record) {
		if c, err := n.readContent(at.pos, at.size); err != nil || !slices.Equal(c.body, newMessage(seq, 100).Body) {
			t.Errorf("message %d has the wrong body: %v", seq, err)
		}
		all = append(all, fmt.Sprintf("%d: delivered %v, unacknowledged %v", seq,
			at.flags&queue.FlagDelivered != 0, state.delivery(seq).unacked))
	})
	return all
}

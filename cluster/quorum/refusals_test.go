package quorum

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

func TestRefusalsAreExactOrUnknown(t *testing.T) {
	tags, rs := []uint32{1, 2, 3, 1 << 31}, refusalsFrom(1)
	want := [][]uint32{nil, {1, 2}, {1, 3, 1 << 31}}
	for newest := uint64(1); newest <= 200; newest++ {
		rs = rs.add(newest, want[newest%3])
		for batch := uint64(1); batch <= newest; batch++ {
			got, covered := rs.of(batch, tags)
			if covered && !slices.Equal(got, want[batch%3]) || !covered && newest-batch < 20 {
				t.Fatalf("batch %d of %d: refused %v, covered %v", batch, newest, got, covered)
			}
		}
	}
	if len(rs) > maxRefusalBytes+2 || rs.trim(200+maxRefusalAge) != refusalsFrom(201) {
		t.Errorf("the limits are not enforced: %q", rs)
	}
}

// startWithClientNode starts an idle queue with its only replica on node 1, and returns its proxy on node 2.
func startWithClientNode(arguments message.Table) (*testCluster, *queue.Queue) {
	tc := newTestCluster(1)
	tc.noClients, tc.arguments, tc.queue.Replicas = true, arguments, tc.queue.Replicas[:1]
	for id := uint64(1); id <= 3; id++ {
		tc.boot(id, memfs.New())
	}
	wait(time.Second)
	return tc, queue.NewProxy(queue.Options{ID: testQueueID, Clock: testkit.SystemClock{}},
		tc.at(2).node.Remote(testQueueID, "/", "work"))
}

// publishTags publishes one batch, and waits for a moment.
func publishTags(q *queue.Queue, tags ...uint32) *queue.PendingWrite {
	b := queue.NewBatch()
	for _, tag := range tags {
		m := newMessage(uint64(tag), 0)
		m.Tag = tag
		b.Publish(m, []*queue.Queue{q})
	}
	b.Commit(nil)
	wait(100 * time.Millisecond)
	return b.PendingWrite()
}

// The responses to three batches are lost, and the next leadership has no length limit.
func TestResentBatchesKeepTheirOutcome(t *testing.T) {
	reopen := func(tc *testCluster) {
		r := tc.at(1).node.replica(testQueueID)
		r.withRaft(func() { r.endLeadership(r.lead); r.unquiesce() })
	}
	for name, change := range map[string]func(*testCluster){
		"restart":  func(tc *testCluster) { tc.boot(1, tc.crash(1)) },
		"reopened": reopen,
		"snapshot": func(tc *testCluster) { tc.replicate(Replica{Node: 3, ID: 13, Added: true}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc, q := startWithClientNode(message.Table{{Name: "x-max-length", Value: int32(1)},
					{Name: "x-overflow", Value: "reject-publish"}})
				defer tc.crashAll()
				l := tc.at(1).node.activeLeadership(testQueueID)
				l.barrier.close()
				writes := []*queue.PendingWrite{publishTags(q, 1), publishTags(q, 2, 3, 4), publishTags(q, 5)}
				ready, _, _ := l.q.Counts()
				tc.arguments = nil
				change(tc)
				wait(10 * time.Second)
				for i, want := range [][]uint32{nil, []uint32{1, 2, 3, 4}[ready:], {5}} {
					refused, failed, done := writes[i].Result()
					if !done || failed || !slices.Equal(refused, want) {
						t.Errorf("batch %d: done %v, failed %v, refused %v, want %v", i, done, failed, refused, want)
					}
				}
			})
		})
	}
}

// limitedSink accepts a fixed number of deliveries.
type limitedSink struct{ room int }

func (s *limitedSink) Deliver(ds []queue.Delivery) int {
	n := min(s.room, len(ds))
	s.room -= n
	return n
}
func (*limitedSink) Cancelled()  {}
func (*limitedSink) Admit() bool { return true }

// A consumer has received one message, its node buffers a second, and a third is in flight.
func TestOnlyReceivedDeliveriesCount(t *testing.T) {
	for name, end := range map[string]func(*testCluster, *queue.Consumer){
		"failover": func(tc *testCluster, _ *queue.Consumer) { tc.boot(1, tc.crash(1)) },
		"cancel":   func(_ *testCluster, c *queue.Consumer) { c.Cancel() },
		"release":  func(_ *testCluster, c *queue.Consumer) { c.Release() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc, q := startWithClientNode(message.Table{{Name: "x-queue-type", Value: "quorum"},
					{Name: "x-delivery-limit", Value: int32(0)}})
				defer tc.crashAll()
				attached := make(chan *queue.Consumer, 1)
				q.AttachAsync(queue.ConsumerOptions{Sink: &limitedSink{1}},
					func(c *queue.Consumer, _ error) { attached <- c })
				c := <-attached
				c.Start()
				publishTags(q, 1, 2)
				tc.at(1).out[2].hold(true)
				publishTags(q, 3)
				end(tc, c)
				tc.at(1).out[2].hold(false)
				wait(2 * time.Second)
				c.Release()
				wait(time.Second)
				if ready, _, _ := tc.at(1).node.activeLeadership(testQueueID).q.Counts(); ready != 2 {
					t.Errorf("%d messages are left, want 2", ready)
				}
			})
		})
	}
}

func TestLostNodeCountsNoDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, q := startWithClientNode(message.Table{{Name: "x-queue-type", Value: "quorum"},
			{Name: "x-delivery-limit", Value: int32(0)}})
		defer tc.crashAll()
		attached := make(chan *queue.Consumer, 1)
		q.AttachAsync(queue.ConsumerOptions{Sink: &limitedSink{}}, func(c *queue.Consumer, _ error) { attached <- c })
		(<-attached).Start()
		publishTags(q, 1, 2)
		tc.boot(2, tc.crash(2))
		wait(2 * time.Second)
		if ready, _, _ := tc.at(1).node.activeLeadership(testQueueID).q.Counts(); ready != 2 {
			t.Errorf("%d messages are left, want 2", ready)
		}
	})
}

func TestPendingDeletionFailsPublishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, q := startWithClientNode(nil)
		defer tc.crashAll()
		tc.at(1).node.opts.PendingDeletion = func(*queue.Queue) func(func(bool)) {
			return func(then func(bool)) { then(false) }
		}
		if _, failed, _ := publishTags(q, 1).Result(); !failed {
			t.Error("a queue that may be deleted has confirmed a message")
		}
	})
}

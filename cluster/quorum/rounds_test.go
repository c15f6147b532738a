package quorum

import (
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// startSlowRounds starts an idle queue whose rounds take 2 ms, and returns its proxy on the leader's node.
func startSlowRounds(arguments message.Table) (*testCluster, *replica, *queue.Queue) {
	tc := newTestCluster(1)
	tc.noClients, tc.arguments, tc.lag = true, arguments, 0
	for id := uint64(1); id <= 3; id++ {
		tc.boot(id, memfs.New())
	}
	wait(5*time.Second + time.Millisecond)
	tn := tc.leader()
	tn.node.mu.Lock()
	for node, p := range tn.out {
		tn.node.peers[node].sender = &tappedLink{pipe: p, bulkDelay: 2 * time.Millisecond}
	}
	tn.node.mu.Unlock()
	return tc, tn.node.replica(testQueueID),
		queue.NewProxy(queue.Options{ID: testQueueID, Clock: testkit.SystemClock{}},
			tn.node.Remote(testQueueID, "/", "work"))
}

// publishSingly sends one batch for each message, as separate clients would. All have the tag 7.
func publishSingly(q *queue.Queue, messages int) (writes []*queue.PendingWrite) {
	for i := range messages {
		b, m := queue.NewBatch(), newMessage(uint64(i), 0)
		m.Tag = 7
		b.Publish(m, []*queue.Queue{q})
		b.Commit(nil)
		writes = append(writes, b.PendingWrite())
		wait(time.Microsecond)
	}
	return writes
}

func startConsumer(q *queue.Queue) *queue.Consumer {
	attached := make(chan *queue.Consumer, 1)
	q.AttachAsync(queue.ConsumerOptions{Sink: &limitedSink{1000}}, func(c *queue.Consumer, _ error) { attached <- c })
	c := <-attached
	c.Start()
	return c
}

func acknowledge(c *queue.Consumer, id uint64) *queue.PendingWrite {
	b := queue.NewBatch().Deferrable()
	b.Settle(c, id, id)
	b.Commit(nil)
	return b.PendingWrite()
}

func countDone(writes ...*queue.PendingWrite) (n int) {
	for _, w := range writes {
		if _, _, done := w.Result(); done {
			n++
		}
	}
	return n
}

func TestConcurrentPublishesShareAnEntryAndWaitNoLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, q := startSlowRounds(nil)
		defer tc.crashAll()
		startConsumer(q)
		synctest.Wait()
		before := r.last.index
		writes := publishSingly(q, 50)
		if wait(2 * time.Millisecond); countDone(writes...) != 2 {
			t.Errorf("the two overlapping rounds have confirmed %d messages", countDone(writes...))
		}
		if wait(2 * time.Millisecond); countDone(writes...) != 50 || r.last.index-before > 8 {
			t.Errorf("the next round has confirmed %d messages, in %d entries", countDone(writes...), r.last.index-before)
		}
	})
}

func TestConfirmOvertakesOnlyFewDeliveries(t *testing.T) {
	for _, c := range []struct {
		size, overtaking int
		deposed          bool
	}{{0, 1, false}, {0, 1, true}, {maxOvertakenBytes, 0, false}, {maxOvertakenBytes, 0, true}} {
		synctest.Test(t, func(t *testing.T) {
			tc, r, q := startSlowRounds(nil)
			defer tc.crashAll()
			startConsumer(q)
			synctest.Wait()
			first := publishSingly(q, 1)
			wait(time.Millisecond)
			b := queue.NewBatch()
			b.Publish(newMessage(1, c.size), []*queue.Queue{q})
			b.Commit(nil)
			if wait(time.Millisecond); countDone(first...) != c.overtaking {
				t.Errorf("%d confirms have overtaken a delivery of %d bytes", countDone(first...), c.size)
			}
			if !c.deposed {
				if wait(2 * time.Millisecond); countDone(first[0], b.PendingWrite()) != 2 {
					t.Error("a confirm is still held after the delivery")
				}
				return
			}
			r.n.activeLeadership(testQueueID).barrier.close()
			if synctest.Wait(); countDone(first...) != 1 {
				t.Error("the end of the leadership has dropped the confirm of a committed batch")
			}
			if countDone(b.PendingWrite()) != 0 {
				t.Error("the end of the leadership has completed an uncommitted batch")
			}
		})
	}
}

// With 300 batches, the refusals overflow, and some resent batches fail.
func TestGatheredBatchesKeepTheirOwnOutcome(t *testing.T) {
	for _, c := range []struct {
		batches, limit int
		resent         bool
	}{{30, 20, false}, {30, 20, true}, {300, 7, true}, {300, 8, true}} {
		synctest.Test(t, func(t *testing.T) {
			tc, r, q := startSlowRounds(message.Table{{Name: "x-max-length", Value: int32(c.limit)},
				{Name: "x-overflow", Value: "reject-publish"}})
			defer tc.crashAll()
			if c.resent {
				r.lead.barrier.close()
			}
			writes := publishSingly(q, c.batches/2)
			wait(time.Second)
			writes = append(writes, publishSingly(q, c.batches/2)...)
			wait(time.Second)
			r.withRaft(func() { r.endLeadership(r.lead); r.unquiesce() })
			wait(time.Second)
			stored := r.n.Messages(testQueueID)
			for i, w := range writes {
				var want []uint32
				if i >= stored {
					want = []uint32{7}
				}
				refused, failed, done := w.Result()
				if !done || failed && c.batches < 300 || !failed && !slices.Equal(refused, want) {
					t.Fatalf("%+v, batch %d: done %v, failed %v, refused %v", c, i, done, failed, refused)
				}
			}
		})
	}
}

func TestAcknowledgementsJoinTheNextEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, q := startSlowRounds(nil)
		defer tc.crashAll()
		c := startConsumer(q)
		publishTags(q, 1)
		before := r.last.index
		for id := uint64(1); id <= 100; id++ {
			w := acknowledge(c, id)
			if wait(time.Millisecond); countDone(w) > 0 {
				t.Fatal("an acknowledgement is complete before it is committed")
			}
			publishSingly(q, 1)
			wait(3 * time.Millisecond)
		}
		w := acknowledge(c, 101)
		wait(2*beatInterval + slowRoundDelay)
		entries, left := r.last.index-before, r.n.Messages(testQueueID)
		if entries != 101 || left > 0 || countDone(w) == 0 {
			t.Errorf("%d entries, %d messages left, %d done", entries, left, countDone(w))
		}
		var sent int64
		for node := range tc.leader().out {
			sent += r.n.sender(node).(*tappedLink).immediate.Load()
		}
		if sent > 130 {
			t.Errorf("the two followers got %d MsgApps, but one of them needs only two per beat", sent)
		}
	})
}

func TestCleanStopKeepsCarriedAcknowledgements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, q := startSlowRounds(nil)
		defer tc.crashAll()
		c := startConsumer(q)
		publishTags(q, 1)
		before := r.last.index
		acknowledge(c, 1)
		if r.n.Close(); r.last.index != before+1 {
			t.Error("the settlement was not written")
		}
	})
}

func TestLazyFollowerReplacesAStalledOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, q := startSlowRounds(nil)
		defer tc.crashAll()
		for _, p := range tc.leader().out {
			for range 3 {
				publishSingly(q, 1)
				wait(3 * time.Millisecond)
			}
			p.hold(true)
			r.n.sendNextRoundToAll.Store(false)
			w := publishSingly(q, 1)
			if wait(2*slowRoundDelay + 2*time.Millisecond); countDone(w...) == 0 {
				t.Error("the confirm waits for the stalled follower")
			}
			p.hold(false)
		}
	})
}

func TestLargePassKeepsTheOrderOfEachReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, _, _ := startSlowRounds(nil)
		defer tc.crashAll()
		inputs, got := make([]int, 10*minParallelWork), make([][]int, 3)
		for i := range inputs {
			inputs[i] = i
		}
		runPass(inputs, func(i int) *replica { return tc.at(uint64(i%3 + 1)).node.replica(testQueueID) },
			func(i int) { got[i%3] = append(got[i%3], i) }, true)
		if len(slices.Concat(got...)) != len(inputs) ||
			slices.ContainsFunc(got, func(s []int) bool { return !slices.IsSorted(s) }) {
			t.Errorf("the replicas got %v", got)
		}
	})
}

func TestBlockedWorkersStopNoOtherQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, q := startSlowRounds(nil)
		defer tc.crashAll()
		for range max(runtime.GOMAXPROCS(0), workersPerPool) {
			r.n.clientWork.add(func() { <-r.n.stop })
		}
		writes := publishSingly(q, 50)
		if wait(time.Second); countDone(writes...) != 50 {
			t.Errorf("%d of 50 messages are confirmed", countDone(writes...))
		}
	})
}

func TestOverlappingLargeRoundsDoNotStarveGatheredBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, q := startSlowRounds(nil)
		defer tc.crashAll()
		writes := publishSingly(q, 20)
		for range 6 {
			b := queue.NewBatch()
			b.Publish(newMessage(1, maxStagedBytes), []*queue.Queue{r.lead.q})
			b.Commit(nil)
			wait(1500 * time.Microsecond)
		}
		if countDone(writes...) != 20 {
			t.Errorf("%d of 20 messages are confirmed", countDone(writes...))
		}
	})
}

func TestWaiterDuringCallbacksNeedsNoFurtherEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r, _ := startSlowRounds(nil)
		defer tc.crashAll()
		s, ran := &peerClients{lead: r.lead}, false
		r.appendEmptyEntry()
		s.afterCommit(func() { s.afterCommit(func() { ran = true }) })
		if wait(10 * time.Millisecond); !ran {
			t.Error("the second callback did not run")
		}
	})
}

package queue

import (
	"context"
	"testing"
	"time"
)

// A move that exposes more than maxExpireStep expired messages must still publish the message.
func TestMoveSurvivesMassExpiry(t *testing.T) {
	f := newFixture(t, true, table("x-max-in-flight", 1))
	target := f.queue(2, true, nil)
	f.consume(ConsumerOptions{})
	f.publish("in flight", "moved")
	for range maxExpireStep + 10 {
		f.publishTTL("expires", 1000)
	}
	f.sched.advance(2 * time.Second)
	b := NewBatch()
	b.Move(f.q, 2, newMessage("moved", true), []*Queue{target})
	b.Commit(f.log)
	equal(t, []any{b.MoveOutcomes(), f.q.Stats().Ready, target.Stats().Ready}, []any{[]MoveOutcome{MoveDone}, 0, 1})
}

// A group that stays within its rate, but whose bucket is never full, needs only one timer.
func TestGroupTimersDoNotAccumulate(t *testing.T) {
	f := newFixture(t, false, table("x-group-by", "header:key", "x-group-mode", "fair", "x-group-rate", 10,
		"x-group-burst", 10))
	f.consume(ConsumerOptions{NoAck: true})
	for range 5 {
		f.send("m", "key", "a")
	}
	for range 2000 {
		f.sched.advance(100 * time.Millisecond)
		f.send("m", "key", "a")
	}
	if n := len(f.q.state.work.groups.wakes); n > 20 {
		t.Fatalf("%d timers for one group", n)
	}
}

func TestConvertDuringDeadLetterKeepsGroups(t *testing.T) {
	f := newFixture(t, true, table("x-group-by", "header:key", "x-dead-letter-exchange", "dlx"))
	c, _ := f.consume(ConsumerOptions{})
	for _, body := range []string{"a1", "a2", "a3", "b1"} {
		f.send(body, "key", body[:1])
	}
	f.settle(func(b *Batch) { b.Discard(c, 2, 2) })
	equal(t, len(f.q.TakeTasks(10)), 1) // the broker is publishing the dead letter of b1
	c.Release()
	next := newMemoryLog()
	next.end = f.log.end + 1<<20
	equal(t, f.q.Convert(nil, recordingSuccessor{f.log, next}), true)
	f.log = next
	f.crashAndRecover()
	_, sink := f.consume(ConsumerOptions{})
	equal(t, sink.take(), "[a1* b1*]")
}

// stepWallClock changes the wall clock by d, and leaves the queue's monotonic time as it is.
func (f *fixture) stepWallClock(d time.Duration) {
	f.sched.now, f.q.epoch = f.sched.now.Add(d), f.q.epoch.Add(d)
	if at, ok := f.sched.ticks[f.q]; ok {
		f.sched.ticks[f.q] = at.Add(d)
	}
}

func TestClockSetBackDoesNotExpireScheduledMessage(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta", "x-message-ttl", 5000))
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	f.send("m", "eta", f.in(time.Minute))
	f.stepWallClock(-10 * time.Second)
	for range 80 {
		f.sched.advance(time.Second)
	}
	equal(t, sink.take(), "[m]")
}

func TestClockSetForwardReleasesScheduledMessage(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta"))
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	f.send("m", "eta", f.in(time.Hour))
	f.stepWallClock(time.Hour)
	f.sched.advance(4 * time.Minute)
	equal(t, sink.take(), "[m]")
}

func TestStaleFinishHistoryRemovesNothing(t *testing.T) {
	f := newFixture(t, true, nil)
	on := f.q.opt.Arguments.WithPolicy(map[string]any{"history-stream": "h"})
	f.q.Configure(on)
	f.consume(ConsumerOptions{NoAck: true})
	f.publish("a", "b")
	inFlight := f.q.History().Pending(10, nil)
	f.q.Configure(f.q.opt.Arguments.WithPolicy(nil))
	f.q.Configure(on)
	f.publish("c", "d")
	f.q.History().Finish(inFlight)
	equal(t, len(f.q.History().Pending(10, nil)), 2)
}

func TestRequeuesWithGroupsDoNotLeak(t *testing.T) {
	f := newFixture(t, false, table("x-group-by", "header:key"))
	c, _ := f.consume(ConsumerOptions{})
	f.send("a", "key", "a")
	f.send("b", "key", "b")
	f.q.Pause(true)
	f.settle(func(b *Batch) { b.Nack(c, 1, 1) })
	f.q.Reserve(1)
	f.settle(func(b *Batch) { b.Move(f.q, 1, Message{}, nil) }) // or expiry, or a cancellation
	f.q.Pause(false)
	for id := uint64(2); id < 5000; id++ {
		f.settle(func(b *Batch) { b.Nack(c, id, id) })
	}
	if n := len(f.q.state.requeued); n > 2000 {
		t.Fatalf("%d entries for one message", n)
	}
}

func TestHeldMessagesKeepTheirOrder(t *testing.T) {
	f := newFixture(t, true, table("x-queue-type", "quorum"))
	f.q.Configure(f.q.opt.Arguments.WithPolicy(map[string]any{"id-by": "header:id", "cancel-by-publish": true}))
	for _, body := range []string{"1", "2", "3"} {
		f.send(body, "id", "x")
	}
	f.send("other")
	f.send("", "x-cancel-id", "x")
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	f.q.Configure(f.q.opt.Arguments.WithPolicy(nil))
	f.q.TakeTasks(1)
	equal(t, sink.take(), "[other 1 2 3]")
}

// The queue closes, as on a loss of leadership, after the matches have been read.
func TestCancelOnClosedQueueFails(t *testing.T) {
	f := newFixture(t, true, table("x-id-by", "header:id"))
	f.send("m", "id", "x")
	f.log.beforeRead = func() { f.q.Close() }
	if r, err := f.q.CancelByID(context.Background(), "x", false); err == nil && r.Cancelled+r.HeldCount == 0 {
		t.Fatalf("no match and no error: %+v", r)
	}
}

func TestDropHeadWaitsForCancellations(t *testing.T) {
	f := newFixture(t, true, table("x-id-by", "header:id", "x-cancel-by-publish", true, "x-max-length", 2))
	f.send("live")
	f.send("old", "id", "task")
	f.send("", "x-cancel-id", "task")
	f.send("new", "id", "task")
	f.q.TakeTasks(1)
	equal(t, f.drain(), "[live new]")
}

func TestBlockedGroupLeavesDemand(t *testing.T) {
	f := newFixture(t, true, table("x-group-by", "header:key", "x-max-length", 4, "x-max-in-flight", 2))
	var demand bool
	defer f.q.WatchDemand(func(now bool) { demand = now })()
	c, _ := f.consume(ConsumerOptions{})
	demandAfter := func(keys ...string) bool {
		for _, key := range keys {
			f.send("m", "key", key)
		}
		return demand
	}
	equal(t, demandAfter("a", "a"), true)
	equal(t, demandAfter("b", "c"), false) // the queue's own limit holds c back
	f.settle(func(b *Batch) { b.Settle(c, 2, 2) })
	equal(t, demandAfter("a"), true)
	equal(t, demandAfter("a"), false) // drop-head must not lose what the link pulls
}

func TestPurgeDropsOverdueHistory(t *testing.T) {
	f := newFixture(t, true, table("x-history-stream", "h"))
	f.consume(ConsumerOptions{NoAck: true})
	f.publish("overdue")
	f.sched.advance(purgedHistoryAge)
	f.publish("on its way")
	f.q.Purge()
	equal(t, []any{f.q.Stats().HistoryDropped, f.log.liveRefs()}, "[1 1]")
	f.crashAndRecover()
	equal(t, string(f.q.History().Pending(1, nil)[0].Body), "on its way")
}

func TestPendingHistoryIsBoundedInBytes(t *testing.T) {
	s, fx := newState(config{Work: &workConfig{History: true}}, new(blockPools), nil), new(effects)
	for range 5 { // each message expires immediately
		s.Apply(&command{Kind: doEnqueue, Size: maxPendingHistoryBytes / 3}, fx)
	}
	equal(t, []any{s.work.history.pending.n, s.work.counts.historyDropped}, "[3 2]")
}

func (f *fixture) setPolicy(policy map[string]any) {
	f.q.Configure(f.q.opt.Arguments.WithPolicy(policy))
}

// recoverWith replaces the queue by one that has the policy and is recovered from the log.
func (f *fixture) recoverWith(policy map[string]any, clean bool) {
	delete(f.sched.ticks, f.q)
	f.q = f.queue(1, true, f.q.opt.Arguments.Table)
	f.setPolicy(policy)
	f.log.restore(map[uint64]*Queue{1: f.q}, clean)
}

// moveWith is recoverWith from only what Convert hands over.
func (f *fixture) moveWith(policy map[string]any) {
	next := newMemoryLog()
	next.end = f.log.end + 1<<20
	equal(f.t, f.q.Convert(nil, recordingSuccessor{f.log, next}), true)
	f.log = next
	f.recoverWith(policy, true)
}

func TestKeysOutliveTheirPolicy(t *testing.T) {
	policy := map[string]any{"group-by": "header:key", "id-by": "header:id", "history-stream": "h"}
	for name, meanwhile := range map[string]func(f *fixture){
		"other keys": func(f *fixture) { f.setPolicy(map[string]any{"group-by": "type", "id-by": "type"}) },
		"restart":    func(f *fixture) { f.recoverWith(nil, true) },
		"move":       func(f *fixture) { f.moveWith(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, nil)
			f.setPolicy(policy)
			for _, step := range []string{"placed", "paid", "refunded"} {
				f.send(step, "key", "order", "id", step)
			}
			f.setPolicy(nil)
			meanwhile(f)
			f.setPolicy(policy)
			r, _ := f.q.CancelByID(context.Background(), "refunded", false)
			_, sink := f.consume(ConsumerOptions{})
			equal(t, []any{sink.take(), r.Cancelled}, "[[placed] 1]")
			equal(t, f.q.History().Pending(1, nil)[0].PublishedAt.UnixMilli(), f.sched.now.UnixMilli())
		})
	}
}

func TestMarkedMessageIsNotDeliveredAgain(t *testing.T) {
	for name, end := range map[string]func(f *fixture, c *Consumer){
		"acked":      func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Settle(c, 1, 1) }) },
		"rejected":   func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Discard(c, 1, 1) }) },
		"requeued":   func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Reject(c, 1, 1) }) },
		"released":   func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Return(c, 1, 1) }) },
		"recovered":  func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Requeue(c, 1, 1) }) },
		"timeout":    func(f *fixture, c *Consumer) { f.advanceInSteps(2*time.Minute, time.Second) },
		"disconnect": func(f *fixture, c *Consumer) { c.Release() },
		"crash":      func(f *fixture, c *Consumer) { f.relocateAll(); f.recoverWith(nil, true) },
		"move":       func(f *fixture, c *Consumer) { f.moveWith(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, table("x-id-by", "header:id", "x-history-stream", "h", "x-group-by", "header:id",
				"x-dead-letter-exchange", "dlx", "x-message-deduplication", true, "x-delayed-retry-min", 1000,
				"x-delivery-limit", 0, "x-consumer-timeout", 60_000, "x-consumer-timeout-action", "return"))
			f.send("old", "id", "task", dedupHeader, "task")
			c := f.q.NewGetter()
			f.get(c, false)
			r, _ := f.q.CancelByID(t.Context(), "task", true)
			equal(t, []int{r.Cancelled, r.HeldCount, r.Marked}, "[0 1 1]")
			f.send("new", "id", "task", dedupHeader, "task")
			end(f, c)
			equal(t, f.q.History().Pending(1, nil)[0].Result == "cancelled", name != "acked")
			equal(t, f.q.Stats().Cancelled == 1, name != "acked")
			equal(t, []any{f.drain(), f.q.Stats().DeadLetters, f.q.state.waiting()}, "[[new] 0 0]")
		})
	}
}

// Without its policy, an ordered group can deliver several messages. All of them finish before another one starts,
// even an older one, whether or not the queue is recovered in between.
func TestOrderedGroupFinishesAllStartedMessages(t *testing.T) {
	policy := map[string]any{"group-by": "header:key"}
	for _, restart := range []bool{false, true} {
		f := newFixture(t, true, table("x-queue-type", "quorum", "x-schedule-header", "eta"))
		f.setPolicy(policy)
		f.send("scheduled", "key", "k", "eta", f.in(time.Second))
		for _, body := range []string{"a", "b", "c", "d"} {
			f.send(body, "key", "k")
		}
		f.setPolicy(nil)
		c, _ := f.consume(ConsumerOptions{})
		f.setPolicy(policy)
		f.sched.advance(time.Minute)
		f.settle(func(b *Batch) { b.Settle(c, 2, 2) })
		f.settle(func(b *Batch) { b.Settle(c, 1, 1) })
		if c.Release(); restart {
			f.recoverWith(policy, true)
		}
		_, sink := f.consume(ConsumerOptions{NoAck: true})
		equal(t, sink.take(), "[c*#1 d*#1 scheduled]")
	}
}

// A classic queue without ordered groups logs no deliveries. Recovery must not take "b" for the only started message.
func TestOrderedGroupRecoversEarlierDeliveries(t *testing.T) {
	policy, f := map[string]any{"group-by": "header:key"}, newFixture(t, true, nil)
	f.setPolicy(policy)
	f.send("a", "key", "k")
	f.send("b", "key", "k")
	f.setPolicy(nil)
	c, _ := f.consume(ConsumerOptions{})
	f.setPolicy(policy)
	f.settle(func(b *Batch) { b.Nack(c, 2, 2) })
	f.recoverWith(policy, false)
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	equal(t, sink.take(), "[a* b*]")
}

package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// takeDeadLetters finishes all pending dead letters and returns each as "body reason".
func (f *fixture) takeDeadLetters() (got []string) {
	for {
		tasks := f.q.TakeTasks(10)
		if len(tasks) == 0 {
			return got
		}
		f.settle(func(b *Batch) {
			for _, o := range tasks {
				got = append(got, string(o.Content.Body)+" "+o.Reason)
				b.FinishDeadLetter(f.q, o.Seq)
			}
		})
	}
}

// publishTagged publishes messages in one batch, with tags starting at 1, and returns the tags of
// the refused ones.
func (f *fixture) publishTagged(bodies ...string) []uint32 {
	b := NewBatch()
	for i, body := range bodies {
		m := newMessage(body, true)
		m.Tag = uint32(i + 1)
		b.Publish(m, []*Queue{f.q})
	}
	b.Commit(f.log)
	return b.Refused()
}

var dlxArg = message.Field{Name: "x-dead-letter-exchange", Value: ""}

func TestDropHead(t *testing.T) {
	f := newFixture(t, true, append(table("x-max-length", int32(2)), dlxArg))
	equal(t, f.publishTagged("1", "2", "3", "4"), "[]")
	f.checkCounts(2, 0)
	equal(t, f.takeDeadLetters(), "[1 maxlen 2 maxlen]")
	equal(t, f.drain(), "[3 4]")
	equal(t, f.log.liveRefs(), 0)
}

// A queue that keeps overflowing is below its limit after each delivery.
func TestQueueCountsAsFullJustAfterAnOverflow(t *testing.T) {
	for _, overflow := range []string{"drop-head", "reject-publish", "reject-publish-dlx"} {
		for _, limit := range []string{"x-max-length", "x-max-length-bytes"} {
			f := newFixture(t, true, table(limit, int32(2), "x-overflow", overflow))
			f.publish("1")
			equal(t, f.q.Diagnostics().Full, false)
			f.publish("2", "3")
			f.get(f.q.NewGetter(), true)
			equal(t, f.q.Diagnostics().Full, true)
			f.sched.advance(time.Second)
			equal(t, f.q.Diagnostics().Full, false)
			f.publish("4", "5")
			f.q.Purge()
			equal(t, f.q.Diagnostics().Full, false)
		}
	}
}

// TestDropHeadByBytes checks that only body bytes count, and that a single message can be too large
// for the queue, as observed in RabbitMQ.
func TestDropHeadByBytes(t *testing.T) {
	f := newFixture(t, true, table("x-max-length-bytes", int32(5)))
	for _, c := range []struct {
		body  string
		ready int
	}{{"aaa", 1}, {"bb", 2}, {"c", 2}, {"dddd", 2}, {"ee", 1}, {"ffffff", 0}, {"g", 1}} {
		f.publish(c.body)
		f.checkCounts(c.ready, 0)
	}
	equal(t, f.drain(), "[g]")
	equal(t, f.log.liveRefs(), 0)
}

// TestLimitCountsOnlyReadyMessages checks that unacked messages do not count, and that requeueing
// one into a full queue drops the head.
func TestLimitCountsOnlyReadyMessages(t *testing.T) {
	f := newFixture(t, true, append(table("x-max-length", int32(1)), dlxArg))
	g := f.q.NewGetter()
	f.publish("1")
	f.get(g, false)
	f.publish("2")
	f.checkCounts(1, 1)
	f.settle(func(b *Batch) { b.Requeue(g, 1, 1) })
	equal(t, f.takeDeadLetters(), "[1 maxlen]")
	equal(t, f.drain(), "[2]")
}

func TestLimitZeroDeliversToWaitingConsumer(t *testing.T) {
	f := newFixture(t, true, table("x-max-length", int32(0)))
	f.publish("unconsumed")
	_, s := f.consume(ConsumerOptions{Prefetch: 1})
	f.publish("1", "2")
	equal(t, s.take(), "[1]")
	f.checkCounts(0, 1)
}

func TestRejectPublish(t *testing.T) {
	f := newFixture(t, true, append(table("x-max-length", int32(2), "x-overflow", "reject-publish"), dlxArg))
	equal(t, f.publishTagged("1", "2", "3", "4"), "[3 4]")
	equal(t, f.takeDeadLetters(), "[]")
	g := f.q.NewGetter()
	f.get(g, false)
	equal(t, f.publishTagged("5", "6"), "[2]")
	f.settle(func(b *Batch) { b.Requeue(g, 1, 1) })
	f.checkCounts(3, 0) // a requeue is never refused
	equal(t, f.drain(), "[1* 2 5]")
	equal(t, f.log.liveRefs(), 0)
}

// TestRejectPublishDespiteWaitingConsumer checks that a queue with max-length 0 refuses a message
// even if a consumer is waiting, as observed in RabbitMQ.
func TestRejectPublishDespiteWaitingConsumer(t *testing.T) {
	f := newFixture(t, true, table("x-max-length", int32(0), "x-overflow", "reject-publish"))
	_, s := f.consume(ConsumerOptions{})
	equal(t, f.publishTagged("1"), "[1]")
	equal(t, s.take(), "[]")
}

func TestRejectPublishDLX(t *testing.T) {
	f := newFixture(t, true, append(table("x-max-length-bytes", int32(2), "x-overflow", "reject-publish-dlx"), dlxArg))
	equal(t, f.publishTagged("1", "22", "3"), "[2]")
	f.checkCounts(2, 0)
	equal(t, f.takeDeadLetters(), "[22 maxlen]")
	equal(t, f.drain(), "[1 3]")
	equal(t, f.log.liveRefs(), 0)
}

// TestRefusedMessageIsNotRestored checks that a message refused by reject-publish-dlx does not
// reappear after a crash.
func TestRefusedMessageIsNotRestored(t *testing.T) {
	f := newFixture(t, true, append(table("x-max-length", int32(1), "x-overflow", "reject-publish-dlx"), dlxArg))
	f.publishTagged("1", "2")
	f.restart(false)
	equal(t, f.drain(), "[1*]")
}

// A forwarded message is stored before it is dead-lettered, so a restart in between makes it ready.
func TestRestoredOverflowStillExpires(t *testing.T) {
	for name, args := range map[string]message.Table{"plain": nil, "work": table("x-schedule-header", "eta")} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, append(args, table("x-max-length", int32(0), "x-overflow", "reject-publish-dlx",
				"x-dead-letter-exchange", "dlx", "x-message-ttl", int32(1000))...))
			m := newMessage("1", true)
			m.Republished = true
			f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
			f.restart(false)
			f.sched.advance(2 * time.Second)
			equal(t, f.q.Stats().Ready, 0)
			equal(t, len(f.q.TakeTasks(9)), 1)
		})
	}
}

// restart replays the log into a new queue.
func (f *fixture) restart(clean bool) {
	args := f.q.opt.Arguments.Table
	if clean {
		f.q.Close()
	}
	clear(f.sched.ticks)
	f.q = f.queue(1, true, args)
	f.log.restore(map[uint64]*Queue{1: f.q}, clean)
}

// TestRefusalDoesNotAffectOtherTargets checks that the other queues still accept a refused message,
// and that its tag is reported once.
func TestRefusalDoesNotAffectOtherTargets(t *testing.T) {
	f := newFixture(t, true, nil)
	full := table("x-max-length", int32(0), "x-overflow", "reject-publish")
	qs := []*Queue{f.queue(2, true, full), f.q, f.queue(3, true, full)}
	b := NewBatch()
	for tag := range uint32(3) {
		m := newMessage(fmt.Sprint("m", tag), true)
		m.Tag = tag
		b.Publish(m, qs[:1+tag])
	}
	b.Commit(f.log)
	equal(t, b.Refused(), "[0 1 2]")
	f.checkCounts(2, 0)
	b.Commit(f.log)
	equal(t, b.Refused(), "[]")
}

// TestByteLimitAfterRestart checks that body sizes are recovered after a restart.
func TestByteLimitAfterRestart(t *testing.T) {
	f := newFixture(t, true, table("x-max-length-bytes", int32(6)))
	f.publish("aa", "bb", "cc")
	f.restart(true)
	equal(t, f.q.Stats().ReadyBytes, 6)
	f.publish("d")
	equal(t, f.drain(), "[bb cc d]")
}

// TestLimitByPolicy checks that a new limit trims the existing messages immediately, in bounded
// steps (conformance scenario policy-max-length-live).
func TestLimitByPolicy(t *testing.T) {
	f := newFixture(t, true, nil)
	const n = 2*maxExpireStep + 10
	for range n {
		f.publish("m")
	}
	f.q.Configure(Settings{MaxLength: new(int64)})
	f.checkCounts(0, 0)
	equal(t, f.log.liveRefs(), 0)
}

// TestDropHeadExpiresNextMessages checks that dropping the head also removes the expired messages
// behind it.
func TestDropHeadExpiresNextMessages(t *testing.T) {
	f := newFixture(t, true, append(table("x-max-length", int32(3)), dlxArg))
	f.publish("1")
	f.publishTTL("2", 10)
	f.publishTTL("3", 10000)
	f.sched.advance(20 * time.Millisecond)
	f.checkCounts(3, 0)
	f.publish("4")
	equal(t, f.takeDeadLetters(), "[1 maxlen 2 expired]")
	equal(t, f.drain(), "[3 4]")
}

func TestByteLimitMeasuresRestoredMessages(t *testing.T) {
	const n = maxPageMessages + 10
	for _, isSetBeforeRestart := range []bool{true, false} {
		f := newFixture(t, true, nil)
		for range n {
			f.publish("m")
		}
		limit := Settings{MaxLengthBytes: new(int64(n - 3))}
		if f.q = f.queue(1, true, nil); isSetBeforeRestart {
			f.q.Configure(limit)
		}
		if f.log.restore(map[uint64]*Queue{1: f.q}, true); !isSetBeforeRestart {
			f.q.Configure(limit)
		}
		f.publish("m")
		f.log.beforeRead = func() { f.log.beforeRead = nil; f.relocateAll() }
		for ; len(f.sched.tasks) > 0; f.sched.tasks = f.sched.tasks[1:] {
			f.q.TakeTasks(1)
		}
		equal(t, []any{removals(f.q), f.q.Stats().Bytes}, []any{"[maxlen 4/0]", n - 3})
	}
}

func TestMeasuringCorrectsEveryState(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta", "x-history-stream", "h", "x-dead-letter-exchange", "x"))
	f.publish("acked", "rejected", "unacked", "r")
	f.send("scheduled", "eta", f.in(time.Hour))
	f.log.corrupt[f.publish("unreadable")] = true
	f.crashAndRecover()
	c := f.q.NewGetter()
	for range 3 {
		f.get(c, false)
	}
	f.settle(func(b *Batch) { b.Settle(c, 1, 1); b.Discard(c, 2, 2) })
	settings, s := f.q.Settings(), f.q.state
	settings.MaxLengthBytes = new(int64(100))
	f.q.Configure(settings)
	f.q.TakeTasks(0)
	equal(t, []int64{s.readyBytes, s.delayedBytes, s.work.schedule.bytes, s.leavingBytes, s.work.retainedBytes,
		f.q.live.bytes}, "[1 9 9 13 5 30]")
}

func TestMeasuringRefusesNoLastCopy(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("m")
	f.crashAndRecover()
	f.q.Configure(Settings{MaxLengthBytes: new(int64(2)), Overflow: "reject-publish"})
	deadLetter := func(body string) {
		m := newMessage(body, true)
		m.Republished = true
		f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
	}
	f.publish("nacked")
	deadLetter("1")
	f.q.TakeTasks(1)
	deadLetter("2")
	equal(t, f.drain(), "[m* 1]")
}

package queue

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue/selector"
)

// send publishes a persistent message with headers, and reports whether the queue accepted it.
func (f *fixture) send(body string, headers ...any) bool {
	b := NewBatch()
	b.Publish(withHeaders(newMessage(body, true), table(headers...)), []*Queue{f.q})
	b.Commit(f.log)
	return len(b.Refused()) == 0
}

// in returns the due time d from now.
func (f *fixture) in(d time.Duration) int64 { return f.sched.now.Add(d).UnixMilli() + 1 }

// crashAndRecover replaces the queue by one that is recovered from the log.
func (f *fixture) crashAndRecover() {
	delete(f.sched.ticks, f.q)
	f.q = f.queue(1, true, f.q.opt.Arguments.Table)
	f.log.restore(map[uint64]*Queue{1: f.q}, false)
}

func TestInvalidWorkArguments(t *testing.T) {
	for want, args := range map[string]message.Table{
		"'x-max-in-flight' for queue 'q' in vhost '/': expected an integer from 1 to 2147483647": table("x-max-in-flight", 0),
		"expected milliseconds from 1 to 86400000":                                               table("x-delivery-rate", 1, "x-delivery-rate-period", 86400001),
		"expected header:NAME, routing-key, message-id":                                          table("x-group-by", "tenant"),
		"expected ordered or fair":                                                               table("x-group-by", "type", "x-group-mode", "random"),
		"requires x-group-by":                                                                    table("x-group-rate", 1),
		"requires x-id-by":                                                                       table("x-cancel-by-publish", true),
		"requires x-group-mode fair":                                                             table("x-group-by", "type", "x-group-max-in-flight", 2),
		"cannot be false together with x-group-by":                                               table("x-group-by", "type", "x-expire-anywhere", false),
		"of queue type rabbit_stream_queue":                                                      table("x-queue-type", "stream", "x-schedule-header", "eta"),
	} {
		if _, err := ParseArguments("/", "q", args); err == nil || !strings.Contains(err.Error(), want) ||
			!strings.HasPrefix(err.Error(), "PRECONDITION_FAILED") {
			t.Errorf("%v: got %v, want %q", args, err, want)
		}
	}
}

func TestWorkPolicyAndArguments(t *testing.T) {
	a, _ := ParseArguments("/", "q", table("x-delivery-rate", 60, "x-delivery-rate-period", 60000, "x-delivery-burst", 500,
		"x-max-in-flight", 9, "x-group-by", "type"))
	s := a.WithPolicy(map[string]any{"delivery-rate": int64(2), "max-in-flight": int64(3), "group-by": "app-id",
		"group-mode": "fair"}).Work
	// The argument's rate is slower, and the default burst of the policy's rate is smaller.
	equal(t, []any{s.Rate, s.MaxInFlight, s.GroupBy, s.GroupMode}, "[{60 1m0s 0} 3 type fair]")
	equal(t, CheckWorkPolicy(map[string]any{"group-rate": int64(1)}), nil)
	equal(t, CheckWorkPolicy(map[string]any{"group-rate-period": int64(1)}), "group-rate-period requires group-rate")
}

func TestInvalidDueTimesAreParked(t *testing.T) {
	args := []any{"x-dead-letter-exchange", "x", "x-message-ttl", 60_000, "x-group-by", "header:k"}
	acrossRecoveries(t, args, func(t *testing.T, f *fixture, rebuild func()) {
		f.send("text", "eta", "tomorrow", "k", "a")
		f.send("far", "eta", f.in(11*365*24*time.Hour))
		f.send("seconds", "eta", f.in(time.Hour)/1000)
		f.send("past", "eta", 1, "k", "a")
		f.send("none")
		equal(t, f.q.Stats().InvalidSchedules, 2)
		rebuild()
		equal(t, f.drain(), "[past none]")
		f.q.Parked().Retry()
		equal(t, []any{f.offer(f.q), f.parked(), f.q.Stats().Delayed},
			"[[] [text invalid_due_time/rejected! far invalid_due_time/rejected!] 1]")
		f.q.Parked().Purge()
		rebuild()
		s := f.q.Stats()
		equal(t, []any{f.parked(), f.drain(), s.Stored()}, "[[] [] 1]")
	})
}

func TestCancelRemovesMessagesParkedForTheirDueTime(t *testing.T) {
	for _, history := range [][]any{nil, {"x-history-stream", "h"}} {
		args := append([]any{"x-cancel-by-publish", true, "x-group-by", "header:id"}, history...)
		acrossRecoveries(t, args, func(t *testing.T, f *fixture, rebuild func()) {
			for _, id := range []string{"a", "b", "c"} {
				f.send(id, "id", id, "eta", "tomorrow")
			}
			rebuild()
			r, _ := f.q.CancelByID(t.Context(), "a", false)
			equal(t, []any{r.Cancelled, r.HeldCount}, "[1 0]")
			f.send("", "x-cancel-id", "b")
			f.q.runCancellations()
			equal(t, f.parked(), "[c invalid_due_time/rejected!]")
			rebuild()
			equal(t, []any{f.drain(), f.parked()}, "[[] [c invalid_due_time/rejected!]]")
		})
	}
}

func TestInvalidDueTimesStayReadyDuringAnUpgrade(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta"))
	f.q.opt.MixedCluster = func() bool { return true }
	f.send("old", "eta", "tomorrow")
	f.crashAndRecover()
	f.send("new", "eta", "tomorrow")
	f.crashAndRecover()
	equal(t, []any{f.drain(), f.parked()}, "[[old*] [new invalid_due_time/rejected!]]")
}

func TestParkedArrivalTakesNoDeduplicationKey(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta", "x-message-deduplication", true))
	f.send("wrong", "eta", "tomorrow", "x-deduplication-header", "k")
	f.send("corrected", "x-deduplication-header", "k")
	equal(t, f.drain(), "[corrected]")
}

func TestScheduledMessageIsNotRedeliveredAfterCrash(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta"))
	f.send("later", "eta", f.in(time.Hour))
	f.send("now")
	f.crashAndRecover()
	f.sched.advance(time.Hour + 2*time.Millisecond)
	equal(t, f.drain(), "[later now*]")
}

func TestScheduledMessageExpiresWhileItWaits(t *testing.T) {
	for _, restart := range []bool{false, true} {
		f := newFixture(t, true, table("x-schedule-header", "eta", "x-message-ttl", 0))
		m := withHeaders(newMessage("expires", true), table("eta", f.in(time.Hour)))
		m.TTL = 1000
		f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
		f.send("waits", "eta", f.in(time.Minute))
		if restart {
			f.crashAndRecover()
		}
		_, sink := f.consume(ConsumerOptions{NoAck: true})
		f.sched.advance(1003 * time.Millisecond)
		equal(t, []any{sink.take(), f.q.Stats().Work.Scheduled}, "[[] 1]")
		f.sched.advance(time.Minute) // with a TTL of 0, a waiting consumer gets the message when it is due
		equal(t, sink.take(), "[waits]")
	}
}

func TestScheduledMessagesSuspendQueueExpiry(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta", "x-expires", 1000))
	f.send("m", "eta", f.in(time.Hour))
	f.sched.advance(time.Hour + 2*time.Millisecond)
	equal(t, len(f.q.TakeTasks(1)), 0)
	f.sched.advance(time.Second)
	equal(t, f.q.TakeTasks(1)[0].Kind, TaskExpireQueue)
}

func TestUpcoming(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta"))
	for _, minutes := range []time.Duration{3, 1, 2} {
		f.send(fmt.Sprint(int(minutes)), "eta", f.in(minutes*time.Minute))
	}
	got := f.q.Upcoming(context.Background(), 2, -1)
	equal(t, []any{len(got), string(got[0].Body), string(got[1].Body), got[0].Due.UnixMilli()},
		[]any{2, 1, 2, f.in(time.Minute)})
}

// TestSlowRateWakesOncePerDelivery checks that a rate limit does not poll.
func TestSlowRateWakesOncePerDelivery(t *testing.T) {
	f := newFixture(t, true, table("x-delivery-rate", 1, "x-delivery-rate-period", 3_600_000))
	for range 30 {
		f.send("m")
	}
	f.sched.advance(0)              // logs the bucket
	equal(t, len(f.sched.ticks), 0) // no consumer waits
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	wakes := 0
	for end := f.sched.now.Add(24 * time.Hour); !f.sched.ticks[f.q].After(end); wakes++ {
		f.sched.advance(f.sched.ticks[f.q].Sub(f.sched.now))
	}
	equal(t, []int{wakes, len(sink.take())}, "[24 25]")
}

// TestLateTimersDoNotLowerTheRate fires every timer a millisecond late, as real timers can.
func TestLateTimersDoNotLowerTheRate(t *testing.T) {
	f := newFixture(t, true, table("x-delivery-rate", 100))
	for range 200 {
		f.send("m")
	}
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	for end := f.sched.now.Add(time.Second); !f.sched.ticks[f.q].After(end); {
		f.sched.advance(f.sched.ticks[f.q].Sub(f.sched.now) + time.Millisecond)
	}
	equal(t, len(sink.take()), 101)
}

func TestRaisingTheRateAppliesImmediately(t *testing.T) {
	f := newFixture(t, true, nil)
	f.q.Configure(f.q.opt.Arguments.WithPolicy(map[string]any{"delivery-rate": int64(1), "delivery-rate-period": int64(1e7)}))
	f.publish("a", "b", "c")
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	f.q.Configure(f.q.opt.Arguments.WithPolicy(map[string]any{"delivery-rate": int64(1)}))
	f.sched.advance(time.Second)
	equal(t, sink.take(), "[a b]")
	f.q.Configure(f.q.opt.Arguments.WithPolicy(nil))
	equal(t, []any{sink.take(), f.q.Stats().Work}, "[[c] <nil>]")
}

func TestThrottledGetIsEmpty(t *testing.T) {
	for _, args := range []message.Table{table("x-max-in-flight", 1), table("x-delivery-rate", 1),
		table("x-group-by", "routing-key")} {
		f := newFixture(t, true, args)
		f.publish("a", "b")
		c := f.q.NewGetter()
		equal(t, []string{f.get(c, false), f.get(c, false)}, "[a ]")
	}
}

func TestThrottledQueueTakesNoChannelCredit(t *testing.T) {
	f := newFixture(t, true, table("x-max-in-flight", 1))
	f.publish("a", "b", "c")
	_, sink := f.consume(ConsumerOptions{Shared: true, Sink: &testSink{capacity: -1, credit: 3}})
	equal(t, []any{sink.take(), sink.credit}, "[[a] 2]")
}

func TestTTLZeroWithGroups(t *testing.T) {
	f := newFixture(t, true, table("x-group-by", "header:key", "x-message-ttl", 0))
	_, sink := f.consume(ConsumerOptions{})
	f.send("a1", "key", "a")
	f.send("a2", "key", "a")
	f.send("b1", "key", "b")
	equal(t, sink.take(), "[a1 b1]")
	f.checkCounts(0, 2)
}

func TestGroupList(t *testing.T) {
	f := newFixture(t, true, table("x-group-by", "header:key", "x-delayed-retry-min", 60000))
	c, _ := f.consume(ConsumerOptions{})
	for i, key := range []string{"old", "large", "single"} {
		for range []int{2, 5, 1}[i] {
			f.send("m", "key", key)
		}
		f.sched.advance(5 * time.Second)
	}
	f.settle(func(b *Batch) { b.Reject(c, 1, 1) })
	format := func(all []GroupInfo) (out []string) {
		for _, g := range all {
			out = append(out, fmt.Sprint(g.Name, " ", g.Ready, g.InFlight, " ", g.Blocked))
		}
		return out
	}
	l := f.q.Groups(context.Background(), 10)
	equal(t, format(l.Largest), "[large 4 1 in-flight old 1 0 retry]")
	equal(t, format(l.LongestBlocked), "[old 1 0 retry large 4 1 in-flight]")
}

// TestGroupsReadEachMessageOnce drains many groups from disk, in both orders of publication.
func TestGroupsReadEachMessageOnce(t *testing.T) {
	const groups = 3000
	each := testkit.Size(20, 5, 2)
	for _, mode := range []string{GroupOrdered, GroupFair} {
		for _, interleaved := range []bool{true, false} {
			f := newFixture(t, true, table("x-group-by", "header:key", "x-group-mode", mode))
			for i := range groups * each {
				key := i / each
				if interleaved {
					key = i % groups
				}
				f.send("m", "key", key)
			}
			f.log.cached = f.log.end
			c, sink := f.consume(ConsumerOptions{Prefetch: 500})
			pageIns := 0
			for acked := uint64(0); acked < uint64(groups*each); {
				for ; len(f.sched.pageIns) > 0; pageIns++ {
					f.sched.pageIns = f.sched.pageIns[1:]
					f.q.PageIn()
				}
				acked += uint64(len(sink.take()))
				f.settle(func(b *Batch) { b.Settle(c, 1, acked) })
			}
			if f.log.reads != groups*each || pageIns > groups*each/200 || f.q.work.pages.bytes != 0 {
				t.Errorf("%s, interleaved %v: %d reads in %d page-ins; %d bytes stay cached", mode, interleaved,
					f.log.reads, pageIns, f.q.work.pages.bytes)
			}
		}
	}
}

// TestScheduledMessagesAreReadOnce delivers from disk in an order that is unrelated to the log's.
func TestScheduledMessagesAreReadOnce(t *testing.T) {
	const n = 20_000
	f := newFixture(t, true, table("x-schedule-header", "eta"))
	for i := range n {
		f.send("m", "eta", f.in(time.Duration(i*7919%1000+1)*time.Second))
	}
	f.log.cached = f.log.end
	c, sink := f.consume(ConsumerOptions{Prefetch: 10}) // half of the rate at which messages become due
	for acked := uint64(0); acked < n; {
		f.sched.advance(time.Second)
		f.sched.runPageIns()
		acked += uint64(len(sink.take()))
		f.settle(func(b *Batch) { b.Settle(c, 1, acked) })
	}
	equal(t, f.log.reads, n)
}

func TestMoveRespectsGroupLength(t *testing.T) {
	f := newFixture(t, true, table("x-group-by", "routing-key", "x-group-max-length", 1))
	source := f.queue(2, true, nil)
	f.publish("full")
	b := NewBatch()
	b.Publish(newMessage("m", true), []*Queue{source})
	b.Move(source, 1, newMessage("m", true), []*Queue{f.q})
	b.Commit(f.log)
	equal(t, []any{b.MoveOutcomes(), source.Stats().Ready}, []any{[]MoveOutcome{MoveRefused}, 1})
}

// TestQueuesWithDifferentKeysShareNoRecord publishes one message to queues with different settings.
func TestQueuesWithDifferentKeysShareNoRecord(t *testing.T) {
	f := newFixture(t, true, nil)
	args := []message.Table{nil, table("x-schedule-header", "eta"), nil}
	open := func() (list []*Queue, byID map[uint64]*Queue) {
		byID = map[uint64]*Queue{}
		for i, a := range args {
			list = append(list, f.queue(uint64(i+1), true, a))
			byID[uint64(i+1)] = list[i]
		}
		return list, byID
	}
	list, _ := open()
	f.settle(func(b *Batch) { b.Publish(withHeaders(newMessage("m", true), table("eta", f.in(time.Hour))), list) })
	list, byID := open()
	f.log.restore(byID, true)
	equal(t, []int{list[0].Stats().Ready, list[1].Stats().Ready, list[2].Stats().Ready}, "[1 0 1]")
}

func TestFindVerifiesHashes(t *testing.T) {
	// Find two IDs whose 32-bit hashes collide.
	seen, a, b := map[uint32]string{}, "", ""
	for i := 0; a == ""; i++ {
		b = fmt.Sprint("task-", i)
		hash := idHash(selector.Hash([]byte(b)))
		a, seen[hash] = seen[hash], b
	}
	f := newFixture(t, true, table("x-id-by", "header:id", "x-cancel-by-publish", true))
	f.send("a", "id", a)
	f.send("b", "id", b)
	found, _ := f.q.Find(context.Background(), b, 10, -1)
	equal(t, []any{len(found.Items), string(found.Items[0].Body)}, "[1 b]")
	f.send("", "x-cancel-id", b)
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	equal(t, sink.take(), "[]")
	f.q.TakeTasks(1)
	equal(t, []any{sink.take(), f.q.Stats().Cancelled, f.log.liveRefs()}, "[[a] 1 0]")
}

func TestReplacementOfCancelledMessageIsNoDuplicate(t *testing.T) {
	f := newFixture(t, true, table("x-id-by", "header:id", "x-cancel-by-publish", true, "x-message-deduplication", true))
	f.send("old", "id", "task", dedupHeader, "task")
	f.send("", "x-cancel-id", "task")
	f.send("new", "id", "task", dedupHeader, "task")
	f.send("duplicate", "id", "task", dedupHeader, "task")
	f.q.TakeTasks(1)
	f.send("duplicate", "id", "task", dedupHeader, "task")
	equal(t, f.drain(), "[new]")
}

func TestPendingCancellationsAreBounded(t *testing.T) {
	f := newFixture(t, true, table("x-id-by", "header:id", "x-cancel-by-publish", true))
	for i := range MaxPendingCancellations {
		equal(t, f.send("", "x-cancel-id", i), true)
	}
	equal(t, []any{f.send("", "x-cancel-id", "more"), len(f.sched.tasks), f.q.Stats().Leaving}, "[false 1 0]")
	f.q.TakeTasks(1)
	equal(t, f.send("", "x-cancel-id", "more"), true)
}

func TestHistoryDescribesMessage(t *testing.T) {
	f := newFixture(t, true, table("x-history-stream", "h", "x-id-by", "header:id", "x-message-deduplication", true))
	start := f.sched.now
	f.send("body", "id", "task", dedupHeader, "key")
	f.sched.advance(time.Second)
	c, _ := f.consume(ConsumerOptions{Tag: "worker"})
	f.settle(func(b *Batch) { b.Nack(c, 1, 1) })
	f.sched.advance(time.Second)
	f.settle(func(b *Batch) { b.Settle(c, 2, 2) })
	c.Release()
	found, _ := f.q.Find(context.Background(), "task", 1, 0)
	equal(t, []any{f.q.TakeTasks(1)[0].Kind, found.Items[0].State, found.Items[0].Attempts},
		[]any{TaskHistory, StateFinished, 2})
	m := f.q.History().Pending(10, nil)[0]
	equal(t, []any{string(m.Body), m.ID, m.Result, m.Attempts, m.Consumer, m.PublishedAt.UnixMilli(),
		m.DeliveredAt.Sub(start), m.CompletedAt.Sub(start)},
		[]any{"body", "task", "acked", 2, "worker", start.UnixMilli(), time.Second, 2 * time.Second})

	f.crashAndRecover()
	f.send("again", dedupHeader, "key") // the finished message is not delivered, and has released its key
	equal(t, f.drain(), "[again]")
	m = f.q.History().Pending(10, nil)[0]
	equal(t, []any{m.Result, m.Attempts, m.PublishedAt.UnixMilli()}, []any{"acked", 2, start.UnixMilli()})
}

func TestHistoryNeverStopsWork(t *testing.T) {
	f := newFixture(t, false, table("x-history-stream", "h"))
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	f.publish("first", "second")
	inFlight := f.q.History().Pending(1, nil)
	f.publish(make([]string, MaxPendingHistory-1)...)
	f.q.History().Finish(inFlight) // it has been dropped meanwhile, so this removes nothing
	s := f.q.Stats()
	equal(t, []any{len(sink.take()), s.Work.PendingHistory, s.HistoryDropped,
		string(f.q.History().Pending(1, nil)[0].Body)},
		[]any{MaxPendingHistory + 1, MaxPendingHistory, 1, "second"})
}

// recordingSuccessor writes what Convert hands over to a memoryLog that shares the original records.
type recordingSuccessor struct{ from, to *memoryLog }

func (s recordingSuccessor) Record(seq, pos uint64, _ uint32, attr []byte) {
	r := *s.from.records[pos]
	r.attr = append([]byte(nil), attr...)
	s.to.records[pos], s.to.order = &r, append(s.to.order, &r)
}
func (s recordingSuccessor) Control(kind uint8, x, y uint64) {
	s.to.order = append(s.to.order, memoryControl{kind, 1, x, y})
}
func (recordingSuccessor) Begin(uint64)              {}
func (recordingSuccessor) Consumer(ConsumerTransfer) {}

func TestConvertKeepsWorkState(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "eta", "x-group-by", "header:key", "x-id-by", "header:id",
		"x-cancel-by-publish", true, "x-history-stream", "h"))
	f.send("done")
	equal(t, f.drain(), "[done]")
	f.send("later", "eta", f.in(time.Hour), "id", "later")
	f.send("cancelled", "id", "c")
	f.send("a1", "key", "a")
	f.send("a2", "key", "a")
	f.send("", "x-cancel-id", "c")
	next := newMemoryLog()
	next.end = f.log.end + 1<<20
	equal(t, f.q.Convert(nil, recordingSuccessor{f.log, next}), true)
	f.log = next
	f.crashAndRecover()
	_, sink := f.consume(ConsumerOptions{})
	f.q.TakeTasks(1)
	found, _ := f.q.Find(context.Background(), "later", 1, 0)
	equal(t, []any{sink.take(), found.Items[0].State, found.Unindexed, f.q.Stats().Work.PendingHistory},
		"[[a1*] scheduled 0 2]")
}

func TestPublishTimesStayBounded(t *testing.T) {
	var p publishTimes
	const n = 4 * maxPublishTimes
	for seq := uint64(1); seq <= n; seq++ {
		p.add(seq, int64(seq)*1000)
	}
	equal(t, []any{len(p.checkpoints) < maxPublishTimes, p.at(0), p.at(1), p.at(n - 100)},
		[]any{true, 0, 1000, (n - 100) * 1000})
}

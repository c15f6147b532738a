package queue

import (
	"fmt"
	"testing"
	"time"
)

// removals returns the counts that are not 0, as "reason dropped/forwarded".
func removals(q *Queue) (all []string) {
	s := q.Stats()
	for _, r := range s.Removals() {
		if r.Dropped+r.Forwarded > 0 {
			all = append(all, fmt.Sprintf("%s %d/%d", r.Reason, r.Dropped, r.Forwarded))
		}
	}
	return all
}

// ledger checks that enqueued = acknowledged + removed + stored.
type ledger struct {
	q *Queue
	// extra corrects Published: it adds the restored messages and the dead letters of reject-publish-dlx, and
	// subtracts cancellation requests.
	extra int
}

// unaccounted returns the number of messages that no counter explains. The first call for a queue sets the baseline.
func (l *ledger) unaccounted(q *Queue) int {
	s := q.Stats()
	n := int(s.Published+s.Deduplicated) - int(s.Acknowledged+s.NoAck+s.GetsNoAck) - s.Stored()
	for _, r := range s.Removals() {
		n -= int(r.Dropped + r.Forwarded)
	}
	if s.Work != nil { // they are still stored, but already acknowledged or removed
		n += s.Work.PendingHistory
	}
	if l.q != q {
		l.q, l.extra = q, -n
	}
	return n + l.extra
}

func TestRemovalsOfDeadLetters(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-dead-letter-at-least-once", false, "x-message-ttl", 0))
	open, full := f.queue(2, true, nil), f.queue(3, true, table("x-max-length", 0, "x-overflow", "reject-publish"))
	for _, targets := range [][]*Queue{{open}, {full}, {open, full}, nil} {
		f.publish("m")
		f.publishDeadLetters(targets...)
	}
	equal(t, removals(f.q), "[expired 0/1 dead_letter_unroutable 1/0 dead_letter_refused 2/0]")
}

func TestRemovalsByOperator(t *testing.T) {
	f := newFixture(t, true, nil)
	f.consume(ConsumerOptions{Prefetch: 1})
	f.publish("unacked", "moved", "dropped", "purged")
	f.settle(func(b *Batch) {
		b.Move(f.q, 2, Message{}, nil)
		b.Drop(f.q, 3)
	})
	f.q.Purge()
	f.publish("ready")
	f.q.Delete(false, false)
	equal(t, removals(f.q), "[purged 2/0 queue_deleted 2/0 moved 0/1]")
}

func TestRemovalsByRetention(t *testing.T) {
	f := newFixture(t, false, table("x-queue-type", "stream", "x-max-length-bytes", 200, segmentArgument, 100))
	var l ledger
	for range 100 {
		equal(t, l.unaccounted(f.q), 0)
		f.publish("message")
	}
	equal(t, removals(f.q), fmt.Sprintf("[retention %d/0]", 100-f.q.Stats().Ready))
}

func TestDueMessagesReachConsumerBeforeDropHead(t *testing.T) {
	const n = maxExpireStep + 100
	for _, kind := range []string{"classic", "quorum"} {
		for _, path := range []string{"schedule", "failover", "retry", "retry turned off"} {
			t.Run(kind+"/"+path, func(t *testing.T) {
				args := table("x-queue-type", kind, "x-max-length", 20, "x-schedule-header", "eta",
					"x-delayed-retry-min", 1000)
				f := newFixture(t, true, args)
				c, _ := f.consume(ConsumerOptions{Prefetch: n - 30})
				for id := uint64(1); id <= n; id++ {
					if path == "schedule" || path == "failover" {
						f.send("m", "eta", f.in(time.Second))
						continue
					}
					f.publish("m")
					f.settle(func(b *Batch) { b.Reject(c, id, id) })
				}
				switch s := f.q.Settings(); path {
				case "retry turned off":
					s.Retry = DelayedRetry{}
					f.q.Configure(s)
				case "failover":
					clear(f.sched.ticks)
					f.sched.advance(2 * time.Second)
					f.q = f.queue(1, true, args)
					f.log.replay(map[uint64]*Queue{1: f.q})
					placeholder := f.q.HoldUnclaimed(nil)
					f.q.FinishRestore(true)
					f.consume(ConsumerOptions{Prefetch: n - 30})
					placeholder.Release()
				default:
					f.sched.advance(2 * time.Second)
				}
				f.sched.runPageIns()
				f.checkCounts(20, n-30)
				equal(t, removals(f.q), "[maxlen 10/0]")
			})
		}
	}
}

func TestDropHeadKeepsDueMessagesForFullSocket(t *testing.T) {
	f := newFixture(t, false, table("x-max-length", 20, "x-schedule-header", "eta"))
	_, sink := f.consume(ConsumerOptions{Prefetch: 2 * maxUnsent})
	sink.capacity = 5
	for range 2*maxUnsent + 30 {
		f.send("m", "eta", f.in(time.Second))
	}
	f.sched.advance(2 * time.Second)
	equal(t, removals(f.q), "[maxlen 10/0]")
}

func TestDropHeadKeepsDueMessagesWithoutPrefetch(t *testing.T) {
	const n = 3 * maxUnsent
	for name, o := range map[string]ConsumerOptions{"unlimited": {}, "no-ack": {NoAck: true}, "credit": {Credit: true}} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, false, table("x-max-length", 20, "x-schedule-header", "eta"))
			c, sink := f.consume(o)
			if sink.capacity = 5; o.Credit {
				c.Grant(2*n, false, nil)
			}
			for range n {
				f.send("m", "eta", f.in(time.Second))
			}
			f.sched.advance(2 * time.Second)
			sink.capacity = 500
			c.Resume()
			equal(t, removals(f.q), "[]")
			for range 30 { // the limit still applies to publishers
				f.send("m")
			}
			sink.capacity = -1
			c.Resume()
			equal(t, []any{len(sink.got), removals(f.q)}, []any{n + 20, "[maxlen 10/0]"})
		})
	}
}

func TestFirstAtLeastOnceAttemptKeepsQueue(t *testing.T) {
	f := newFixture(t, true, table(atLeastOnceArgs("x-message-ttl", 1000, "x-expires", 1000)...))
	f.publish("m")
	f.sched.advance(time.Second)
	equal(t, []any{f.q.tasks.expired, f.q.CheckDelete(DeleteConditions{IfEmpty: true}) != nil}, "[false true]")
	f.publishDeadLetters(f.queue(2, true, nil))
	f.sched.advance(time.Second)
	equal(t, f.q.tasks.expired, true)
}

func TestWaitingMessageIsAMessage(t *testing.T) {
	for state, settle := range map[string]func(*Batch, *Consumer, uint64, uint64){
		StateDelayed: (*Batch).Reject, StateParked: (*Batch).Discard,
	} {
		t.Run(state, func(t *testing.T) {
			args := atLeastOnceArgs("x-delayed-retry-min", 60_000, "x-max-length-bytes", 3, "x-expires", 1000)
			f := newFixture(t, true, table(args...))
			c, _ := f.consume(ConsumerOptions{})
			f.publish("a", "b", "c")
			f.settle(func(b *Batch) { settle(b, c, 1, 3) })
			f.publishDeadLetters()
			c.Release()
			f.restartWith(false, args...)
			f.sched.advance(5 * time.Second)
			s := f.q.Stats()
			equal(t, []any{s.Length(), s.Stored(), f.q.tasks.expired, f.send("d")}, "[3 3 false false]")
			equal(t, f.q.CheckDelete(DeleteConditions{IfEmpty: true}) != nil, true)
			page, _ := f.q.Browse(t.Context(), BrowseOptions{Limit: 10, State: state})
			equal(t, len(page.Items), 3)

			f.settle(func(b *Batch) { b.Move(f.q, 1, Message{}, nil) })
			n, _ := f.q.Purge()
			equal(t, []any{n, removals(f.q), f.log.liveRefs(), f.publishDeadLetters()}, "[2 [purged 2/0 moved 0/1] 0 []]")
			f.sched.advance(time.Minute)
			equal(t, []any{f.q.Stats().Ready, f.q.tasks.expired, f.send("def")}, "[0 true true]")
		})
	}
}

package queue

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// atLeastOnceArgs returns the arguments for at-least-once dead-lettering, followed by more.
func atLeastOnceArgs(more ...any) []any {
	return append([]any{"x-queue-type", "quorum", "x-dead-letter-exchange", "x", "x-overflow", "reject-publish",
		"x-dead-letter-strategy", "at-least-once"}, more...)
}

// fullQueue returns a queue that refuses every message.
func (f *fixture) fullQueue() *Queue {
	return f.queue(9, true, table("x-max-length", int32(0), "x-overflow", "reject-publish"))
}

// publishDeadLetters publishes all pending dead letters to targets. It returns each as "body reason
// [ids]", where ids lists the queues that had already accepted it.
func (f *fixture) publishDeadLetters(targets ...*Queue) (got []string) {
	for tasks := f.q.TakeTasks(10); len(tasks) > 0; tasks = f.q.TakeTasks(10) {
		f.settle(func(b *Batch) {
			for i := range tasks {
				w := &tasks[i]
				got = append(got, fmt.Sprintf("%s %s %v", w.Content.Body, w.Reason, w.AcceptedBy))
				var left []*Queue
				for _, q := range targets {
					if len(w.AcceptedBy) == 0 || w.AcceptedBy[0] != q.opt.ID {
						left = append(left, q)
					}
				}
				b.Publish(newMessage(string(w.Content.Body), true), left)
				b.FinishDeadLetterIfAccepted(f.q, w, len(left)+len(w.AcceptedBy) > 0)
			}
		})
	}
	return got
}

func (f *fixture) checkLeaving(n int) {
	f.t.Helper()
	if s := f.q.Stats(); s.Leaving != n {
		f.t.Fatalf("%d messages are leaving, want %d", s.Leaving, n)
	}
}

// TestRefusedDeadLetterRetriesWithBackoff checks that a message whose dead letter has a full target
// stays in its queue, hidden from consumers, and is retried at growing intervals.
func TestRefusedDeadLetterRetriesWithBackoff(t *testing.T) {
	f := newFixture(t, true, table(atLeastOnceArgs()...))
	f.publishTTL("0", 0)
	equal(t, f.publishDeadLetters(f.fullQueue()), "[0 expired []]")
	for _, wait := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
		f.sched.advance(wait*time.Second - 1)
		equal(t, f.publishDeadLetters(f.fullQueue()), "[]")
		f.sched.advance(1)
		equal(t, f.publishDeadLetters(f.fullQueue()), "[0 expired []]")
	}
	f.checkCounts(0, 0)
	f.checkLeaving(1)
	equal(t, f.q.Stats().DeadLetters, 1)
	to := f.queue(2, true, nil)
	f.sched.advance(30 * time.Second)
	equal(t, f.publishDeadLetters(to), "[0 expired []]")
	f.checkLeaving(0)
	equal(t, f.log.liveRefs(), 1) // the dead letter in the target queue
	if f.q.state.needsClock() || f.q.state.parked != nil {
		t.Error("queue keeps state for a finished dead letter")
	}
}

// TestAcceptedDeadLetterResetsBackoff checks that once one dead letter is accepted, the others are
// retried immediately.
func TestAcceptedDeadLetterResetsBackoff(t *testing.T) {
	f := newFixture(t, true, table(atLeastOnceArgs()...))
	for i := range 3 * maxRetryBatch {
		f.publishTTL(fmt.Sprint(i), 0)
	}
	equal(t, len(f.publishDeadLetters(f.fullQueue())), 3*maxRetryBatch)
	to := f.queue(2, true, nil)
	f.sched.advance(time.Second)
	equal(t, len(f.publishDeadLetters(to)), maxRetryBatch)
	f.sched.advance(0)
	equal(t, len(f.publishDeadLetters(to)), maxRetryBatch)
	f.sched.advance(0)
	equal(t, len(f.publishDeadLetters(to)), maxRetryBatch)
	f.checkLeaving(0)
}

// TestAcceptedDeadLetterResetsBackoffAtTimeZero checks the immediate retry at time 0, when the
// queue has just been created.
func TestAcceptedDeadLetterResetsBackoffAtTimeZero(t *testing.T) {
	f := newFixture(t, true, table(atLeastOnceArgs()...))
	f.publishTTL("0", 0)
	f.publishTTL("1", 0)
	to := f.queue(2, true, nil)
	tasks := f.q.TakeTasks(2)
	f.settle(func(b *Batch) {
		tasks[0].Obstacle = ParkedTargetDown
		b.FinishDeadLetterIfAccepted(f.q, &tasks[0], false)
		b.Publish(newMessage("1", true), []*Queue{to})
		b.FinishDeadLetterIfAccepted(f.q, &tasks[1], true)
	})
	f.sched.advance(1)
	equal(t, f.publishDeadLetters(to), "[0 expired []]")
}

// TestDeadLetterRetrySkipsTargetThatAccepted checks that a queue that has accepted a dead letter
// does not receive it again while another target is full.
func TestDeadLetterRetrySkipsTargetThatAccepted(t *testing.T) {
	f := newFixture(t, true, table(atLeastOnceArgs()...))
	open, full := f.queue(2, true, nil), f.queue(3, true,
		table("x-max-length", int32(0), "x-overflow", "reject-publish"))
	f.publishTTL("0", 0)
	equal(t, f.publishDeadLetters(full, open), "[0 expired []]")
	f.sched.advance(time.Second)
	equal(t, f.publishDeadLetters(full, open), "[0 expired [2]]")
	equal(t, open.Stats().Ready, 1)
	full.Configure(Settings{})
	f.sched.advance(2 * time.Second)
	equal(t, f.publishDeadLetters(full, open), "[0 expired [2]]")
	equal(t, open.Stats().Ready, 1)
	equal(t, full.Stats().Ready, 1)
	f.checkLeaving(0)
}

// TestDeadLetterFinishesWhenFullTargetIsDeleted checks that a dead letter is finished once the only
// target that refused it no longer exists.
func TestDeadLetterFinishesWhenFullTargetIsDeleted(t *testing.T) {
	f := newFixture(t, true, table(atLeastOnceArgs()...))
	open, full := f.queue(2, true, nil), f.queue(3, true,
		table("x-max-length", int32(0), "x-overflow", "reject-publish"))
	f.publishTTL("0", 0)
	f.publishDeadLetters(open, full)
	f.sched.advance(time.Second)
	equal(t, f.publishDeadLetters(open), "[0 expired [2]]")
	f.checkLeaving(0)
}

// TestPendingDeadLettersCountTowardsLimit checks that pending dead letters count towards the length
// limit, as observed in RabbitMQ.
func TestPendingDeadLettersCountTowardsLimit(t *testing.T) {
	for name, limit := range map[string][]any{"messages": {"x-max-length", int32(2)},
		"bytes": {"x-max-length-bytes", int32(2)}} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, table(atLeastOnceArgs(append(limit, "x-message-ttl", int32(0))...)...))
			f.publish("0", "1")
			equal(t, len(f.publishDeadLetters(f.fullQueue())), 2)
			equal(t, f.publishTagged("2"), "[1]")
			f.sched.advance(time.Second)
			f.publishDeadLetters(f.queue(2, true, nil))
			equal(t, f.publishTagged("3"), "[]")
		})
	}
}

// TestPendingDeadLetterSurvivesRestart checks that a pending dead letter keeps its reason and stays
// hidden from consumers after a restart, even if its record was relocated.
func TestPendingDeadLetterSurvivesRestart(t *testing.T) {
	for _, clean := range []bool{true, false} {
		f := newFixture(t, true, table(atLeastOnceArgs()...))
		c, s := f.consume(ConsumerOptions{})
		f.publish("0", "1")
		s.take()
		f.settle(func(b *Batch) { b.Discard(c, 1, 1) })
		equal(t, f.publishDeadLetters(), "[0 rejected []]")
		f.moveAll()
		c.Release()
		f.restartWith(clean, atLeastOnceArgs()...)
		f.checkCounts(1, 0)
		f.checkLeaving(1)
		equal(t, f.publishDeadLetters(f.queue(2, false, nil)), "[0 rejected []]")
		f.restartWith(clean, atLeastOnceArgs()...)
		f.checkCounts(1, 0)
		f.checkLeaving(0)
	}
}

func TestAtLeastOnceOnAnyQueue(t *testing.T) {
	for _, kind := range []string{"classic", "quorum"} {
		args := []any{"x-queue-type", kind, "x-dead-letter-exchange", "x", "x-max-length", 1,
			"x-dead-letter-at-least-once", true}
		f := newFixture(t, true, table(args...))
		f.publish("0", "1", "2")
		f.publishDeadLetters(f.queue(2, true, table("x-max-length", 0, "x-overflow", "reject-publish")))
		f.restartWith(false, args...)
		f.checkCounts(1, 0)
		equal(t, f.publishDeadLetters(f.queue(3, true, nil)), "[0 maxlen [] 1 maxlen []]")
		equal(t, removals(f.q), "[maxlen 0/2]")
	}
}

// TestDeadLetterCounts checks that rejected, expired and dropped messages are counted by strategy
// and reason, even without a dead-letter exchange.
func TestDeadLetterCounts(t *testing.T) {
	for _, c := range []struct {
		args []any
		want string // rejected, expired, maxlen
	}{
		{[]any{"x-max-length", int32(1)}, "[[1 1 1 0] [0 0 0 0] [0 0 0 0]]"},
		{[]any{"x-max-length", int32(1), "x-dead-letter-exchange", "x"}, "[[0 0 0 0] [1 1 1 0] [0 0 0 0]]"},
		{atLeastOnceArgs(), "[[0 0 0 0] [0 0 0 0] [1 1 0 0]]"},
	} {
		f := newFixture(t, true, table(c.args...))
		f.publish("a")
		g := f.q.NewGetter()
		f.get(g, false)
		f.settle(func(b *Batch) { b.Discard(g, 1, 1) })
		f.publishTTL("b", 0)
		f.publish("c", "d")
		f.publishDeadLetters(f.queue(2, false, nil))
		stats := f.q.Stats()
		equal(t, fmt.Sprint(stats.DeadLettered), c.want)
		if _, _, err := f.q.Delete(false, false); err != nil {
			t.Fatal(err)
		}
		equal(t, fmt.Sprint(f.q.Stats().DeadLettered, f.q.Stats().DeadLettersConfirmed),
			fmt.Sprint(c.want, " ", stats.DeadLettersConfirmed))
	}
}

// The queues of a retry loop would wait for each other forever if their waiting dead letters kept returning ones out.
func TestFullQueueTakesBackItsDeadLetters(t *testing.T) {
	for _, limit := range []string{"x-max-length", "x-max-length-bytes"} {
		f := newFixture(t, true, table(atLeastOnceArgs(limit, int32(2))...))
		f.publishTTL("0", 0)
		f.publishTTL("1", 0)
		accepts := func(from string, republished bool) bool {
			m, b := newMessage("m", true), NewBatch()
			m.Republished, m.TTL = republished, 0
			m.Props = (&message.Properties{Flags: message.FlagHeaders,
				Headers: table("x-death", message.Array{table("queue", from)})}).Append(nil)
			b.Publish(m, []*Queue{f.q})
			b.Commit(nil)
			f.publishDeadLetters()
			return len(b.Refused()) == 0
		}
		own := f.q.opt.Name
		equal(t, []bool{accepts("another queue", true), accepts(own, false)}, "[false false]")
		equal(t, []bool{accepts(own, true), accepts(own, true), accepts(own, true)}, "[true true false]")
		f.checkLeaving(4)
	}
}

// Requests for an auto-delete can arrive late: from the scheduler, or when the last consumer's channel closes.
func TestRedeclareRevokesDeferredAutoDelete(t *testing.T) {
	for _, steps := range []string{"touch delete forward", "touch forward", "forward touch"} {
		f := newFixture(t, true, table("x-dead-letter-exchange", "x"))
		f.publishTTL("dead", 0)
		task := f.q.TakeTasks(1)[0]
		f.q.MarkHadConsumer()
		for step := range strings.FieldsSeq("delete " + steps + " delete") {
			switch step {
			case "touch":
				f.q.Touch()
			case "forward":
				f.settle(func(b *Batch) { b.FinishDeadLetter(f.q, task.Seq) })
			case "delete":
				if f.q.CheckDelete(DeleteConditions{IfUnused: true}) == nil {
					t.Errorf("%s: the queue can be deleted", steps)
				}
			}
		}
		if steps == "forward touch" {
			f.q.MarkHadConsumer()
		} else {
			f.q.Configure(Settings{Expires: time.Second})
			f.sched.advance(time.Minute)
		}
		equal(t, f.q.CheckDelete(DeleteConditions{IfUnused: true}), nil)
	}
}

package queue

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

func TestTTL(t *testing.T) {
	f := newFixture(t, true, table("x-message-ttl", int32(100)))
	f.publish("0", "1", "2")
	f.sched.advance(99 * time.Millisecond)
	f.checkCounts(3, 0)
	f.sched.advance(time.Millisecond)
	f.checkCounts(0, 0)
	equal(t, f.log.settledRanges(1), "[{1 3}]")
}

func TestLowerTTLApplies(t *testing.T) {
	f := newFixture(t, true, table("x-message-ttl", int32(100)))
	f.publishTTL("short", 50)
	f.publishTTL("long", 500)
	f.sched.advance(50 * time.Millisecond)
	f.checkCounts(1, 0)
	f.sched.advance(50 * time.Millisecond)
	f.checkCounts(0, 0)
}

// TestTTLAtTheHeadOnly mirrors the conformance scenario ttl-head-only.
func TestTTLAtTheHeadOnly(t *testing.T) {
	f := newFixture(t, false, table("x-dead-letter-exchange", ""))
	f.publishTTL("long", 60000)
	f.publishTTL("short", 50)
	f.sched.advance(400 * time.Millisecond)
	f.checkCounts(2, 0)
	equal(t, f.get(f.q.NewGetter(), true), "long")
	f.sched.advance(0) // run the Tick scheduled for the new head
	f.checkCounts(0, 0)
	equal(t, string(f.q.TakeTasks(1)[0].Content.Body), "short")
}

func TestTTLZero(t *testing.T) {
	f := newFixture(t, true, table("x-message-ttl", int32(0)))
	f.publish("unconsumed")
	f.checkCounts(0, 0)
	_, s := f.consume(ConsumerOptions{Prefetch: 1})
	f.publish("first", "second")
	equal(t, s.take(), "[first]")
	f.checkCounts(0, 1)
}

func TestUnackedDoesNotExpire(t *testing.T) {
	f := newFixture(t, true, table("x-message-ttl", int32(100)))
	g := f.q.NewGetter()
	f.publish("m", "n")
	f.get(g, false)
	f.get(g, false)
	f.sched.advance(time.Second)
	f.checkCounts(0, 2)
	f.settle(func(b *Batch) { b.Settle(g, 1, 1); b.Requeue(g, 2, 2) })
	f.sched.advance(0)
	f.checkCounts(0, 0)
}

func TestExpiredHeadIsNotDelivered(t *testing.T) {
	f := newFixture(t, false, nil)
	f.publishTTL("old", 10)
	f.publish("new")
	f.sched.now = f.sched.now.Add(time.Second) // the Tick is late
	_, s := f.consume(ConsumerOptions{})
	equal(t, s.take(), "[new]")
}

func TestMassExpiry(t *testing.T) {
	f := newFixture(t, false, table("x-message-ttl", int32(10)))
	for range 3*maxExpireStep + 7 {
		f.publish("m")
	}
	f.sched.advance(time.Second)
	f.checkCounts(0, 0)
	equal(t, f.q.Stats().Settled, 3*maxExpireStep+7)
}

// TestWallClockStepExpiresNothing checks that deadlines use the monotonic clock.
func TestWallClockStepExpiresNothing(t *testing.T) {
	f := newFixture(t, true, table("x-message-ttl", int32(60000)))
	f.publish("m")
	f.sched.now = f.sched.now.Add(time.Second)
	if at := f.sched.ticks[f.q]; at.Sub(f.sched.now) != 59*time.Second {
		t.Fatalf("Tick scheduled in %v, want 59s", at.Sub(f.sched.now))
	}
}

func TestQueueExpires(t *testing.T) {
	f := newFixture(t, false, table("x-expires", int32(400)))
	expired := func() bool {
		for _, o := range f.q.TakeTasks(9) {
			if o.Kind == TaskExpireQueue {
				return true
			}
		}
		return false
	}
	f.sched.advance(399 * time.Millisecond)
	f.q.Touch()
	f.sched.advance(399 * time.Millisecond)
	f.get(f.q.NewGetter(), true)
	f.sched.advance(399 * time.Millisecond)
	c, _ := f.consume(ConsumerOptions{})
	f.sched.advance(time.Hour)
	c.Cancel()
	f.sched.advance(399 * time.Millisecond)
	if expired() {
		t.Fatal("expired while in use")
	}
	f.sched.advance(time.Millisecond)
	if !expired() {
		t.Fatal("did not expire")
	}
}

func TestDeadLetters(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", ""))
	c, _ := f.consume(ConsumerOptions{Prefetch: 2})
	f.publish("0", "1")
	f.publishTTL("2", 10)
	f.settle(func(b *Batch) { b.Discard(c, 1, 2) })
	f.checkCounts(0, 1) // "2" was delivered next
	c.Release()
	f.sched.advance(time.Second)
	f.checkCounts(0, 0)
	equal(t, f.q.Stats().Leaving, 3)
	appends := f.log.appends
	var got []string
	b := NewBatch()
	for _, o := range f.q.TakeTasks(9) {
		got = append(got, string(o.Content.Body)+" "+o.Reason)
		equal(t, o.Content.Route, testRoute)
		b.FinishDeadLetter(f.q, o.Seq)
	}
	equal(t, got, "[0 rejected 1 rejected 2 expired]")
	b.Commit(f.log)
	b.FinishDeadLetter(f.q, 1) // finishing twice has no effect
	b.Commit(f.log)
	equal(t, f.log.appends, appends+1)
	equal(t, f.log.settledRanges(1), "[{1 3}]")
	equal(t, f.q.Stats().Leaving, 0)
}

func TestDeadLetterBodies(t *testing.T) {
	large := string(make([]byte, 2*minSharedBodySize))
	for _, c := range []struct {
		name    string
		durable bool
		body    string
		shared  bool
		evicted bool
	}{
		{"arena", false, "m", false, false},
		{"shared body", false, large, true, false},
		{"cached", true, "m", false, false},
		{"on disk", true, "m", false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t, c.durable, table("x-dead-letter-exchange", ""))
			b := NewBatch()
			m := newMessage(c.body, true)
			m.TTL = 0
			if c.shared {
				m.Shared = message.NewBody(m.Body)
			}
			b.Publish(m, []*Queue{f.q})
			b.Commit(f.log)
			if c.evicted {
				f.log.cached = f.log.end
			}
			tasks := f.q.TakeTasks(9)
			if len(tasks) != 1 || string(tasks[0].Content.Body) != c.body ||
				string(tasks[0].Content.Props) != string(m.Props) {
				t.Fatalf("got %d tasks, want one with the original contents", len(tasks))
			}
		})
	}
}

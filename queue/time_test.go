package queue

import (
	"testing"
	"time"
)

// TestAdjustForSuspend checks that messages expire during a suspension, but that consumer timeouts
// and x-expires do not count the suspended time.
func TestAdjustForSuspend(t *testing.T) {
	f := newFixture(t, true, table("x-message-ttl", int32(60_000), "x-consumer-timeout", int32(3_600_000)))
	f.publish("held", "ready")
	c, s := f.consume(ConsumerOptions{Prefetch: 1})
	timeouts := 0
	c.OnTimeout(func(time.Duration) { timeouts++ })
	equal(t, s.take(), "[held]")
	f.q.AdjustForSuspend(2 * time.Hour)
	f.checkCounts(0, 1)
	for range 59 {
		f.sched.advance(time.Minute)
	}
	equal(t, timeouts, 0)
	for range 4 {
		f.sched.advance(time.Minute)
	}
	equal(t, timeouts, 1)

	f = newFixture(t, true, table("x-expires", int32(3_600_000)))
	f.q.AdjustForSuspend(2 * time.Hour)
	f.sched.advance(59 * time.Minute)
	equal(t, len(f.q.TakeTasks(9)), 0)
	f.sched.advance(time.Minute)
	equal(t, len(f.q.TakeTasks(9)), 1)
}

// Each restart restores a due time, and the relocation of its record stores it again.
func TestStoredTimeDoesNotDrift(t *testing.T) {
	start := time.UnixMilli(1_700_000_000_000)
	fractions := []time.Duration{0, 100 * time.Microsecond, 900 * time.Microsecond}
	for _, stored := range []int64{start.UnixMilli() - 5000, start.UnixMilli() + 5000} {
		for _, restarted := range fractions {
			for _, relocated := range fractions {
				clock := timing{epoch: start.Add(restarted)}
				got := clock.toUnixMilli(start.Add(time.Second+relocated), clock.fromUnixMilli(stored))
				if got != stored {
					t.Errorf("restart at +%v, relocation at +%v: %d became %d", restarted, relocated, stored, got)
				}
			}
		}
	}
}

// Queues share a message's record only if they store the same deadline.
func TestStoredDeadlineIgnoresEpoch(t *testing.T) {
	now := time.UnixMilli(1_700_000_000_000).Add(500 * time.Microsecond)
	for age := time.Duration(0); age <= 2*time.Millisecond; age += 100 * time.Microsecond {
		clock := timing{epoch: now.Add(-age)}
		if got, want := clock.toUnixMilli(now, int64(age+time.Second)), now.UnixMilli()+1000; got != want {
			t.Errorf("a queue that is %v old stores %d, want %d", age, got, want)
		}
	}
}

func TestDeadlineFromAClockThatWasAhead(t *testing.T) {
	minute, second := []any{"x-message-ttl", int32(60_000)}, []any{"x-message-ttl", int32(1000)}
	withIDs := append([]any{"x-id-by", "message-id"}, minute...)
	for name, c := range map[string]struct {
		before, after []any
		expiration    int64
	}{
		"queue TTL":   {minute, minute, -1},
		"lowered TTL": {minute, second, -1},
		"removed TTL": {minute, nil, -1},
		"expiration":  {nil, second, 60_000},
		"work queue":  {withIDs, withIDs, -1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, table(c.before...))
			correct := f.sched.now
			f.sched.advance(30 * 24 * time.Hour)
			f.publishTTL("ahead", c.expiration)
			f.sched.now = correct
			f.restartWith(false, c.after...)
			f.publishTTL("behind it", 1000)
			f.sched.advance(time.Minute - time.Millisecond)
			f.checkCounts(2, 0)
			f.sched.advance(2 * time.Millisecond)
			f.checkCounts(0, 0)
		})
	}
}

func TestRetryDelayFromAClockThatWasAhead(t *testing.T) {
	args := []any{"x-delayed-retry-min", int32(60_000)}
	f := newFixture(t, true, table(args...))
	correct := f.sched.now
	f.sched.advance(30 * 24 * time.Hour)
	f.publish("ahead")
	c, _ := f.consume(ConsumerOptions{})
	f.settle(func(b *Batch) { b.Nack(c, 1, 1) })
	f.sched.now = correct
	f.restartWith(false, args...)
	f.sched.advance(time.Minute - time.Millisecond)
	equal(t, f.q.state.ready, 0)
	f.sched.advance(2 * time.Millisecond)
	equal(t, f.q.state.ready, 1)
}

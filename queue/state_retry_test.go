package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// newRetryFixture creates a queue with delayed retry and a first delay of one second.
func newRetryFixture(t *testing.T, more ...message.Field) *fixture {
	return newFixture(t, true, append(table("x-delayed-retry-min", int32(1000), "x-dead-letter-exchange", ""), more...))
}

func retryField(what string, v any) message.Field {
	return message.Field{Name: "x-delayed-retry-" + what, Value: v}
}

// TestRetryDelayGrowsLinearly checks that the nth delay is n times the first. During the delay the
// message is neither ready nor unacked, and others overtake it.
func TestRetryDelayGrowsLinearly(t *testing.T) {
	for name, queueType := range map[string]string{"classic": "classic", "quorum": "quorum"} {
		t.Run(name, func(t *testing.T) {
			f := newRetryFixture(t, message.Field{Name: "x-queue-type", Value: queueType})
			c, s := f.consume(ConsumerOptions{Prefetch: 1})
			f.publish("a", "b")
			f.settle(func(b *Batch) { b.Nack(c, 1, 1) })
			equal(t, s.take(), "[a b]")
			f.checkCounts(0, 1)
			equal(t, f.q.Stats().Delayed, 1)
			f.sched.advance(time.Second)
			f.checkCounts(1, 1)
			f.settle(func(b *Batch) { b.Settle(c, 2, 2) })
			equal(t, s.take(), "[a*#1]")
			f.settle(func(b *Batch) { b.Reject(c, 3, 3) })
			f.sched.advance(1999 * time.Millisecond)
			f.checkCounts(0, 0)
			f.sched.advance(time.Millisecond)
			equal(t, s.take(), "[a*#2]")
			f.settle(func(b *Batch) { b.Settle(c, 4, 4) })
			equal(t, f.log.liveRefs(), 0)
			equal(t, len(f.sched.ticks), 0)
		})
	}
}

// TestRetryTypeSelectsMethods checks that only the methods selected by x-delayed-retry-type delay a
// message.
func TestRetryTypeSelectsMethods(t *testing.T) {
	methods := []struct {
		name     string
		restored func(f *fixture, c *Consumer)
	}{
		{"nack", func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Nack(c, 1, 1) }) }},
		{"reject", func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Reject(c, 1, 1) }) }},
		{"recover", func(f *fixture, c *Consumer) { f.settle(func(b *Batch) { b.Recover(c) }) }},
		{"release", func(f *fixture, c *Consumer) { c.Release() }},
	}
	for kind, want := range map[string]string{"all": "nack reject", "failed": "reject", "returned": "nack",
		"disabled": ""} {
		var got string
		for _, w := range methods {
			f := newRetryFixture(t, retryField("type", kind))
			g := f.q.NewGetter()
			f.publish("m")
			f.getN(g, 1)
			if w.restored(f, g); f.q.Stats().Delayed == 1 {
				got += " " + w.name
			}
		}
		if got != "" {
			got = got[1:]
		}
		equal(t, got, want)
	}
}

func TestRetryDelay(t *testing.T) {
	sec := int64(time.Second)
	for _, c := range []struct {
		r    DelayedRetry
		n    uint32
		want int64
	}{
		{DelayedRetry{Min: time.Second}, 1, sec},
		{DelayedRetry{Min: time.Second}, 7, 7 * sec},
		{DelayedRetry{Min: time.Second, Max: 5 * time.Second}, 7, 5 * sec},
		{DelayedRetry{Min: 10 * time.Second, Max: 5 * time.Second}, 1, 5 * sec},
		{DelayedRetry{Min: time.Second, Multiplier: 1}, 9, sec},
		{DelayedRetry{Min: time.Second, Multiplier: 2}, 1, sec},
		{DelayedRetry{Min: time.Second, Multiplier: 2}, 5, 16 * sec},
		{DelayedRetry{Min: time.Second, Multiplier: 3, Max: 20 * time.Second}, 4, 20 * sec},
		{DelayedRetry{Min: maxTTL * time.Millisecond}, 1 << 31, maxTTL * int64(time.Millisecond)},
		{DelayedRetry{Min: time.Second, Multiplier: 1 << 40}, 1 << 31, maxTTL * int64(time.Millisecond)},
	} {
		if got := c.r.delay(3, c.n); got != c.want {
			t.Errorf("%+v, requeue %d: %v, want %v", c.r, c.n, time.Duration(got), time.Duration(c.want))
		}
	}
}

// TestRetryJitter checks that jitter only shortens the delay, varies between messages, and is
// deterministic.
func TestRetryJitter(t *testing.T) {
	r := DelayedRetry{Min: time.Second, Multiplier: 1, Jitter: 40}
	seen := map[int64]bool{}
	for seq := range uint64(1000) {
		d := r.delay(seq, 2)
		if d > int64(time.Second) || d < int64(600*time.Millisecond) || d != r.delay(seq, 2) {
			t.Fatalf("message %d has delay %v", seq, time.Duration(d))
		}
		seen[d] = true
	}
	if len(seen) < 900 {
		t.Errorf("%d different delays of 1000", len(seen))
	}
}

// TestRetryLimit checks that the delivery limit defaults to 20 with delayed retry.
func TestRetryLimit(t *testing.T) {
	for _, c := range []struct {
		more []message.Field
		want int
	}{
		{nil, 20},
		{[]message.Field{{Name: "x-delivery-limit", Value: int32(3)}}, 3},
		{[]message.Field{quorumArg}, 20},
	} {
		f := newRetryFixture(t, append(c.more, retryField("multiplier", int32(1)))...)
		k, s := f.consume(ConsumerOptions{})
		f.publish("m")
		for id := range uint64(c.want) + 1 {
			f.settle(func(b *Batch) { b.Nack(k, id+1, id+1) })
			f.sched.advance(time.Second)
		}
		equal(t, len(s.got), c.want+1)
		equal(t, f.takeDeadLetters(), "[m delivery_limit]")
		equal(t, f.log.liveRefs(), 0)
	}
}

// TestRetryInteractsWithLimitAndTTL checks that a delayed message does not count towards
// a drop-head limit, but that it can expire and makes a delete with if-empty fail.
func TestRetryInteractsWithLimitAndTTL(t *testing.T) {
	f := newRetryFixture(t, message.Field{Name: "x-max-length", Value: int32(1)})
	g := f.q.NewGetter()
	f.publishTTL("short", 500)
	f.getN(g, 1)
	f.publish("a")
	f.getN(g, 1)
	f.settle(func(b *Batch) { b.Nack(g, 1, 2) })
	f.publish("b")
	f.checkCounts(1, 0)
	equal(t, f.q.Stats().Delayed, 2)
	equal(t, f.drain(), "[b]")
	_, _, err := f.q.Delete(false, true)
	equal(t, err, "PRECONDITION_FAILED - queue 'q' in vhost '/' not empty")
	f.sched.advance(500 * time.Millisecond)
	equal(t, f.takeDeadLetters(), "[short expired]")
	f.publish("c")
	f.sched.advance(500 * time.Millisecond)
	equal(t, f.takeDeadLetters(), "[a maxlen]") // "a" returned to the head and was dropped
	equal(t, f.drain(), "[c]")
}

// TestRetryKeepsPosition checks that a message regains its original position after its delay.
func TestRetryKeepsPosition(t *testing.T) {
	f := newRetryFixture(t, message.Field{Name: "x-max-priority", Value: int32(3)})
	g := f.q.NewGetter()
	f.publishPriority("a", 1, -1)
	f.publishPriority("b", 1, -1)
	f.publishPriority("c", 3, -1)
	f.getN(g, 2) // c and a
	f.settle(func(b *Batch) { b.Nack(g, 1, 2) })
	f.sched.advance(time.Second)
	equal(t, f.drain(), "[c/3*#1 a/1*#1 b/1]")
}

// TestRetryDelaySurvivesRestart checks that a delayed message keeps its due time and count across a
// restart, even if its record was relocated. A message that fell due during the downtime is ready.
func TestRetryDelaySurvivesRestart(t *testing.T) {
	for _, clean := range []bool{true, false} {
		f := newRetryFixture(t)
		g := f.q.NewGetter()
		f.publish("m", "n")
		f.getN(g, 2)
		f.settle(func(b *Batch) { b.Nack(g, 1, 1) })
		due := f.q.state.retries[0].At - f.q.state.now
		f.sched.advance(time.Duration(due / 2))
		f.settle(func(b *Batch) { b.Nack(g, 2, 2) })
		g.Release()
		f.moveAll()
		f.restart(clean)
		equal(t, f.q.Stats().Delayed, 2)
		f.sched.advance(time.Duration(due/2) - time.Millisecond)
		equal(t, f.drain(), "[]")
		f.sched.advance(2 * time.Millisecond)
		equal(t, f.drain(), "[m*#1]")
		f.sched.now = f.sched.now.Add(time.Duration(due)) // the node is down
		f.restart(clean)
		equal(t, f.drain(), "[n*#1]")
	}
}

// TestDisablingRetryReleasesDelayed checks that delayed messages become ready immediately when a
// policy turns delayed retry off. A shorter delay applies only to later requeues.
func TestDisablingRetryReleasesDelayed(t *testing.T) {
	f := newFixture(t, true, nil)
	settings := f.q.Settings()
	settings.Retry.Min = time.Hour
	f.q.Configure(settings)
	f.publish("a", "b")
	g := f.q.NewGetter()
	f.getN(g, 2)
	f.settle(func(b *Batch) { b.Nack(g, 1, 2) })
	settings.Retry.Min = time.Minute
	f.q.Configure(settings)
	equal(t, f.drain(), "[]")
	f.q.Configure(Settings{})
	equal(t, f.drain(), "[a* b*]")
	equal(t, f.q.Stats().Delayed, 0)
}

func TestRetryArguments(t *testing.T) {
	for _, c := range []struct {
		args message.Table
		want string
	}{
		{table("x-delayed-retry-type", "some"),
			"invalid arg 'x-delayed-retry-type' for queue 'n' in vhost 'v': invalid_delayed_retry_type"},
		{table("x-delayed-retry-min", int32(0)),
			"invalid arg 'x-delayed-retry-min' for queue 'n' in vhost 'v': {value_zero,0}"},
		{table("x-delayed-retry-max", "1"),
			`invalid arg 'x-delayed-retry-max' for queue 'n' in vhost 'v': "expected integer, got longstr"`},
		{table("x-delayed-retry-multiplier", int32(0)),
			"invalid arg 'x-delayed-retry-multiplier' for queue 'n' in vhost 'v': {value_zero,0}"},
		{table("x-delayed-retry-jitter", int32(101)),
			"invalid arg 'x-delayed-retry-jitter' for queue 'n' in vhost 'v': {max_value_exceeded,101}"},
		{table("x-delayed-retry-min", int32(1), "x-delayed-retry-type", "disabled", "x-delivery-limit", int32(1)),
			"invalid arg 'x-delivery-limit' for queue 'n' in vhost 'v' of queue type rabbit_classic_queue"},
		{table("x-delayed-retry-min", int32(1), "x-delivery-limit", "3"),
			`invalid arg 'x-delivery-limit' for queue 'n' in vhost 'v': "expected integer, got longstr"`},
		{table("x-queue-type", "stream", "x-delayed-retry-min", int32(1)),
			"invalid arg 'x-delayed-retry-min' for queue 'n' in vhost 'v' of queue type rabbit_stream_queue"},
	} {
		_, err := ParseArguments("v", "n", c.args)
		equal(t, fmt.Sprint(err), "PRECONDITION_FAILED - "+c.want)
	}
	args := table("x-delayed-retry-min", int32(5), "x-delivery-limit", int32(7))
	a, err := ParseArguments("v", "n", args)
	equal(t, err, "<nil>")
	equal(t, a.CheckEquivalent("v", "n", args), "<nil>")
	equal(t, a.CheckEquivalent("v", "n", args[:1]),
		"PRECONDITION_FAILED - inequivalent arg 'x-delivery-limit' for queue 'n' in vhost 'v': received none but current is the value '7' of type 'signedint'")
}

func TestTurningRetryOffServesWaitingConsumers(t *testing.T) {
	f := newRetryFixture(t)
	c, s := f.consume(ConsumerOptions{})
	f.publish("m")
	f.settle(func(b *Batch) { b.Nack(c, 1, 1) })
	f.q.Configure(Settings{})
	equal(t, len(s.take()), 2)
}

// Relocation stores a due time again, possibly after it has passed. Recovery orders retries by that time.
func TestStoredTimeIsRoundedUp(t *testing.T) {
	base := timing{epoch: time.UnixMilli(1000)}
	for at, want := range map[int64]int64{5e6 - 1: 1005, 5e6: 1005, 5e6 + 1: 1006} {
		for now := int64(1000); now < 1010; now++ {
			if got := base.toUnixMilli(time.UnixMilli(now), at); got != want {
				t.Errorf("at %d, %d ns is stored as %d, want %d", now, at, got, want)
			}
		}
	}
}

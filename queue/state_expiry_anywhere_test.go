package queue

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

var expireAnywhereArg = message.Field{Name: "x-expire-anywhere", Value: true}

// TestExpireAnywhere checks that messages expire in deadline order regardless of their position.
func TestExpireAnywhere(t *testing.T) {
	for name, more := range map[string]message.Table{
		"plain":      {},
		"priorities": table("x-max-priority", int32(5)),
		"quorum":     {quorumArg},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, append(more, expireAnywhereArg, dlxArg))
			f.publish("stays")
			f.publishTTL("hour", 3600000)
			f.publishTTL("second", 1000)
			f.publishTTL("short", 500)
			f.sched.advance(499 * time.Millisecond)
			equal(t, f.takeDeadLetters(), "[]")
			f.sched.advance(time.Millisecond)
			equal(t, f.takeDeadLetters(), "[short expired]")
			f.sched.advance(time.Hour)
			equal(t, f.takeDeadLetters(), "[second expired hour expired]")
			f.checkCounts(1, 0)
			f.publish("last")
			equal(t, len(f.drain()), 2)
			equal(t, f.log.liveRefs(), 0)
		})
	}
}

// A deadline that no tick removes would make the scheduler spin once it has passed.
func TestExpireAnywhereIdlesWhenEmpty(t *testing.T) {
	f := newFixture(t, true, table("x-expire-anywhere", true, "x-message-ttl", int32(100)))
	f.publish("a")
	equal(t, len(f.drain()), 1)
	equal(t, f.q.state.Deadline(), int64(noDeadline))
}

// TestExpireAnywhereUnacked checks that an unacked message does not expire, but that it expires
// instead of being redelivered if it is requeued after its deadline.
func TestExpireAnywhereUnacked(t *testing.T) {
	f := newFixture(t, true, table("x-expire-anywhere", true, "x-dead-letter-exchange", ""))
	f.publishTTL("a", 100)
	f.publishTTL("b", 200)
	f.publish("c")
	c, s := f.consume(ConsumerOptions{Prefetch: 2})
	f.sched.advance(150 * time.Millisecond)
	f.checkCounts(1, 2)
	f.settle(func(b *Batch) { b.Requeue(c, 1, 2) })
	equal(t, f.takeDeadLetters(), "[a expired]")
	equal(t, s.take(), "[a b b* c]")
	f.sched.advance(time.Second)
	c.Release()
	equal(t, f.takeDeadLetters(), "[b expired]")
	equal(t, f.drain(), "[c*]")
}

func TestExpireAnywhereAfterRestart(t *testing.T) {
	f := newFixture(t, true, message.Table{expireAnywhereArg, dlxArg})
	f.publish("a")
	f.publishTTL("b", 1000)
	f.publishTTL("c", 3000)
	f.sched.now = f.sched.now.Add(2 * time.Second) // the node is down
	f.restart(true)
	equal(t, f.takeDeadLetters(), "[b expired]")
	f.sched.advance(time.Second)
	equal(t, f.takeDeadLetters(), "[c expired]")
}

// TestExpireAnywhereByPolicy turns the setting on and off while messages are in the
// queue.
func TestExpireAnywhereByPolicy(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("a")
	f.publishTTL("b", 1000)
	f.publishTTL("c", 3000)
	f.q.Configure(Settings{ExpireAnywhere: true})
	f.sched.advance(time.Second)
	f.checkCounts(2, 0)
	f.q.Configure(Settings{})
	f.sched.advance(time.Hour)
	f.checkCounts(2, 0)
	equal(t, f.drain(), "[a]") // "c" expires when it reaches the head
}

// TestExpireAnywhereIsBounded checks that stale entries for removed messages do not accumulate.
func TestExpireAnywhereIsBounded(t *testing.T) {
	f := newFixture(t, false, table("x-expire-anywhere", true, "x-max-priority", int32(1)))
	f.publishPriority("stays", 1, -1)
	for range 10 * maxIdleRingSize {
		f.publishPriority("goes", 0, 3600000)
		if f.q.Counts(); f.q.state.ready > 100 {
			f.sched.advance(2 * time.Hour)
		}
	}
	if n := f.q.state.lists.priorities[0].fresh.n; n > 2*maxIdleRingSize {
		t.Errorf("%d list entries for %d messages", n, f.q.state.ready)
	}
	c, _ := f.consume(ConsumerOptions{NoAck: true})
	for range 10 * maxIdleRingSize {
		f.publishPriority("taken", 0, 36000000)
	}
	c.Release()
	if n := len(f.q.state.expiries); n > 2*maxIdleRingSize {
		t.Errorf("%d deadlines for %d messages", n, f.q.state.ready)
	}
}

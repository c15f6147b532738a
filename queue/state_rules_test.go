package queue

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// newRules43 creates a quorum queue that follows RabbitMQ 4.3.
func newRules43(t *testing.T, more ...message.Field) *fixture {
	return newFixtureWithRules(t, Rules43, true, append(message.Table{quorumArg}, more...))
}

// TestRules43Counts checks that only failed deliveries count towards the limit, while every requeue
// counts in x-acquired-count. Both counts survive relocation and a restart.
func TestRules43Counts(t *testing.T) {
	f := newRules43(t, dlxArg, message.Field{Name: "x-delivery-limit", Value: int32(1)})
	f.publish("m")
	c, s := f.consume(ConsumerOptions{})
	f.settle(func(b *Batch) { b.Nack(c, 1, 1) })
	f.settle(func(b *Batch) { b.Recover(c) })
	f.settle(func(b *Batch) { b.Reject(c, 3, 3) })
	f.settle(func(b *Batch) { b.Nack(c, 4, 4) })
	equal(t, s.take(), "[m m*+1 m*+2 m*#1+3 m*#1+4]")
	f.moveAll()
	c.Cancel()
	f.settle(func(b *Batch) { b.Nack(c, 5, 5) })
	c.Release()
	f.restart(true)
	g := f.q.NewGetter()
	equal(t, f.get(g, false), "m*#1+5")
	f.settle(func(b *Batch) { b.Reject(g, 1, 1) })
	equal(t, f.takeDeadLetters(), "[m delivery_limit]")
	equal(t, f.log.liveRefs(), 0)
}

// TestRules43Retry checks that basic.nack does not increase the delay, and that queue.declare-ok
// counts the delayed message.
func TestRules43Retry(t *testing.T) {
	f := newRules43(t, table("x-delayed-retry-min", int32(20))...)
	f.publish("m")
	g := f.q.NewGetter()
	for id := range uint64(3) {
		f.getN(g, 1)
		f.settle(func(b *Batch) { b.Nack(g, id+1, id+1) })
		f.checkCounts(0, 0)
		if messages, _ := f.q.DeclareOkCounts(); messages != 1 {
			t.Errorf("%d messages", messages)
		}
		f.sched.advance(20 * time.Millisecond)
	}
	equal(t, f.drain(), "[m*+3]")
}

// TestRules43Order checks that requeued messages come first, in requeue order and regardless of
// priority, even after a restart. Unsent messages keep their position.
func TestRules43Order(t *testing.T) {
	f := newRules43(t)
	f.publishPriority("a", 1, -1)
	f.publishPriority("b", 1, -1)
	f.publishPriority("c", 1, -1)
	g := f.q.NewGetter()
	f.getN(g, 2)
	f.publishPriority("high", 9, -1)
	f.settle(func(b *Batch) { b.Nack(g, 2, 2) })
	f.settle(func(b *Batch) { b.Nack(g, 1, 1) })
	f.restart(true)
	s := newSink()
	s.capacity = 1
	c, _ := f.consume(ConsumerOptions{Sink: s})
	equal(t, s.take(), "[b/1*+1]")
	f.publishPriority("higher", 9, -1)
	f.settle(func(b *Batch) { b.Settle(c, 1, 1) })
	c.Release()
	equal(t, f.drain(), "[a/1*+1 high/9 higher/9 c/1]")
}

// TestRules43Expiry checks that a message expires when it is at the head of its priority.
func TestRules43Expiry(t *testing.T) {
	f := newRules43(t, dlxArg)
	f.publishPriority("high", 9, -1)
	f.publishPriority("low", 1, 10)
	f.publishPriority("first", 2, -1)
	f.publishPriority("behind", 2, 10)
	f.sched.advance(20 * time.Millisecond)
	equal(t, f.takeDeadLetters(), "[low/1 expired]")
	equal(t, f.drain(), "[high/9 first/2]")
	equal(t, f.takeDeadLetters(), "[behind/2 expired]")
}

// TestRules43SingleActive checks that the active consumer yields to one with a higher priority once
// it has settled its deliveries, and receives no new ones in the meantime.
func TestRules43SingleActive(t *testing.T) {
	f := newRules43(t, message.Field{Name: "x-single-active-consumer", Value: true})
	low, ls := f.consume(ConsumerOptions{Priority: 1})
	_, same := f.consume(ConsumerOptions{Priority: 1})
	f.publish("1")
	equal(t, ls.take(), "[1]")
	mid, ms := f.consume(ConsumerOptions{Priority: 5})
	f.publish("2")
	equal(t, len(ls.got)+len(ms.got), 0)
	high, hs := f.consume(ConsumerOptions{Priority: 7})
	f.settle(func(b *Batch) { b.Settle(low, 1, 1) })
	equal(t, hs.take(), "[2]")
	f.publish("3")
	equal(t, hs.take(), "[3]")
	high.Cancel()
	f.publish("4")
	equal(t, ms.take(), "[4]")
	f.consume(ConsumerOptions{Priority: 6})
	mid.Release() // a yielding consumer may also leave
	low.Release()
	equal(t, len(same.got), 0)
	f.checkCounts(0, 3)
}

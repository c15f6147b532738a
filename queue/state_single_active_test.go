package queue

import (
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func newSingleActive(t *testing.T, more ...message.Field) *fixture {
	return newFixture(t, true, append(table("x-single-active-consumer", true), more...))
}

// TestSingleActive checks that only the first consumer is served, and that its successor is the
// earliest consumer with the highest priority, as observed in RabbitMQ.
func TestSingleActive(t *testing.T) {
	for name, end := range map[string]func(*Consumer){"cancel": (*Consumer).Cancel, "release": (*Consumer).Release} {
		t.Run(name, func(t *testing.T) {
			f := newSingleActive(t)
			a, aSink := f.consume(ConsumerOptions{Priority: 1})
			b, bSink := f.consume(ConsumerOptions{Priority: 5})
			c, cSink := f.consume(ConsumerOptions{Priority: 5})
			d, dSink := f.consume(ConsumerOptions{Priority: 9})
			f.publish("1", "2")
			equal(t, aSink.take(), "[1 2]")
			equal(t, []bool{a.Status().Active, b.Status().Active, c.Status().Active, d.Status().Active},
				"[true false false false]")
			f.settle(func(x *Batch) { x.Settle(a, 1, 2) })
			end(d) // removing a waiting consumer has no effect
			end(a)
			f.publish("3")
			equal(t, bSink.take(), "[3]")
			f.settle(func(x *Batch) { x.Settle(b, 1, 1) })
			end(b)
			f.publish("4")
			equal(t, cSink.take(), "[4]")
			equal(t, len(aSink.got)+len(bSink.got)+len(dSink.got), 0)
			equal(t, []bool{a.Status().Active, b.Status().Active, c.Status().Active}, "[false false true]")
		})
	}
}

// TestCancelledSingleActiveKeepsUnacked checks that a cancelled consumer keeps its deliveries, and
// that they go to the new active consumer when they are requeued.
func TestCancelledSingleActiveKeepsUnacked(t *testing.T) {
	f := newSingleActive(t)
	a, aSink := f.consume(ConsumerOptions{Prefetch: 1})
	_, bSink := f.consume(ConsumerOptions{})
	f.publish("1", "2")
	equal(t, aSink.take(), "[1]")
	f.checkCounts(1, 1) // the other consumer gets nothing even though the active one is at its prefetch
	a.Cancel()
	equal(t, bSink.take(), "[2]")
	f.settle(func(b *Batch) { b.Requeue(a, 1, 1) })
	equal(t, bSink.take(), "[1*]")
}

// TestSingleActiveUnsentGoesToNext checks that the active consumer's unsent messages go to its
// successor.
func TestSingleActiveUnsentGoesToNext(t *testing.T) {
	f := newSingleActive(t)
	s := newSink()
	s.capacity = 1
	a, _ := f.consume(ConsumerOptions{Sink: s})
	_, bSink := f.consume(ConsumerOptions{})
	f.publish("1", "2", "3")
	a.Release()
	equal(t, bSink.take(), "[1* 2 3]")
}

func TestSingleActiveAfterLastConsumerLeaves(t *testing.T) {
	f := newSingleActive(t)
	a, _ := f.consume(ConsumerOptions{})
	a.Release()
	_, s := f.consume(ConsumerOptions{})
	f.publish("1")
	equal(t, s.take(), "[1]")
}

func TestSingleActiveRestrictions(t *testing.T) {
	f := newSingleActive(t)
	_, err := f.q.Attach(ConsumerOptions{Sink: newSink(), Exclusive: true})
	equal(t, err, "ACCESS_REFUSED - queue 'q' in vhost '/' in exclusive use")
	equal(t, f.q.CheckGet(), "<nil>")
	f = newSingleActive(t, quorumArg)
	f.consume(ConsumerOptions{Exclusive: true})
	equal(t, f.q.CheckGet(), "RESOURCE_LOCKED - cannot obtain access to locked queue 'q' in vhost '/'. basic.get operations are not supported by quorum queues with single active consumer")
}

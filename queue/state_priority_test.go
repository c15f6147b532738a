package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// newPriorityFixture creates a priority queue.
func newPriorityFixture(t *testing.T, maxPriority int32, more ...message.Field) *fixture {
	return newFixture(t, true, append(table("x-max-priority", maxPriority), more...))
}

// publishPriority publishes one message with the body "name/priority".
func (f *fixture) publishPriority(name string, priority uint8, ttl int64) {
	b := NewBatch()
	m := newMessage(fmt.Sprintf("%s/%d", name, priority), true)
	m.Priority, m.TTL = priority, ttl
	b.Publish(m, []*Queue{f.q})
	b.Commit(f.log)
}

// TestPriorityOrder checks that higher priorities come first, that order is kept within a priority,
// and that priorities above the maximum are capped.
func TestPriorityOrder(t *testing.T) {
	f := newPriorityFixture(t, 5)
	for i, p := range []uint8{1, 5, 0, 9, 1, 5} {
		f.publishPriority(string(rune('a'+i)), p, -1)
	}
	equal(t, f.drain(), "[b/5 d/9 f/5 a/1 e/1 c/0]")
	equal(t, f.log.liveRefs(), 0)
}

// TestPriorityRequeue checks that a requeued message regains its position within its priority.
func TestPriorityRequeue(t *testing.T) {
	f := newPriorityFixture(t, 5)
	f.publishPriority("a", 1, -1)
	f.publishPriority("b", 5, -1)
	f.publishPriority("c", 5, -1)
	g := f.q.NewGetter()
	f.getN(g, 3)
	f.publishPriority("d", 5, -1)
	f.settle(func(b *Batch) { b.Recover(g) })
	equal(t, f.drain(), "[b/5* c/5* d/5 a/1*]")
}

// TestPriorityExpiry checks that messages expire only at the head, so that a low-priority message
// waits behind a longer-lived one, as observed in RabbitMQ.
func TestPriorityExpiry(t *testing.T) {
	f := newPriorityFixture(t, 5, dlxArg)
	f.publishPriority("high", 5, 1000)
	f.publishPriority("low", 1, 10)
	f.sched.advance(20 * time.Millisecond)
	f.checkCounts(2, 0)
	f.sched.advance(time.Second)
	equal(t, f.takeDeadLetters(), "[high/5 expired low/1 expired]")
}

// TestPriorityDropHead checks that drop-head drops the highest priority, even if that is the
// message just published, as observed in RabbitMQ.
func TestPriorityDropHead(t *testing.T) {
	f := newPriorityFixture(t, 5, message.Field{Name: "x-max-length", Value: int32(2)})
	for i, p := range []uint8{1, 5, 1, 3} {
		f.publishPriority(string(rune('a'+i)), p, -1)
	}
	equal(t, f.drain(), "[a/1 c/1]")
}

func TestPrioritySurvivesRestart(t *testing.T) {
	for _, clean := range []bool{true, false} {
		f := newPriorityFixture(t, 200)
		for i, p := range []uint8{1, 255, 0, 2, 1} {
			f.publishPriority(string(rune('a'+i)), p, -1)
		}
		f.moveAll()
		f.restart(clean)
		redelivered := "*"
		if clean {
			redelivered = ""
		}
		equal(t, f.drain(), fmt.Sprintf("[b/255%[1]s d/2%[1]s a/1%[1]s e/1%[1]s c/0%[1]s]", redelivered))
	}
}

// TestPriorityQueuesShareOneRecord checks that queues with different maximum priorities, or none,
// share one record.
func TestPriorityQueuesShareOneRecord(t *testing.T) {
	f := newPriorityFixture(t, 3)
	qs := []*Queue{f.queue(2, true, nil), f.q, f.queue(3, true, table("x-max-priority", int32(9)))}
	b := NewBatch()
	for i, p := range []uint8{4, 7} {
		m := newMessage(string(rune('a'+i)), true)
		m.Priority = p
		b.Publish(m, qs)
	}
	b.Commit(f.log)
	equal(t, len(f.log.records), 2)
	restored := map[uint64]*Queue{}
	for i, args := range []message.Table{table("x-max-priority", int32(3)), nil, table("x-max-priority", int32(9))} {
		restored[uint64(i+1)] = f.queue(uint64(i+1), true, args)
	}
	f.log.restore(restored, true)
	for id, want := range map[uint64]string{1: "[a b]", 2: "[a b]", 3: "[b a]"} {
		f.q = restored[id]
		equal(t, f.drain(), want)
	}
}

// TestPriorityOrderAcrossSiblings checks that consumers on one channel also receive the highest
// priority first.
func TestPriorityOrderAcrossSiblings(t *testing.T) {
	f := newPriorityFixture(t, 5)
	for i, p := range []uint8{1, 5, 0, 5} {
		f.publishPriority(string(rune('a'+i)), p, -1)
	}
	ch := &channelSink{}
	consumers := f.attachSiblings(ch, 2, ConsumerOptions{})
	ch.capacity = -1
	consumers[0].Resume()
	ch.expect(t, "ab/5", "ad/5", "aa/1", "ac/0")
}

// TestPriorityFromDisk checks that read-ahead follows delivery order.
func TestPriorityFromDisk(t *testing.T) {
	f := newPriorityFixture(t, 3)
	const n = 3 * maxPageMessages
	for i := range n {
		f.publishPriority(fmt.Sprint(i), uint8(i%3), -1)
	}
	f.log.cached = f.log.end
	f.log.reads = 0
	c, s := f.consume(ConsumerOptions{Prefetch: 1})
	for id := uint64(1); id <= n; id++ {
		f.sched.runPageIns()
		f.settle(func(b *Batch) { b.Settle(c, id, id) })
	}
	equal(t, len(s.got), n)
	equal(t, s.got[0]+" "+s.got[n-1], fmt.Sprintf("2/2 %d/0", n-3))
	if f.log.reads > n+n/4 {
		t.Fatalf("%d reads for %d messages", f.log.reads, n)
	}
}

package queue

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func TestBatchAppliesInOrder(t *testing.T) {
	f := newFixture(t, true, nil)
	c, s := f.consume(ConsumerOptions{Prefetch: 1})
	f.publish("0", "1")
	b := NewBatch()
	b.Settle(c, 1, 1)
	b.Publish(newMessage("2", true), []*Queue{f.q})
	b.Publish(newMessage("3", true), nil) // unroutable
	if b.Empty() || b.Commit(f.log) == 0 || !b.Empty() {
		t.Fatal("batch was not committed or not reset")
	}
	equal(t, s.take(), "[0 1]")
	b.Requeue(c, 2, 2)
	b.Commit(f.log)
	equal(t, s.take(), "[1*]")
	equal(t, f.drain(), "[2]")
}

// TestBatchIsOneAppend checks that publishes or settlements for many queues share one append.
func TestBatchIsOneAppend(t *testing.T) {
	f := newFixture(t, true, nil)
	var qs []*Queue
	for id := uint64(9); id > 1; id-- {
		qs = append(qs, f.queue(id, true, nil))
	}
	b := NewBatch()
	for i := range 20 {
		b.Publish(newMessage(fmt.Sprint(i), i%2 == 0), qs[i%3:])
	}
	b.Commit(f.log)
	equal(t, f.log.appends, 1)
	var gs []*Consumer
	for _, q := range qs {
		f.q = q
		g := q.NewGetter()
		for f.get(g, false) != "" {
		}
		gs = append(gs, g)
	}
	for _, g := range gs {
		b.Settle(g, 1, 100)
	}
	b.Commit(f.log)
	equal(t, f.log.appends, 2)
	equal(t, f.log.liveRefs(), 0)
}

// TestDeadLetterIsOneAppend checks that publishing a dead letter and removing the original are
// atomic.
func TestDeadLetterIsOneAppend(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", ""))
	target := f.queue(2, true, nil)
	f.publishTTL("m", 0)
	appends := f.log.appends
	o := f.q.TakeTasks(1)[0]
	b := NewBatch()
	b.Publish(Message{Content: o.Content, Persistent: true, TTL: -1}, []*Queue{target})
	b.FinishDeadLetter(f.q, o.Seq)
	b.Commit(f.log)
	equal(t, f.log.appends, appends+1)
	f.checkCounts(0, 0)
	f.q = target
	equal(t, f.drain(), "[m]")
}

func TestSettleLargeRange(t *testing.T) {
	for _, deadLetters := range []bool{false, true} {
		var args []any
		if deadLetters {
			args = []any{"x-dead-letter-exchange", ""}
		}
		f := newFixture(t, true, table(args...))
		c, s := f.consume(ConsumerOptions{})
		const n = 3*maxSettleStep + 5
		b := NewBatch()
		for range n {
			b.Publish(newMessage("m", true), []*Queue{f.q})
		}
		b.Commit(f.log)
		equal(t, len(s.got), n)
		f.settle(func(b *Batch) { b.Discard(c, 1, n) })
		f.checkCounts(0, 0)
		if deadLetters {
			got := 0
			for {
				tasks := f.q.TakeTasks(1000)
				if len(tasks) == 0 {
					break
				}
				f.settle(func(b *Batch) {
					for _, o := range tasks {
						b.FinishDeadLetter(f.q, o.Seq)
					}
				})
				got += len(tasks)
			}
			equal(t, got, n)
		}
		equal(t, f.log.liveRefs(), 0)
		equal(t, f.q.Stats().Settled, n)
	}
}

// TestTakeTasksLimitsBytes checks that TakeTasks limits the total size of the dead letters that it
// returns.
func TestTakeTasksLimitsBytes(t *testing.T) {
	for _, durable := range []bool{false, true} {
		f := newFixture(t, durable, table("x-dead-letter-exchange", ""))
		large := strings.Repeat("x", maxTaskBytes/3)
		for range 5 {
			f.publishTTL(large, 0)
		}
		f.publishTTL(large+large+large, 0)
		var got []int
		for tasks := f.q.TakeTasks(100); len(tasks) > 0; tasks = f.q.TakeTasks(100) {
			got = append(got, len(tasks))
			f.settle(func(b *Batch) {
				for _, o := range tasks {
					b.FinishDeadLetter(f.q, o.Seq)
				}
			})
		}
		equal(t, got, "[2 2 1 1]")
		f.checkCounts(0, 0)
	}
}

// TestPublisherBufferIsNotRetained checks that a publisher can reuse its buffer after Commit.
func TestPublisherBufferIsNotRetained(t *testing.T) {
	for _, durable := range []bool{true, false} {
		f := newFixture(t, durable, nil)
		_, s := f.consume(ConsumerOptions{})
		s.capacity = 1
		buf := []byte("0 1 2 ")
		b := NewBatch()
		for i := 0; i < 6; i += 2 {
			m := newMessage("", true)
			m.Body = buf[i : i+1]
			b.Publish(m, []*Queue{f.q})
		}
		b.Commit(f.log)
		copy(buf, "xxxxxx")
		s.capacity = -1
		f.q.consumers[0].Resume()
		equal(t, s.take(), "[0 1 2]")
	}
}

// sharedBodySink records whether each delivery has a shared body.
type sharedBodySink struct {
	testSink
	shared []bool
}

func (s *sharedBodySink) Deliver(ds []Delivery) int {
	for _, d := range ds {
		s.shared = append(s.shared, d.Shared != nil)
	}
	return s.testSink.Deliver(ds)
}

func TestLargeBodiesAreSharedNotCopied(t *testing.T) {
	f := newFixture(t, false, nil)
	s := &sharedBodySink{testSink: testSink{capacity: -1}}
	b := NewBatch()
	m := newMessage(strings.Repeat("x", minSharedBodySize), false)
	m.Shared = message.NewBody(m.Body)
	m.Shared.Retain() // for the second publish
	b.Publish(m, []*Queue{f.q, f.queue(2, false, nil)})
	b.Publish(newMessage("small", false), []*Queue{f.q})
	b.Commit(nil)
	c, _ := f.q.Attach(ConsumerOptions{Sink: s})
	c.Start()
	equal(t, s.shared, "[true false]")
	b.Publish(m, []*Queue{f.q})
	b.Commit(nil)
	equal(t, s.shared, "[true false true]")
}

func TestStats(t *testing.T) {
	f := newFixture(t, true, nil)
	c, _ := f.consume(ConsumerOptions{Prefetch: 2})
	f.publish("0", "1", "2")
	f.settle(func(b *Batch) { b.Requeue(c, 1, 1) })
	f.settle(func(b *Batch) { b.Settle(c, 2, 2) })
	s := f.q.Stats()
	equal(t, s.TrafficCounters,
		TrafficCounters{Published: 3, Delivered: 4, Redelivered: 1, Acknowledged: 1, Settled: 1})
	equal(t, []int{s.Ready, s.Unacked, s.Leaving, s.Consumers}, "[0 2 0 1]")
	if f.q.ID() != 1 || f.q.Options().Name != "q" {
		t.Fatal("ID or Options differ from those passed to New")
	}
}

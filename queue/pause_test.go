package queue

import (
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// TestPause checks that a paused queue delivers nothing to consumers or basic.get, and that all
// messages arrive in order after it resumes.
func TestPause(t *testing.T) {
	for name, args := range map[string]message.Table{"classic": nil, "quorum": table("x-queue-type", "quorum"),
		"priorities": table("x-max-priority", int64(3))} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, args)
			slow := newSink()
			slow.capacity = 1
			c, _ := f.consume(ConsumerOptions{Sink: slow})
			f.publish("a", "b", "c")
			equal(t, f.q.Pause(true), nil)
			f.checkCounts(2, 1)
			slow.capacity = -1
			c.Resume()
			f.publish("d")
			late, sink := f.consume(ConsumerOptions{})
			g := f.q.NewGetter()
			equal(t, f.get(g, true), "")
			equal(t, slow.take(), "[a]")
			f.settle(func(b *Batch) { b.Settle(c, 1, 1) })
			f.checkCounts(3, 0)
			equal(t, f.q.Stats().Paused, true)
			c.Release()
			equal(t, f.q.Pause(false), nil)
			equal(t, sink.take(), "[b c d]")
			f.settle(func(b *Batch) { b.Settle(late, 1, 3) })
			f.publish("e")
			equal(t, sink.take(), "[e]")
			equal(t, f.q.Stats().Paused, false)
		})
	}
}

// TestPauseKeepsCredits checks that a message for which the channel has already granted a credit is
// still delivered.
func TestPauseKeepsCredits(t *testing.T) {
	f := newFixture(t, true, nil)
	s := newSink()
	s.credit, s.capacity = 2, 0
	c, _ := f.consume(ConsumerOptions{Shared: true, Sink: s})
	f.publish("a", "b", "c")
	equal(t, f.q.Pause(true), nil)
	s.capacity = -1
	c.Resume()
	equal(t, s.take(), "[a b]")
	equal(t, f.q.Pause(false), nil)
	s.credit = 1
	c.Resume()
	equal(t, s.take(), "[c]")
}

// TestPausedMessagesExpire checks that messages expire in a paused queue, and that a stream cannot
// be paused.
func TestPausedMessagesExpire(t *testing.T) {
	f := newFixture(t, true, nil)
	equal(t, f.q.Pause(true), nil)
	_, sink := f.consume(ConsumerOptions{})
	f.publishTTL("a", 1000)
	f.sched.advance(2e9)
	f.checkCounts(0, 0)
	equal(t, f.q.Pause(false), nil)
	equal(t, len(sink.take()), 0)
	s := newFixture(t, true, table("x-queue-type", "stream"))
	if err := s.q.Pause(true); err == nil {
		t.Error("Pause succeeded on a stream")
	}
}

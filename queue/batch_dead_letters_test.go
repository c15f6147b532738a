package queue

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// fakePeer stands in for another node. It records the messages sent to it and responds only when
// the test calls ack or fail.
type fakePeer struct {
	Remote // nil; the tests call only the methods defined below
	writes []*PendingWrite
	got    []string          // "body→queue"
	tags   map[uint64]uint32 // tag of the last message, by queue ID
}

func (n *fakePeer) Peer() any       { return n }
func (n *fakePeer) Congested() bool { return false }

func (n *fakePeer) SendBatch(p PeerBatch, f *PendingWrite) {
	n.writes = append(n.writes, f)
	p.Each(func(m *Message, _ Sequence, to []*Queue) {
		for _, q := range to {
			n.got = append(n.got, fmt.Sprintf("%s→%d", m.Body, q.ID()))
			n.tags[q.ID()] = m.Tag
		}
	}, nil)
}

// ack acknowledges all pending writes. refused lists the IDs of the queues that are full.
func (n *fakePeer) ack(refused ...uint64) {
	var tags []uint32
	for _, id := range refused {
		tags = append(tags, n.tags[id])
	}
	writes := n.writes
	n.writes = nil
	for _, f := range writes {
		f.Ack(tags)
	}
}

// fail fails all pending writes, as if the node had gone down.
func (n *fakePeer) fail() {
	writes := n.writes
	n.writes = nil
	for _, f := range writes {
		f.Fail(n)
	}
}

// takeReceived returns the messages received since the last call.
func (n *fakePeer) takeReceived() (got []string) {
	got, n.got = n.got, nil
	return got
}

// proxy returns a proxy for a queue on node n.
func (f *fixture) proxy(id uint64, n *fakePeer) *Queue {
	return NewProxy(Options{ID: id, VHost: "/", Name: "far", Clock: f.sched, Scheduler: f.sched}, n)
}

func newFakePeer() *fakePeer { return &fakePeer{tags: map[uint64]uint32{}} }

// argsByStrategy holds the queue arguments for each dead-letter strategy.
var argsByStrategy = map[string][]any{
	"at-most-once":  {"x-dead-letter-exchange", "x", "x-dead-letter-at-least-once", false},
	"default":       {"x-dead-letter-exchange", "x"},
	"at-least-once": atLeastOnceArgs(),
}

// TestDeadLetterStaysUntilPeerAcks checks that a message stays in its queue, undeliverable, until
// the remote node has stored its dead letter.
func TestDeadLetterStaysUntilPeerAcks(t *testing.T) {
	for strategy, args := range argsByStrategy {
		t.Run(strategy, func(t *testing.T) {
			f, n := newFixture(t, true, table(args...)), newFakePeer()
			local, remote := f.queue(2, true, nil), f.proxy(3, n)
			f.publishTTL("m", 0)
			equal(t, f.publishDeadLetters(local, remote), "[m expired []]")
			f.checkLeaving(1)
			equal(t, f.log.liveRefs(), 2) // the message and its local dead letter
			n.ack()
			f.checkLeaving(0)
			equal(t, f.log.liveRefs(), 1)
			equal(t, n.takeReceived(), "[m→3]")
		})
	}
}

// TestDeadLetterRetriedAfterPeerFails checks that a dead letter is retried only for the queue on
// the failed node. Retries continue after a restart, which forgets the queues that had accepted it.
func TestDeadLetterRetriedAfterPeerFails(t *testing.T) {
	for strategy, args := range argsByStrategy {
		t.Run(strategy, func(t *testing.T) {
			f, n := newFixture(t, true, table(args...)), newFakePeer()
			local, remote := f.queue(2, true, nil), f.proxy(3, n)
			f.publishTTL("m", 0)
			f.publishDeadLetters(local, remote)
			n.fail()
			equal(t, f.publishDeadLetters(local, remote), "[]")
			f.sched.advance(time.Second)
			equal(t, f.publishDeadLetters(local, remote), "[m expired [2]]")
			equal(t, n.takeReceived(), "[m→3 m→3]")
			n.fail()
			f.checkCounts(0, 0)
			clear(f.sched.ticks)
			f.q, local = f.queue(1, true, table(args...)), f.queue(2, true, nil)
			f.log.restore(map[uint64]*Queue{1: f.q, 2: local}, false)
			f.checkCounts(0, 0) // the message is not ready
			equal(t, f.publishDeadLetters(remote), "[m expired []]")
			n.ack()
			f.checkLeaving(0)
		})
	}
}

// TestDeadLetterRetrySkipsPeerThatAcked sends a dead letter to two nodes, one of which fails. The
// other must not receive it again.
func TestDeadLetterRetrySkipsPeerThatAcked(t *testing.T) {
	f, a, b := newFixture(t, true, table(dlxArg.Name, dlxArg.Value)), newFakePeer(), newFakePeer()
	x, y := f.proxy(2, a), f.proxy(3, b)
	f.publishTTL("m", 0)
	f.publishDeadLetters(x, y)
	a.ack()
	b.fail()
	f.sched.advance(time.Second)
	equal(t, f.publishDeadLetters(x, y), "[m expired [2]]")
	b.ack()
	f.checkLeaving(0)
	equal(t, fmt.Sprint(a.takeReceived(), b.takeReceived()), "[m→2] [m→3 m→3]")
}

// TestDeadLetterRefusedByRemoteQueue checks that a full remote queue is treated like a full local
// one. With at-least-once, only that queue receives the dead letter again.
func TestDeadLetterRefusedByRemoteQueue(t *testing.T) {
	for strategy, args := range argsByStrategy {
		t.Run(strategy, func(t *testing.T) {
			f, n := newFixture(t, true, table(args...)), newFakePeer()
			full, open := f.proxy(2, n), f.proxy(3, n)
			f.publishTTL("m", 0)
			f.publishDeadLetters(full, open)
			n.ack(2)
			if strategy == "at-most-once" {
				f.checkLeaving(0)
				return
			}
			f.checkLeaving(1)
			f.sched.advance(time.Second)
			equal(t, f.publishDeadLetters(open, full), "[m expired [3]]")
			if got := n.takeReceived(); !slices.Equal(got, []string{"m→2", "m→3", "m→2"}) {
				t.Errorf("peer received %v", got)
			}
			n.ack()
			f.checkLeaving(0)
			equal(t, f.q.Stats().Counters.DeadLettersConfirmed == 1, strategy == "at-least-once")
		})
	}
}

package queue

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// channelSink simulates the socket that the consumers of one channel share.
type channelSink struct {
	capacity int // deliveries that it still accepts; negative means unlimited
	got      []string
}

// siblingSink is the Sink of one consumer on a channelSink.
type siblingSink struct {
	*channelSink
	name string
}

func (s *siblingSink) Deliver(ds []Delivery) int {
	for i, d := range ds {
		if s.capacity == 0 {
			return i
		}
		s.capacity--
		s.got = append(s.got, s.name+string(d.Body))
	}
	return len(ds)
}
func (s *siblingSink) Cancelled()  {}
func (s *siblingSink) Admit() bool { return true }

// attachSiblings attaches and starts n consumers named a, b, ... on one channel.
func (f *fixture) attachSiblings(ch *channelSink, n int, o ConsumerOptions) (consumers []*Consumer) {
	f.t.Helper()
	for i := range n {
		o.Sink, o.Channel = &siblingSink{ch, string(rune('a' + i))}, ch
		c, err := f.q.Attach(o)
		if err != nil {
			f.t.Fatal(err)
		}
		consumers = append(consumers, c)
	}
	for _, c := range consumers {
		c.Start()
	}
	return consumers
}

func (s *channelSink) expect(t *testing.T, want ...string) {
	t.Helper()
	equal(t, s.got, want)
	s.got = nil
}

// TestSiblingsReceiveInOrder checks that a channel with two consumers receives a batch in queue
// order.
func TestSiblingsReceiveInOrder(t *testing.T) {
	f := newFixture(t, false, nil)
	ch := &channelSink{capacity: -1}
	f.attachSiblings(ch, 2, ConsumerOptions{})
	f.publish("1", "2", "3", "4", "5")
	ch.expect(t, "a1", "b2", "a3", "b4", "a5")
}

// TestSiblingsReceiveBacklogInOrder checks that a backlog also arrives in order, through whichever
// consumers have credit.
func TestSiblingsReceiveBacklogInOrder(t *testing.T) {
	f := newFixture(t, false, nil)
	ch := &channelSink{capacity: -1}
	f.publish("1", "2", "3", "4", "5", "6")
	consumers := f.attachSiblings(ch, 2, ConsumerOptions{Prefetch: 3})
	ch.expect(t, "a1", "a2", "a3", "b4", "b5", "b6")
	f.publish("7", "8", "9")
	f.settle(func(b *Batch) {
		b.Settle(consumers[1], 1, 2)
		b.Settle(consumers[0], 1, 1)
	})
	ch.expect(t, "b7", "b8", "a9")
}

// TestSiblingsKeepOrderWhenFull checks that messages waiting for a full socket stay in order.
func TestSiblingsKeepOrderWhenFull(t *testing.T) {
	f := newFixture(t, false, nil)
	ch := &channelSink{capacity: 3}
	consumers := f.attachSiblings(ch, 3, ConsumerOptions{})
	f.publish("1", "2", "3", "4", "5", "6", "7")
	ch.expect(t, "a1", "b2", "c3")
	ch.capacity = -1
	consumers[0].Resume()
	ch.expect(t, "a4", "b5", "c6", "a7")
}

// TestSiblingLeavesWhileFull removes one of three consumers while their channel is full. The others
// must resume and receive its messages.
func TestSiblingLeavesWhileFull(t *testing.T) {
	for name, end := range map[string]func(*Consumer){"cancel": (*Consumer).Cancel, "release": (*Consumer).Release} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, false, nil)
			ch := &channelSink{capacity: 1}
			consumers := f.attachSiblings(ch, 3, ConsumerOptions{NoAck: true})
			f.publish("1", "2", "3", "4")
			ch.capacity = -1
			end(consumers[1])
			ch.expect(t, "a1", "c3", "c2", "a4") // 2 was requeued after 4 was assigned
			end(consumers[2])
			f.publish("5", "6")
			ch.expect(t, "a5", "a6")
			end(consumers[0])
		})
	}
}

// TestSiblingsWaitForPageIn checks that a message being read from disk also holds back later
// messages for sibling consumers.
func TestSiblingsWaitForPageIn(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("1", "2")
	f.log.cached = f.log.end
	f.publish("3", "4")
	ch := &channelSink{capacity: -1}
	f.attachSiblings(ch, 2, ConsumerOptions{Prefetch: 2})
	equal(t, len(ch.got), 0)
	f.sched.runPageIns()
	ch.expect(t, "a1", "a2", "b3", "b4")
}

// TestDeleteWithFullSiblings deletes the queue while both consumers are full.
func TestDeleteWithFullSiblings(t *testing.T) {
	f := newFixture(t, false, nil)
	ch := &channelSink{}
	consumers := f.attachSiblings(ch, 2, ConsumerOptions{})
	f.publish("1", "2")
	if _, _, err := f.q.Delete(false, false); err != nil {
		t.Fatal(err)
	}
	for _, c := range consumers {
		c.Resume()
		c.Release()
	}
	equal(t, fmt.Sprint(ch.got), "[]")
}

// fullChannel is a channel that tracks which of its consumers it must resume.
type fullChannel struct {
	channelSink
	live    []*Consumer
	blocked map[*Consumer]bool
}

type fullSink struct {
	siblingSink
	ch *fullChannel
	c  *Consumer
}

func (s *fullSink) Deliver(ds []Delivery) int {
	n := s.siblingSink.Deliver(ds)
	s.ch.blocked[s.c] = n < len(ds)
	return n
}

func (ch *fullChannel) consume(t *testing.T, q *Queue, start bool) {
	s := &fullSink{siblingSink: siblingSink{channelSink: &ch.channelSink}, ch: ch}
	var err error
	if s.c, err = q.Attach(ConsumerOptions{NoAck: true, Sink: s, Channel: ch}); err != nil {
		t.Fatal(err)
	}
	if start {
		s.c.Start()
	}
	ch.live = append(ch.live, s.c)
}

// setCapacity lets the socket accept n more deliveries and resumes the blocked consumers.
func (ch *fullChannel) setCapacity(n int) {
	ch.capacity = n
	for c, blocked := range ch.blocked {
		if ch.blocked[c] = false; blocked {
			c.Resume()
		}
	}
}

// check verifies the links of the channel's ring in both directions. If any consumer is full, the
// channel must be going to resume at least one.
func (ch *fullChannel) check(t *testing.T, q *Queue) {
	t.Helper()
	ring, full, blocked := map[*Consumer]bool{}, false, false
	for c := q.findByChannel(ch); c != nil && !ring[c]; c = c.nextSibling {
		if ring[c] = true; c.nextSibling != nil && c.nextSibling.prevSibling != c {
			t.Fatal("sibling ring has inconsistent links")
		}
		full, blocked = full || c.full, blocked || ch.blocked[c]
	}
	for _, c := range ch.live {
		if !ring[c] {
			t.Fatal("a consumer is not in the ring")
		}
	}
	equal(t, len(ring), len(ch.live))
	for c := range ring {
		if cs := q.state.consumers[c.slot]; len(ring) > 1 && cs.sent < cs.last {
			rank := q.state.rank(cs.seq(cs.sent + 1))
			if s := c.sender; s.at < 0 || (*s.heap)[s.at] != s || s.rank != rank || (*s.heap)[0].rank > rank {
				t.Fatal("the heap would overlook an unsent message")
			}
		}
	}
	if full && !blocked {
		t.Fatal("a consumer is full, but the channel will not resume any")
	}
}

// TestSiblingRingsStayConsistent attaches and removes consumers at random. Each ring must contain
// all consumers of its channel, and none may stay blocked after the socket has capacity again.
func TestSiblingRingsStayConsistent(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 4))
		f := newFixture(t, false, nil)
		channels := make([]fullChannel, 1+r.IntN(20))
		for i := range channels {
			channels[i].blocked = map[*Consumer]bool{}
		}
		for range 300 {
			ch := &channels[r.IntN(len(channels))]
			switch r.IntN(6) {
			case 0, 1:
				ch.consume(t, f.q, r.IntN(2) > 0)
			case 2:
				if len(ch.live) > 0 {
					ch.live[0].Cancel()
					ch.live = ch.live[1:]
				}
			case 3:
				all, n := ch.live, r.IntN(len(ch.live)+1)
				r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
				ch.live = all[n:]
				ReleaseAll(all[:n:n]...)
			case 4:
				f.publish("1", "2", "3")
			case 5:
				ch.setCapacity(r.IntN(4))
			}
			for i := range channels {
				channels[i].check(t, f.q)
			}
		}
	}
}

// TestManySiblingsScaleLinearly attaches, serves and releases enough consumers that the test would take
// about a minute if each operation scanned all the others.
//
//tier:slow
func TestManySiblingsScaleLinearly(t *testing.T) {
	for _, channels := range []int{1, 40000} {
		f := newFixture(t, false, nil)
		f.publish("1", "2", "3")
		sinks, consumers := make([]channelSink, channels), make([]*Consumer, 40000)
		for i := range consumers {
			ch := &sinks[i%channels]
			ch.capacity = -1
			c, err := f.q.Attach(ConsumerOptions{Sink: &siblingSink{channelSink: ch}, Channel: ch})
			if err != nil {
				t.Fatal(err)
			}
			c.Start()
			consumers[i] = c
		}
		for range consumers {
			f.publish("m")
		}
		f.checkCounts(0, 3+len(consumers))
		ReleaseAll(consumers...)
		f.checkCounts(3+len(consumers), 0)
	}
}

package queue

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// directSide is one of two queues that receive the same operations.
type directSide struct {
	*fixture
	r     *rand.Rand
	c     *Consumer // the only consumer
	sinks []*testSink
	n     int
}

// attach replaces the consumer with a new one.
func (s *directSide) attach(o ConsumerOptions) {
	if s.c != nil {
		s.c.Release()
	}
	c, sink := s.consume(o)
	s.c, s.sinks = c, append(s.sinks, sink)
	sink.capacity = s.r.IntN(300)
	c.Resume()
}

// step publishes and acknowledges some messages, and then randomly resumes or replaces the
// consumer.
func (s *directSide) step() {
	b := NewBatch()
	for range 1 + s.r.IntN(4)*s.r.IntN(100) {
		s.n++
		m := newMessage(strconv.Itoa(s.n), s.r.IntN(2) == 0)
		if s.r.IntN(200) == 0 {
			m.TTL = 1000
		}
		b.Publish(m, []*Queue{s.q})
	}
	sink := s.sinks[len(s.sinks)-1]
	if n := len(sink.ids); n > 0 && !s.c.opt.NoAck {
		b.Settle(s.c, sink.ids[0], sink.ids[s.r.IntN(n)])
	}
	b.Commit(s.log)
	switch s.r.IntN(8) {
	case 0, 1, 2:
		sink.capacity = s.r.IntN(300)
		s.c.Resume()
	case 3:
		s.attach(ConsumerOptions{NoAck: s.r.IntN(4) > 0, Prefetch: 10})
	}
}

// diff describes any difference that clients or operators could observe, or returns "". Messages
// waiting for a full sink may count as either ready or unacked.
func (s *directSide) diff(o *directSide) string {
	a, b := s.q.Stats(), o.q.Stats()
	if a.Counters != b.Counters || a.Ready+a.Unacked != b.Ready+b.Unacked || a.Next != b.Next {
		return fmt.Sprintf("%+v and %+v", a, b)
	}
	for i, sink := range s.sinks {
		if other := o.sinks[i]; !slices.Equal(sink.ids, other.ids) || !slices.Equal(sink.got, other.got) {
			return fmt.Sprintf("%v and %v", sink.got, other.got)
		}
	}
	return ""
}

// TestDirectDeliveryMatchesEnqueue checks that consumers receive the same deliveries with and
// without the direct fast path. A length limit that is never reached disables the fast path.
func TestDirectDeliveryMatchesEnqueue(t *testing.T) {
	delivered := 0
	for seed := range testkit.Seeds[uint64](0, 40, 10) {
		var sides [2]*directSide
		for i, args := range []message.Table{nil, table("x-max-length", int32(1e9))} {
			sides[i] = &directSide{fixture: newFixture(t, true, args), r: rand.New(rand.NewPCG(seed, 1))}
			sides[i].attach(ConsumerOptions{NoAck: true})
		}
		for step := range 40 {
			sides[0].step()
			sides[1].step()
			if d := sides[0].diff(sides[1]); d != "" {
				t.Fatalf("seed %d, step %d: direct and normal delivery differ: %s", seed, step, d)
			}
		}
		delivered += len(sides[0].sinks[0].got)
	}
	if delivered == 0 {
		t.Error("no message was delivered")
	}
}

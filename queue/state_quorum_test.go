package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

var quorumArg = message.Field{Name: "x-queue-type", Value: "quorum"}

// formatCounts formats a delivery's x-delivery-count as "#n" and its x-acquired-count as "+n".
// Absent headers are omitted.
func formatCounts(props []byte) string {
	p, err := message.ParseProperties(props)
	if err != nil {
		return err.Error()
	}
	text := ""
	if n, ok := p.Headers.Get(deliveryCountHeader); ok {
		text = fmt.Sprintf("#%v", n)
	}
	if n, ok := p.Headers.Get(acquiredCountHeader); ok {
		text += fmt.Sprintf("+%v", n)
	}
	return text
}

// newQuorum creates a quorum queue with the given delivery limit, or none if it is negative.
func newQuorum(t *testing.T, limit int32, more ...message.Field) *fixture {
	args := append(message.Table{quorumArg}, more...)
	if limit >= 0 {
		args = append(args, message.Field{Name: "x-delivery-limit", Value: limit})
	}
	return newFixture(t, true, args)
}

// getN fetches n messages without acknowledging them.
func (f *fixture) getN(c *Consumer, n int) (got []string) {
	for range n {
		got = append(got, f.get(c, false))
	}
	return got
}

// TestQuorumRequeueOrder checks the ordering of RabbitMQ 3.10. Requeued messages go to the tail, or
// to the head if there is a delivery limit. A lost consumer's messages go to the head. In both
// cases they keep the order in which they were requeued.
func TestQuorumRequeueOrder(t *testing.T) {
	for _, c := range []struct {
		name     string
		limit    int32
		returned func(f *fixture, g *Consumer)
		want     string
	}{
		{"requeue without limit", -1, func(f *fixture, g *Consumer) {
			f.settle(func(b *Batch) { b.Requeue(g, 1, 1); b.Requeue(g, 2, 2) })
		}, "[c#0 d#0 a*#1 b*#1]"},
		{"requeue with limit, the later first", 9, func(f *fixture, g *Consumer) {
			f.settle(func(b *Batch) { b.Requeue(g, 2, 2); b.Requeue(g, 1, 1) })
		}, "[b*#1 a*#1 c#0 d#0]"},
		{"lost without limit", -1, func(f *fixture, g *Consumer) { g.Release() }, "[a*#1 b*#1 c#0 d#0]"},
		{"requeued, then published", -1, func(f *fixture, g *Consumer) {
			f.settle(func(b *Batch) { b.Recover(g) })
			f.publish("e")
		}, "[c#0 d#0 a*#1 b*#1 e#0]"},
		{"one requeued, one lost", -1, func(f *fixture, g *Consumer) {
			f.settle(func(b *Batch) { b.Requeue(g, 1, 1) })
			g.Release()
		}, "[b*#1 c#0 d#0 a*#1]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newQuorum(t, c.limit)
			f.publish("a", "b", "c", "d")
			g := f.q.NewGetter()
			f.getN(g, 2)
			c.returned(f, g)
			equal(t, f.drain(), c.want)
			equal(t, f.log.liveRefs(), 0)
		})
	}
}

// TestQuorumUnsentFollowsRequeued checks that messages that no client has seen do not overtake
// those that a lost consumer had received.
func TestQuorumUnsentFollowsRequeued(t *testing.T) {
	f := newQuorum(t, 9)
	s := newSink()
	s.capacity = 2
	c, _ := f.consume(ConsumerOptions{Sink: s, Prefetch: 4})
	f.publish("a", "b", "c", "d", "e")
	c.Release()
	equal(t, f.drain(), "[a*#1 b*#1 c#0 d#0 e#0]")
}

// TestQuorumUnsentIsNotCounted checks that unsent messages go back to their positions and do not
// count as requeued.
func TestQuorumUnsentIsNotCounted(t *testing.T) {
	f := newQuorum(t, -1)
	s := newSink()
	s.capacity = 1
	c, _ := f.consume(ConsumerOptions{Sink: s})
	f.publish("a", "b", "c")
	c.Cancel()
	equal(t, f.drain(), "[b#0 c#0]")
	c.Release()
	equal(t, f.drain(), "[a*#1]")
}

// TestDeliveryLimit checks that a limit of 2 allows three deliveries (conformance scenario
// quorum-delivery-limit), and that the count appears from the second delivery on.
func TestDeliveryLimit(t *testing.T) {
	f := newQuorum(t, 2, dlxArg)
	f.publish("m")
	c, s := f.consume(ConsumerOptions{})
	for id := range uint64(3) {
		f.settle(func(b *Batch) { b.Requeue(c, id+1, id+1) })
	}
	equal(t, s.take(), "[m m*#1 m*#2]")
	equal(t, f.takeDeadLetters(), "[m delivery_limit]")
	f.checkCounts(0, 0)
	equal(t, f.log.liveRefs(), 0)
	equal(t, len(f.q.state.redeliveries), 0)
}

func TestCrashesDropNothingThatALinkHas(t *testing.T) {
	for _, f := range []*fixture{newQuorum(t, 0), newQuorum(t, 1)} {
		f.publish("m")
		for range 3 {
			f.consume(ConsumerOptions{Arguments: table(ForwardingArgument, true)})
			f.restart(false)
		}
		f.checkCounts(1, 0)
	}
}

// TestDeliveryLimitCountsChannelClose checks that closing the channel counts as a requeue.
func TestDeliveryLimitCountsChannelClose(t *testing.T) {
	f := newQuorum(t, 1)
	f.publish("m")
	for _, want := range []string{"m#0", "m*#1", ""} {
		g := f.q.NewGetter()
		equal(t, f.get(g, false), want)
		g.Release()
	}
	f.checkCounts(0, 0)
	equal(t, f.log.liveRefs(), 0)
}

// TestDeliveryCountSurvivesRestart checks that a restart counts as a requeue only for the messages
// that were unacked when the node stopped or crashed.
func TestDeliveryCountSurvivesRestart(t *testing.T) {
	for _, clean := range []bool{true, false} {
		t.Run(fmt.Sprint("clean ", clean), func(t *testing.T) {
			f := newQuorum(t, 3, dlxArg)
			f.publish("a", "b", "c")
			redelivered := "*"
			if clean {
				redelivered = ""
			}
			for n := range 3 {
				g := f.q.NewGetter()
				first := "a#0"
				if n > 0 {
					first = fmt.Sprintf("a*#%d", n)
				}
				equal(t, f.get(g, false), first)
				if n == 1 { // relocating the record must keep the count
					f.moveAll()
				}
				if clean {
					g.Release()
				}
				f.restart(clean)
			}
			equal(t, f.getN(f.q.NewGetter(), 3), "[a*#3 b"+redelivered+"#0 c"+redelivered+"#0]")
			f.restart(false)
			equal(t, f.takeDeadLetters(), "[a delivery_limit]")
			equal(t, f.drain(), "[b*#1 c*#1]")
			equal(t, f.log.liveRefs(), 0)
		})
	}
}

// moveAll relocates every live record and discards all earlier control records, as the log does
// when it reclaims its oldest segment.
func (f *fixture) moveAll() {
	old := f.log.order
	f.log.order = nil
	for _, o := range old {
		if r, ok := o.(*memoryRecord); ok && f.log.records[r.pos] == r && r.live > 0 {
			Relocate([]*Queue{f.q}, r.pos, r.refs, func(live []uint64) uint64 { return f.log.move(r.pos, live) })
		}
	}
}

// TestDeliveryIsLoggedOnce checks that each unacked delivery is logged once, after the message
// records, and that no-ack deliveries are not logged.
func TestDeliveryIsLoggedOnce(t *testing.T) {
	f := newQuorum(t, -1)
	f.consume(ConsumerOptions{})
	_, other := f.consume(ConsumerOptions{NoAck: true})
	f.publish("1", "2", "3", "4", "5")
	equal(t, other.take(), "[2 4]")
	var records []string
	for _, o := range f.log.order {
		switch o := o.(type) {
		case *memoryRecord:
			records = append(records, "record")
		case memoryControl:
			records = append(records, fmt.Sprint(o.kind, ":", o.x, "+", o.y))
		}
	}
	equal(t, records, "[record record record 5:1+0 5:3+0 5:5+0]")
}

// TestQuorumPersistsTransientMessages checks that a quorum queue ignores delivery-mode, as observed
// in RabbitMQ.
func TestQuorumPersistsTransientMessages(t *testing.T) {
	f := newQuorum(t, -1)
	b := NewBatch()
	b.Publish(newMessage("m", false), []*Queue{f.q})
	b.Commit(f.log)
	f.restart(true)
	equal(t, f.drain(), "[m#0]")
}

func TestQuorumTTLAndLength(t *testing.T) {
	f := newQuorum(t, 5, dlxArg, message.Field{Name: "x-max-length", Value: int32(2)})
	g := f.q.NewGetter()
	f.publish("a")
	f.getN(g, 1)
	f.publish("b")
	f.publishTTL("c", 10)
	f.settle(func(b *Batch) { b.Recover(g) })
	equal(t, f.takeDeadLetters(), "[a maxlen]")
	f.getN(g, 1)
	f.sched.advance(20 * time.Millisecond)
	equal(t, f.takeDeadLetters(), "[c expired]")
}

// TestQuorumConsumerRestrictions checks that a global prefetch is refused with 540 and that the
// exclusive flag is ignored.
func TestQuorumConsumerRestrictions(t *testing.T) {
	f := newQuorum(t, -1)
	_, err := f.q.Attach(ConsumerOptions{Sink: newSink(), Global: true})
	equal(t, err, "NOT_IMPLEMENTED - queue 'q' in vhost '/' does not support global qos")
	f.consume(ConsumerOptions{Exclusive: true})
	f.consume(ConsumerOptions{Exclusive: true})
}

func TestCheckFlags(t *testing.T) {
	a, err := ParseArguments("v", "n", message.Table{quorumArg})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		durable, exclusive, autoDelete bool
		want                           string
	}{
		{true, false, false, ""},
		{false, false, false, "non-durable"},
		{false, true, false, "exclusive-owner"},
		{false, true, true, "auto-delete"},
	} {
		want := "<nil>"
		if c.want != "" {
			want = "PRECONDITION_FAILED - invalid property '" + c.want + "' for queue 'n' in vhost 'v'"
		}
		equal(t, a.CheckFlags("v", "n", c.durable, c.exclusive, c.autoDelete), want)
	}
}

// TestDeliveryLimitByPolicy checks that a policy can set a delivery limit on a classic queue, and
// that requeues are counted from then on.
func TestDeliveryLimitByPolicy(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", ""))
	c, s := f.consume(ConsumerOptions{Prefetch: 1})
	f.publish("m")
	f.settle(func(b *Batch) { b.Requeue(c, 1, 1) })
	one := int64(1)
	set := f.q.Settings()
	set.DeliveryLimit = &one
	f.q.Configure(set)
	f.settle(func(b *Batch) { b.Requeue(c, 2, 2) })
	f.settle(func(b *Batch) { b.Requeue(c, 3, 3) })
	equal(t, s.take(), "[m m* m*#1]")
	equal(t, f.takeDeadLetters(), "[m delivery_limit]")
}

// TestAppendHeader checks that the header is added to any set of properties and replaces a
// publisher's header of the same name.
func TestAppendHeader(t *testing.T) {
	own := message.Table{{Name: "a", Value: "x"}, {Name: deliveryCountHeader, Value: "mine"},
		{Name: "z", Value: int32(1)}}
	for name, p := range map[string]message.Properties{
		"none":  {},
		"plain": {Flags: message.FlagDeliveryMode | message.FlagPriority, DeliveryMode: 2, Priority: 3},
		"strings": {Flags: message.FlagContentType | message.FlagContentEncoding | message.FlagMessageID,
			ContentType: "text/plain", ContentEncoding: "gzip", MessageID: "m"},
		"headers":   {Flags: message.FlagHeaders | message.FlagContentEncoding, Headers: own[:1], ContentEncoding: "e"},
		"own count": {Flags: message.FlagHeaders | message.FlagTimestamp, Headers: own, Timestamp: 7},
		"empty":     {Flags: message.FlagHeaders},
	} {
		t.Run(name, func(t *testing.T) {
			raw := p.Append(nil)
			got, err := message.ParseProperties(appendHeader(nil, raw, deliveryCountHeader, 7, 0))
			if err != nil {
				t.Fatal(err)
			}
			want := message.Table{{Name: deliveryCountHeader, Value: int64(7)}}
			for _, f := range p.Headers {
				if f.Name != deliveryCountHeader {
					want = append(want, f)
				}
			}
			equal(t, got.Headers, want)
			got.Headers, got.Flags = p.Headers, got.Flags&^message.FlagHeaders|p.Flags&message.FlagHeaders
			equal(t, got.Append(nil), raw)
		})
	}
}

func TestDeque(t *testing.T) {
	var d deque[int]
	var want []int
	for i := range 3000 {
		switch {
		case i%7 == 3:
			d.pushFront(i)
			want = append([]int{i}, want...)
		case i%3 == 0 && d.n > 0:
			equal(t, *d.front(), want[0])
			d.pop()
			want = want[1:]
		default:
			d.push(i)
			want = append(want, i)
		}
	}
	for ; d.n > 0; d.pop() {
		equal(t, *d.front(), want[0])
		want = want[1:]
	}
	for i := range 2 * maxIdleRingSize {
		d.push(i)
	}
	for d.n > 0 {
		d.pop()
	}
	equal(t, len(d.ring), 0)
}

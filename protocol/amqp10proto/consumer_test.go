package amqp10proto

import (
	"bytes"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

func TestLinksTakeTurnsInSmallWindow(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.publish("/queues/a", 100)
		n.publish("/queues/b", 100)
		c := n.connect(512)
		c.exchange(beginFrame(0, 0))
		for handle, queue := range []string{"a", "b", "a"} {
			c.exchange(receiverFrame(uint32(handle), wire.Terminus{Address: "/queues/" + queue}, wire.SettleUnsettled),
				creditFrame(0, uint32(handle), 30))
		}
		var counts [3]int
		for i := range uint32(9) {
			for _, d := range n.transfers(c.exchange(windowFrame(2*i, 2))) {
				counts[d.Handle]++
			}
		}
		if counts != [3]int{6, 6, 6} {
			n.t.Errorf("the links received %v messages, want 6 each", counts)
		}
	})
}

// Proton closes a connection whose delivery IDs have a gap.
func TestUnsentReplyTakesNoDeliveryID(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.publish("/queues/a", 1)
		c := n.connect(1 << 20)
		c.exchange(beginFrame(0, 0), receiverFrame(0, wire.Terminus{Address: "/queues/a"}, wire.SettleUnsettled),
			creditFrame(0, 0, 1))
		for handle := uint32(1); handle <= 2; handle++ {
			var reply wire.Attach
			n.must(reply.Parse(c.exchange(receiverFrame(handle, replySource, wire.SettleSettled),
				creditFrame(0, handle, 1))[0].Body))
			source, _ := wire.ParseSource(reply.Source)
			n.publish(source.Address, 1)
		}
		got := n.transfers(c.exchange(detachFrame(1), windowFrame(0, 10)))
		if len(got) != 2 || got[0].Handle != 2 || got[0].DeliveryID.N != 0 || got[1].DeliveryID.N != 1 {
			n.t.Fatalf("got %+v, want the second reply and the queue's message with the IDs 0 and 1", got)
		}
		c.exchange(outcomeFrame(1, 1, wire.State{Code: wire.Accepted}), detachFrame(0))
		if ready := n.ready("a"); ready != 0 {
			n.t.Errorf("%d messages are ready after the only one was accepted", ready)
		}
	})
}

// The session window closes in the middle of the first message. The rest of that message waits in the outbox, and the
// second message waits in the queue, which has assigned it to the link. One failed delivery would drop either message.
func TestDetachReleasesBufferedDeliveries(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.declare(&broker.QueueDeclare{Queue: "q", Durable: true, Arguments: message.Table{
			{Name: "x-queue-type", Value: "quorum"}, {Name: "x-delivery-limit", Value: int64(0)}}})
		bodies := [][]byte{bytes.Repeat([]byte("1"), 2000), []byte("second")}
		other := n.connect(1 << 20)
		other.exchange(beginFrame(0, 10), senderFrame(0, 0, "/queues/q"))
		for _, body := range bodies {
			other.exchange(other.transferFrames(0, 0, dataSection(body), 4096))
		}
		source := wire.Terminus{Address: "/queues/q"}
		c := n.connect(512)
		got := n.transfers(c.exchange(beginFrame(0, 1), receiverFrame(0, source, wire.SettleUnsettled),
			creditFrame(1, 0, 10)))
		if len(got) != 1 || !got[0].More {
			n.t.Fatalf("got %+v, want only the first frame of a message", got)
		}

		if got := n.transfers(c.exchange(detachFrame(0), windowFrame(1, 10))); len(got) != 0 {
			n.t.Errorf("the detached link received %d more frames", len(got))
		}
		if got := n.unsettled(); got != 0 {
			n.t.Errorf("the session tracks %d deliveries after the detach", got)
		}
		got = n.transfers(other.exchange(receiverFrame(1, source, wire.SettleUnsettled), creditFrame(10, 1, 10)))
		if len(got) != len(bodies) {
			n.t.Fatalf("the next consumer received %d messages, want %d", len(got), len(bodies))
		}
		for i, body := range bodies {
			hasBody := func(d wire.Transfer) bool { return bytes.HasSuffix(d.Payload, dataSection(body)) }
			if !slices.ContainsFunc(got, hasBody) {
				n.t.Errorf("the next consumer did not receive all of message %d", i+1)
			}
		}
	})
}

func TestUnsettledStreamDeliveriesAreBounded(t *testing.T) {
	withNode(t, func(n *testNode) {
		const links = 16
		const each = maxTrackedDeliveries/links + 1
		c := n.connect(1 << 20)
		c.exchange(beginFrame(0, 0))
		for handle := range uint32(links) {
			c.exchange(receiverFrame(handle, wire.Terminus{Address: "/queues/s"}, wire.SettleUnsettled),
				creditFrame(1<<30, handle, each))
		}
		n.publish("/queues/s", each)
		if got := n.transfers(c.exchange()); len(got) != links*each {
			n.t.Fatalf("received %d messages, want %d", len(got), links*each)
		}
		if got := n.unsettled(); got != maxTrackedDeliveries {
			n.t.Errorf("the session tracks %d deliveries, want %d", got, maxTrackedDeliveries)
		}
		c.exchange(outcomeFrame(0, links*each-1, wire.State{Code: wire.Accepted}))
		if got := n.unsettled(); got != 0 {
			n.t.Errorf("the session tracks %d deliveries after all were accepted", got)
		}
	})
}

func TestAnnotationsOfRangeAreBounded(t *testing.T) {
	withNode(t, func(n *testNode) {
		const count = 2000
		n.publish("/queues/a", count)
		c := n.connect(1 << 20)
		c.exchange(beginFrame(0, 0), receiverFrame(0, wire.Terminus{Address: "/queues/a"}, wire.SettleUnsettled),
			creditFrame(count, 0, count))
		b, start := amqp10.Begin(nil)
		b = amqp10.EndMap(amqp10.AppendBinary(amqp10.AppendSymbol(b, "x-opt-a"), make([]byte, 100<<10)), start, 1)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		c.exchange(outcomeFrame(0, count-1, wire.State{Code: wire.Modified, Annotations: b}))
		runtime.ReadMemStats(&after)
		if got := after.TotalAlloc - before.TotalAlloc; got > 3*maxAnnotatedBytes {
			n.t.Errorf("one disposition allocated %d MiB", got>>20)
		}
		if ready := n.ready("a"); ready != count || !strings.Contains(n.log.String(), "ignoring annotations") {
			n.t.Errorf("%d of %d messages were requeued, and the log is:\n%s", ready, count, &n.log)
		}
	})
}

func TestClosedWindowCannotKeepAnAlarmRaised(t *testing.T) {
	withNode(t, func(n *testNode) {
		p, c := n.connect(1<<20), n.connect(1<<10)
		p.exchange(beginFrame(0, 0), senderFrame(0, 0, "/queues/a"))
		p.exchange(p.transferFrames(0, 0, dataSection(make([]byte, 100<<10)), 110<<10))
		c.exchange(beginFrame(0, 1), receiverFrame(0, wire.Terminus{Address: "/queues/a"}, wire.SettleUnsettled))
		c.exchange(creditFrame(1, 0, 1))
		n.broker.Budgets.SetWatermark(8 * 50 << 10)
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		for received := range uint32(3) {
			<-time.After(50 * time.Second)
			if len(n.transfers(c.exchange(windowFrame(1+received, 1)))) != 1 {
				n.t.Fatal("a slow client was disconnected")
			}
		}
		<-time.After(3 * time.Minute)
		if n.broker.Budgets.Output.Exhausted() || n.ready("a") != 1 {
			n.t.Error("the outbox is still in memory, or its message was not requeued")
		}
	})
}

package amqp10proto

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// floodBytes is the body size of flood. With smallWatermark, 20 such messages fit into the node's allowance.
const (
	floodBytes     = 50 << 10
	smallWatermark = 8 << 20
)

// sender returns a connection whose handle 0 publishes to the queue "a".
func (n *testNode) sender() *rawClient {
	c := n.connect(1 << 20)
	c.exchange(beginFrame(0, 100), senderFrame(0, 0, "/queues/a"))
	return c
}

// worker is a sender that has an unsettled delivery from the queue "b".
func (n *testNode) worker() *rawClient {
	n.publish("/queues/b", 1)
	c := n.sender()
	c.exchange(receiverFrame(1, wire.Terminus{Address: "/queues/b"}, wire.SettleUnsettled), creditFrame(100, 1, 1))
	return c
}

func (n *testNode) setAlarm(alarm broker.Alarm, raised bool) {
	n.broker.Alarms.Set(alarm, raised)
	synctest.Wait()
}

// flood sends messages whatever the window is, and then the frames of after. It returns how many messages the server
// has read by the time that it is idle.
func (c *rawClient) flood(count int, settled bool, after ...[]byte) int {
	var read atomic.Int32
	first, body := c.nextID, dataSection(make([]byte, floodBytes))
	c.nextID += uint32(count)
	go func() { // ends with the alarm or the connection
		for i := range uint32(count) {
			b := append((&wire.TransferHead{DeliveryID: first + i, Settled: settled}).Append(nil), body...)
			wire.FinishTransfer(b, len(body), false)
			_, _ = c.nc.Write(b) // the message is then missing from the queue
			read.Add(1)
		}
		for _, b := range after {
			_, _ = c.nc.Write(b)
		}
	}()
	synctest.Wait()
	return int(read.Load())
}

// outcomes counts the outcomes that have arrived since the last exchange.
func (c *rawClient) outcomes() map[uint64]int {
	counts := map[uint64]int{}
	for _, f := range c.exchange() {
		if d := new(wire.Disposition); wire.Code(f.Body) == wire.CodeDisposition {
			c.must(d.Parse(f.Body))
			counts[d.State.Code] += int(d.Last - d.First + 1)
		}
	}
	return counts
}

func (n *testNode) expectPublished(want int) {
	n.t.Helper()
	if got := n.ready("a"); got != want {
		n.t.Fatalf("%d messages were published, want %d", got, want)
	}
}

func TestAlarmBoundsOneConnection(t *testing.T) {
	withNode(t, func(n *testNode) {
		const sent, fit = 400, connAllowance / floodBytes
		c := n.worker()
		n.setAlarm(broker.DiskAlarm, true)
		if read := c.flood(sent, true); read > fit+2*maxParkedBytes/floodBytes {
			t.Errorf("%d messages were read", read)
		}
		<-time.After(3 * time.Minute)
		n.expectPublished(fit)
		n.setAlarm(broker.DiskAlarm, false)
		n.expectPublished(sent)
	})
}

func TestAlarmBoundsAllConnections(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.broker.Budgets.SetWatermark(smallWatermark)
		c, small := n.sender(), n.sender()
		for _, alarm := range []broker.Alarm{broker.MemoryAlarm, broker.DiskAlarm} { // each has a new allowance
			before, early, late := n.ready("a"), n.sender(), n.sender()
			n.setAlarm(alarm, true)
			early.flood(6, true, wire.AppendClose(nil, nil))
			late.flood(6, true, wire.AppendClose(nil, nil))
			c.flood(40, false)
			small.exchange(small.transferFrames(0, 0, dataSection(make([]byte, 15<<10)), 16<<10))
			<-time.After(2 * maxConsumerDelay)
			n.expectPublished(before + 10 + 1)
			n.setAlarm(alarm, false)
			n.expectPublished(before + 6 + 6 + 40 + 1)
			if got := c.outcomes(); got[wire.Accepted] != 40 {
				t.Errorf("outcomes: %v", got)
			}
		}
	})
}

func TestAllowanceIsRenewedWithoutConnections(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.broker.Budgets.SetWatermark(smallWatermark)
		for round := 1; round <= 2; round++ {
			c := n.sender()
			n.setAlarm(broker.DiskAlarm, true)
			c.flood(8, true, wire.AppendClose(nil, nil))
			<-time.After(time.Minute)
			n.expectPublished(8 * round)
			n.setAlarm(broker.DiskAlarm, false)
		}
	})
}

func TestConsumersContinueBehindBlockedTransfers(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.broker.Budgets.SetWatermark(smallWatermark)
		accept := outcomeFrame(0, 0, wire.State{Code: wire.Accepted})
		other, within, beyond := n.sender(), n.worker(), n.worker()
		n.setAlarm(broker.DiskAlarm, true)
		other.flood(40, false)
		within.flood(8, true, accept)
		beyond.flood(40, false, accept)
		if got := beyond.outcomes(); n.unsettled() != 1 || got[wire.Accepted] != 2 || len(got) != 1 {
			t.Errorf("at first: %d unsettled deliveries, outcomes %v", n.unsettled(), got)
		}
		<-time.After(maxConsumerDelay)
		if got := beyond.outcomes(); n.unsettled() != 0 || got[wire.Rejected] != 38 || n.ready("b") != 0 {
			t.Errorf("later: %d unsettled deliveries, outcomes %v", n.unsettled(), got)
		}
		beyond.exchange(beyond.transferFrames(0, 0, dataSection(make([]byte, floodBytes)), 1<<10))
		n.expectPublished(20)
		n.setAlarm(broker.DiskAlarm, false)
		beyond.flood(38, false)
		n.expectPublished(40 + 8 + 40)
	})
}

// Beginning messages on several links must not multiply the allowance.
func TestOneMessageFinishesBeyondTheAllowance(t *testing.T) {
	withNode(t, func(n *testNode) {
		const step = 10 << 10
		n.broker.Budgets.SetWatermark(smallWatermark)
		c := n.sender()
		c.exchange(senderFrame(0, 1, "/queues/a"))
		n.setAlarm(broker.DiskAlarm, true)
		body, cut := dataSection(bytes.Repeat([]byte("x"), 600<<10)), wire.TransferHeadSize+step
		first, second := c.transferFrames(0, 0, body, step), c.transferFrames(0, 1, body, step)
		c.exchange(first[:cut], second[:cut], first[cut:], second[cut:])
		n.expectPublished(1)
		n.setAlarm(broker.DiskAlarm, false)
		n.expectPublished(2)
	})
}

// withNode checks that the held frames leave the budget.
func TestShutdownWithHeldTransfers(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.broker.Budgets.SetWatermark(smallWatermark)
		c := n.sender()
		n.setAlarm(broker.MemoryAlarm, true)
		c.flood(40, false)
		n.expectPublished(10)
	})
}

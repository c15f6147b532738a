package amqp

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
)

// publishPartial publishes the first 100,000 bytes of a large body and returns the remaining
// frames.
func (c *client) publishPartial(ch uint16) (rest []byte) {
	const size, frame = 4 << 20, 100_000
	b := wire.AppendMethod(nil, ch, &wire.BasicPublish{RoutingKey: "q"})
	b = wire.AppendHeader(b, ch, size, []byte{0, 0})
	c.write(wire.AppendBody(b, ch, make([]byte, frame), 131072))
	return wire.AppendBody(nil, ch, make([]byte, size-frame), 131072)
}

// TestPartialBodiesShareMemoryBudget checks that one connection continues and the others wait when
// the budget is exhausted. A body that makes no progress closes its channel, unless it is waiting
// for the budget.
func TestPartialBodiesShareMemoryBudget(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		s.opt.Broker.Budgets.SetWatermark(8 << 20) // leaves 1 MiB for partial bodies
		connect := func() *client { return pipe(t, s).open(0).channel(1) }
		idle, first, later := connect(), connect(), connect()
		later.declare(1, "q")
		idle.publishPartial(1)
		synctest.Wait()
		first.publishPartial(1)
		synctest.Wait()
		done := make(chan struct{})
		go func() {
			later.write(later.publishPartial(1))
			close(done)
		}()
		synctest.Wait()
		select {
		case <-done:
			t.Error("a third body was given memory")
		default:
		}
		if m := want[*wire.ChannelClose](first); m.ReplyCode != 406 || !strings.Contains(m.ReplyText, "not been completed") {
			t.Errorf("got %+v", m)
		}
		<-done
		later.send(1, &wire.QueueDeclare{Queue: "q", Passive: true})
		if m := want[*wire.QueueDeclareOk](later); m.MessageCount != 1 {
			t.Errorf("%d messages, want 1", m.MessageCount)
		}
	})
}

// TestBodyStalledMidFrameClosesConnection checks that the whole connection is closed, because
// nothing but the rest of the frame can follow.
func TestBodyStalledMidFrameClosesConnection(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		c := pipe(t, s).open(0).channel(1)
		c.write(c.publishPartial(1)[:1000])
		s.opt.Broker.Alarms.Set(broker.MemoryAlarm, true)
		if m := want[*wire.ConnectionClose](c); m.ReplyCode != 406 {
			t.Errorf("got %+v", m)
		}
		c.expectClosed()
	})
}

// TestInterleavedBodyIsRefusedWhenLowOnMemory checks that a body is refused if it would have to
// wait for another body that follows it on the same connection. The other body is published,
// because an alarm does not block a message that has begun.
func TestInterleavedBodyIsRefusedWhenLowOnMemory(t *testing.T) {
	s := startServer(t, Options{})
	s.opt.Broker.Budgets.SetWatermark(8 << 20)
	c := dial(t, s).open(0).channel(1).channel(2)
	c.declare(1, "q")
	rest, other := c.publishPartial(1), c.publishPartial(2)
	c.channel(3) // proves that all earlier frames have been read
	s.opt.Broker.Alarms.Set(broker.MemoryAlarm, true)
	c.write(other)
	if m := want[*wire.ChannelClose](c); m.ReplyCode != 406 || !strings.Contains(m.ReplyText, "unfinished") {
		t.Errorf("got %+v", m)
	}
	c.send(2, &wire.ChannelCloseOk{})
	c.write(rest)
	c.send(1, &wire.QueueDeclare{Queue: "q", Passive: true})
	if m := want[*wire.QueueDeclareOk](c); m.MessageCount != 1 {
		t.Errorf("%d messages, want 1", m.MessageCount)
	}
}

// TestPartialBodyAfterBlockedPublishesTimesOut blocks the publishes of one channel with an alarm.
// They are followed by the rest of another channel's message, whose memory keeps the alarm raised.
func TestPartialBodyAfterBlockedPublishesTimesOut(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		c := pipe(t, s).open(0).channel(1).channel(2)
		c.declare(2, "q")
		rest := c.publishPartial(1)
		synctest.Wait()
		s.opt.Broker.Alarms.Set(broker.MemoryAlarm, true)
		// Ends with the alarm.
		go c.nc.Write(append(appendPublish(nil, 2, "q", make([]byte, 2*maxBlockedBytes)), rest...))
		want[*wire.ConnectionBlocked](c)
		if m := want[*wire.ChannelClose](c); m.ReplyCode != 406 || !strings.Contains(m.ReplyText, "not been completed") {
			t.Errorf("got %+v", m)
		}
		s.opt.Broker.Alarms.Set(broker.MemoryAlarm, false)
		want[*wire.ConnectionUnblocked](c)
		c.send(2, &wire.QueueDeclare{Queue: "q", Passive: true})
		if m := want[*wire.QueueDeclareOk](c); m.MessageCount != 1 {
			t.Errorf("%d messages, want 1", m.MessageCount)
		}
	})
}

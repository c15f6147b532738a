package amqp

import (
	"bytes"
	"cmp"
	"io"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
)

// startBlockedWorker opens a connection that has an unacked message from queue "work" and an
// exclusive queue, and raises an alarm.
func startBlockedWorker(t *testing.T, s *Server, heartbeat uint16) *client {
	t.Helper()
	c := dial(t, s).open(heartbeat).channel(1)
	c.declare(1, "work")
	c.declare(1, "results")
	c.write(appendPublish(nil, 1, "work", []byte("task")))
	c.send(1, &wire.QueueDeclare{Queue: "mine", Exclusive: true}, &wire.BasicConsume{Queue: "work"})
	want[*wire.QueueDeclareOk](c)
	want[*wire.BasicConsumeOk](c)
	want[*wire.BasicDeliver](c)
	c.body()
	s.opt.Broker.Alarms.Set(broker.DiskAlarm, true)
	return c
}

// takeOverWork waits on another connection for the requeued message, and for the name of the
// exclusive queue to become free.
func takeOverWork(t *testing.T, s *Server) *client {
	t.Helper()
	c := dial(t, s).open(0).channel(1)
	c.send(1, &wire.BasicConsume{Queue: "work"})
	want[*wire.BasicConsumeOk](c)
	if d := want[*wire.BasicDeliver](c); !d.Redelivered || string(c.body()) != "task" {
		t.Errorf("got %+v", d)
	}
	c.send(1, &wire.BasicAck{DeliveryTag: 1})
	for ch := uint16(2); ; ch++ { // retry until the exclusive queue is deleted
		c.channel(ch).send(ch, &wire.QueueDeclare{Queue: "mine"})
		_, m, err := c.receive()
		if err != nil {
			t.Fatal(err)
		}
		if _, free := m.(*wire.QueueDeclareOk); free {
			return c
		}
		c.send(ch, &wire.ChannelCloseOk{})
	}
}

// TestCloseAfterBlockedPublishes checks that no publish before connection.close is lost, and that
// the client's unacked deliveries are requeued immediately.
func TestCloseAfterBlockedPublishes(t *testing.T) {
	s := startServer(t, Options{})
	c := startBlockedWorker(t, s, 0)
	c.write(appendPublish(nil, 1, "results", []byte("done")))
	want[*wire.ConnectionBlocked](c)
	c.send(1, &wire.BasicAck{DeliveryTag: 1}, &wire.BasicQos{PrefetchCount: 1})
	c.write(appendPublish(nil, 1, "results", []byte("done too")))
	c.send(0, &wire.ConnectionClose{ReplyCode: 200})
	other := takeOverWork(t, s)
	s.opt.Broker.Alarms.Set(broker.DiskAlarm, false)
	want[*wire.ConnectionUnblocked](c)
	want[*wire.ConnectionCloseOk](c)
	other.send(1, &wire.QueueDeclare{Queue: "results", Passive: true})
	if m := want[*wire.QueueDeclareOk](other); m.MessageCount != 2 {
		t.Errorf("%d messages, want 2", m.MessageCount)
	}
}

// newBlockedChannel raises an alarm, and returns a channel without a reader whose backlog has a
// publish and a basic.qos.
func newBlockedChannel(t *testing.T, s *Server) (*channel, *client, func() bool) {
	t.Helper()
	ch, c, runIfWoken := newBareConn(t, s)
	ch.conn.peer.can.blocked = true
	s.opt.Broker.Alarms.Set(broker.DiskAlarm, true)
	frames := wire.AppendMethod(appendPublish(nil, 1, "results", []byte("done")), 1, &wire.BasicQos{})
	for r := wire.NewReader(bytes.NewReader(frames)); ; {
		h, err := r.Head()
		if err == io.EOF {
			break
		}
		payload, err := r.Payload()
		if err = cmp.Or(err, ch.conn.handle(h, payload)); err != nil {
			t.Fatal(err)
		}
	}
	return ch, c, runIfWoken
}

// TestUnblockedPrecedesTheBacklog clears the alarm in the middle of a wake-up: after the connection
// has checked the alarm, and before the blocked channel does.
func TestUnblockedPrecedesTheBacklog(t *testing.T) {
	s := startServer(t, Options{})
	ch, c, runIfWoken := newBlockedChannel(t, s)
	ch.conn.unblock()
	s.opt.Broker.Alarms.Set(broker.DiskAlarm, false)
	if err := ch.resume(); err != nil {
		t.Fatal(err)
	}
	runIfWoken()
	want[*wire.ConnectionBlocked](c)
	want[*wire.ConnectionUnblocked](c)
	want[*wire.BasicQosOk](c)
}

// TestAlarmThatReturnsBlocksAgain raises the alarm again in the middle of the wake-up that has sent
// connection.unblocked.
func TestAlarmThatReturnsBlocksAgain(t *testing.T) {
	s := startServer(t, Options{})
	ch, c, runIfWoken := newBlockedChannel(t, s)
	s.opt.Broker.Alarms.Set(broker.DiskAlarm, false)
	ch.conn.unblock()
	s.opt.Broker.Alarms.Set(broker.DiskAlarm, true)
	if err := ch.resume(); err != nil {
		t.Fatal(err)
	}
	if !ch.conn.blocked.Load() {
		t.Fatal("a publish waits for the alarm, but the connection is not blocked")
	}
	runIfWoken()
	want[*wire.ConnectionBlocked](c)
	want[*wire.ConnectionUnblocked](c)
	want[*wire.ConnectionBlocked](c)
}

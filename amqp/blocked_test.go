package amqp

import (
	"bytes"
	"cmp"
	"io"
	"runtime"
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
	s.opt.Broker.SetAlarm(broker.DiskAlarm, true)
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

// TestDeadClientIsReleasedDuringAlarm checks that the deliveries of a client that dies with blocked
// publishes are requeued while the alarm lasts. They may be what keeps the alarm raised.
func TestDeadClientIsReleasedDuringAlarm(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Log("this system cannot detect a dead client without reading its socket")
		return
	}
	for _, k := range []struct {
		name      string
		heartbeat uint16
		publishes int // of 10,000 bytes each
		closes    bool
		arrive    bool // the publishes arrive after the alarm
	}{
		{"closed after few publishes", 0, 5, true, true},
		// The unread rest, and the FIN after it, fit into any system's socket buffer.
		{"closed after more than the server reads", 0, 16, true, true},
		{"closed with unsent data", 1, 5000, true, false},
		{"hangs", 1, 15, false, false},
	} {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel() // the cases wait for heartbeats
			s := startServer(t, Options{})
			results := bytes.Repeat(appendPublish(nil, 1, "results", make([]byte, 10_000)), k.publishes)
			c := startBlockedWorker(t, s, k.heartbeat)
			sent := make(chan int)
			go func() { // ends with the socket at the latest
				n, _ := c.nc.Write(results)
				sent <- n
			}()
			want[*wire.ConnectionBlocked](c)
			if k.arrive {
				<-sent
			}
			if k.closes {
				c.nc.Close()
			}
			other := takeOverWork(t, s)
			s.opt.Broker.SetAlarm(broker.DiskAlarm, false)
			if !k.arrive {
				if n := <-sent; k.closes && n == len(results) {
					t.Error("the server has read everything")
				}
				return
			}
			other.send(1, &wire.BasicConsume{Queue: "results"})
			want[*wire.BasicConsumeOk](other)
			for range k.publishes {
				want[*wire.BasicDeliver](other)
				other.body()
			}
		})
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
	s.opt.Broker.SetAlarm(broker.DiskAlarm, false)
	want[*wire.ConnectionUnblocked](c)
	want[*wire.ConnectionCloseOk](c)
	other.send(1, &wire.QueueDeclare{Queue: "results", Passive: true})
	if m := want[*wire.QueueDeclareOk](other); m.MessageCount != 2 {
		t.Errorf("%d messages, want 2", m.MessageCount)
	}
}

// newBlockedChannel raises an alarm, and returns a channel without a reader whose backlog has a
// publish and a basic.qos.
func newBlockedChannel(t *testing.T, s *Server) (*channel, *client) {
	t.Helper()
	ch, c := newBareConn(t, s)
	ch.conn.peer.can.blocked = true
	s.opt.Broker.SetAlarm(broker.DiskAlarm, true)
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
	return ch, c
}

// TestUnblockedPrecedesTheBacklog clears the alarm in the middle of a wake-up: after the connection
// has checked the alarm, and before the blocked channel does.
func TestUnblockedPrecedesTheBacklog(t *testing.T) {
	s := startServer(t, Options{})
	ch, c := newBlockedChannel(t, s)
	ch.conn.unblock()
	s.opt.Broker.SetAlarm(broker.DiskAlarm, false)
	if err := ch.resume(); err != nil {
		t.Fatal(err)
	}
	ch.conn.runIfWoken()
	want[*wire.ConnectionBlocked](c)
	want[*wire.ConnectionUnblocked](c)
	want[*wire.BasicQosOk](c)
}

// TestAlarmThatReturnsBlocksAgain raises the alarm again in the middle of the wake-up that has sent
// connection.unblocked.
func TestAlarmThatReturnsBlocksAgain(t *testing.T) {
	s := startServer(t, Options{})
	ch, c := newBlockedChannel(t, s)
	s.opt.Broker.SetAlarm(broker.DiskAlarm, false)
	ch.conn.unblock()
	s.opt.Broker.SetAlarm(broker.DiskAlarm, true)
	if err := ch.resume(); err != nil {
		t.Fatal(err)
	}
	if !ch.conn.blocked.Load() {
		t.Fatal("a publish waits for the alarm, but the connection is not blocked")
	}
	ch.conn.runIfWoken()
	want[*wire.ConnectionBlocked](c)
	want[*wire.ConnectionUnblocked](c)
	want[*wire.ConnectionBlocked](c)
}

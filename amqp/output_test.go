package amqp

import (
	"bytes"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// totalOutput returns how many bytes are pending or have been taken for writing, for all clients.
func totalOutput(s *Server) (size int) {
	for _, v := range s.registry().Connections() {
		size += int(v.Wire.Sent) + v.Wire.Pending
	}
	return size
}

// TestUnreadOutputSharesMemory checks that consumers that do not read use at most the output
// budget, plus a little each. If that keeps an alarm raised, they are disconnected.
func TestUnreadOutputSharesMemory(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		const part, size, messages, consumers = 256 << 10, 1000, 1000, 20
		s.opt.Broker.Budgets.SetWatermark(8 * part)
		p := pipe(t, s).open(0).channel(1)
		for range consumers {
			c := pipe(t, s).open(0).channel(1)
			c.send(1, &wire.QueueDeclare{}, &wire.BasicQos{}, &wire.BasicConsume{}) // of the queue just declared
			q := want[*wire.QueueDeclareOk](c).Queue
			want[*wire.BasicQosOk](c)
			want[*wire.BasicConsumeOk](c)
			p.send(1, &wire.QueueBind{Queue: q, Exchange: "amq.fanout"})
			want[*wire.QueueBindOk](p)
		}
		before := totalOutput(s) // the clients read nothing after this
		for range messages {
			b := wire.AppendMethod(nil, 1, &wire.BasicPublish{Exchange: "amq.fanout"})
			b = wire.AppendHeader(b, 1, size, []byte{0, 0})
			p.write(wire.AppendBody(b, 1, make([]byte, size), 131072))
		}
		synctest.Wait()
		if n, limit := totalOutput(s)-before, part+consumers*(2*tightLimit+2*size); n < part || n > limit {
			t.Errorf("%d bytes of output are pending, want at most %d", n, limit)
		}
		s.opt.Broker.Alarms.Set(broker.MemoryAlarm, true)
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if s.opt.Broker.Budgets.Output.Exhausted() {
			t.Error("the output budget is still exhausted")
		}
		s.opt.Broker.Alarms.Set(broker.MemoryAlarm, false)
		p.declare(1, "still served")
	})
}

// TestMemoryAlarmLimitsDirectReplies checks the total for direct replies: the alarm blocks their publishers without
// dropping a reply, and requesters that do not read cannot keep it raised.
func TestMemoryAlarmLimitsDirectReplies(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		const size = 100 << 10
		b, responder := s.opt.Broker, pipe(t, s).open(0).channel(1)
		b.Budgets.SetWatermark(8 * size)
		responder.declare(1, "requests")
		request := func() (requester *client, reply []byte) {
			c := pipe(t, s).open(0).channel(1)
			c.send(1, &wire.BasicConsume{Queue: replyToQueue, NoAck: true})
			want[*wire.BasicConsumeOk](c)
			c.publishRequest(1, "requests")
			return c, appendPublish(nil, 1, responder.receiveReplyTo(1, "requests"), make([]byte, size))
		}
		_, unread := request()
		reader, reply := request()
		responder.write(bytes.Repeat(unread, 3))
		synctest.Wait()
		b.Alarms.Set(broker.MemoryAlarm, true)
		synctest.Wait()
		before := totalOutput(s)
		go responder.nc.Write(reply)
		synctest.Wait()
		if added := totalOutput(s) - before; added >= size || !b.Budgets.Output.Exhausted() {
			t.Errorf("the unread replies are not counted, or the alarm has let %d bytes pass", added)
		}
		time.Sleep(70 * time.Second)
		if b.Budgets.Output.Exhausted() {
			t.Error("the unread replies are still in memory")
		}
		b.Alarms.Set(broker.MemoryAlarm, false)
		_ = reader.nc.SetDeadline(time.Now().Add(time.Minute))
		want[*wire.BasicDeliver](reader)
		reader.body()
	})
}

func TestCopiedAndReferencedContentAreEqual(t *testing.T) {
	const ref = frontend.MinRefBytes
	ch, c, _ := newBareConn(t, startServer(t, Options{}))
	props := []byte{0, 0}
	for _, size := range []int{0, 1, ref - 1, ref, ref + 1, 100_000, 131072} {
		for _, frameMax := range []uint32{4096, 131072, 0} {
			body := bytes.Repeat([]byte{7}, size)
			var copied frontend.Segment
			referenced := ch.conn.out.Lock()
			for range 2 {
				appendMethod(&copied, 3, &wire.BasicGetEmpty{})
				appendContent(&copied, 3, &queue.Content{Props: props, Body: body}, frameMax)
				appendMethod(referenced, 3, &wire.BasicGetEmpty{})
				shared := message.NewBody(body)
				appendContent(referenced, 3, &queue.Content{Props: props, Body: body, Shared: shared}, frameMax)
			}
			buffered, total := len(referenced.Bytes()), referenced.Size()
			ch.conn.out.Unlock()
			if size >= ref && buffered >= size {
				t.Errorf("size %d: the body was copied", size)
			}
			got := make([]byte, total)
			if _, err := io.ReadFull(c.nc, got); err != nil || !bytes.Equal(got, copied.Bytes()) {
				t.Fatalf("size %d, frame_max %d: %d referenced bytes differ from %d copied ones: %v",
					size, frameMax, total, copied.Size(), err)
			}
		}
	}
}

// resettingConn fails every write once gone is set, but still delivers what the client has sent.
type resettingConn struct {
	net.Conn
	gone atomic.Bool
}

func (c *resettingConn) Write(b []byte) (int, error) {
	if c.gone.Load() {
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(b)
}

// The last frames of a client that has gone still add their messages, and remove none.
func TestFramesAfterFailedWrite(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		near, far := net.Pipe()
		defer far.Close()
		served := &resettingConn{Conn: near}
		s.ServeConn(served)
		c := (&client{t, far, wire.NewReader(far)}).open(0).channel(1)
		c.declare(1, "q")
		served.gone.Store(true)
		c.send(1, &wire.BasicQos{})
		synctest.Wait() // for the write of the reply
		c.write(appendPublish(nil, 1, "q", []byte("last")))
		c.send(1, &wire.BasicGet{Queue: "q", NoAck: true})
		synctest.Wait()
		other := pipe(t, s).open(0).channel(1)
		other.send(1, &wire.QueueDeclare{Queue: "q"})
		if m := want[*wire.QueueDeclareOk](other); m.MessageCount != 1 {
			t.Errorf("%d messages, want 1", m.MessageCount)
		}
	})
}

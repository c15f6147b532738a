package amqp

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// readerless is a connection whose Serve reads nothing, but sends to done and returns when that is closed.
type readerless struct {
	*conn
	done chan struct{}
}

func (r readerless) Serve() error {
	r.done <- struct{}{}
	<-r.done
	return errClosed
}

// watchedPipe notices a wake-up, which sets a read deadline in the past.
type watchedPipe struct {
	net.Conn
	woken atomic.Bool
}

func (p *watchedPipe) SetReadDeadline(t time.Time) error {
	p.woken.Store(frontend.IsDue(t, time.Now()))
	return nil
}

// newBareConn returns a channel of a connection that has no reader, so that the test acts as the
// reader. runIfWoken handles a wake-up if the reader was woken, and reports whether it was.
func newBareConn(t *testing.T, s *Server) (_ *channel, _ *client, runIfWoken func() bool) {
	t.Helper()
	var c *conn
	done := make(chan struct{})
	acceptor := frontend.NewAcceptor(frontend.Options{
		Broker: s.opt.Broker,
		NewHandler: func(base *frontend.Conn) frontend.Handler {
			c = newConn(s, base)
			return readerless{c, done}
		},
	})
	a, b := net.Pipe()
	watched := &watchedPipe{Conn: b}
	acceptor.ServeConn(watched)
	<-done
	t.Cleanup(func() {
		a.Close()
		close(done)
		acceptor.Shutdown(context.Background())
	})
	user, err := s.auth.Login(c.base, "guest", "guest")
	if err != nil {
		t.Fatal(err)
	}
	if c.session, err = c.base.OpenSession(user, "/"); err != nil {
		t.Fatal(err)
	}
	c.state = running
	ch := &channel{conn: c, id: 1, deliveryShared: deliveryShared{consumers: map[string]*consumer{}}}
	ch.publisher = c.session.NewPublisher(ch.id, ch)
	c.channels.max, c.channels.open = 1, map[uint16]*channel{1: ch}
	runIfWoken = func() (woken bool) {
		if woken = watched.woken.Load(); woken {
			c.base.WakeStalled(time.Now())
		}
		c.out.Flush()
		return woken
	}
	c.base.MarkOpen()
	runIfWoken()
	return ch, &client{t, a, wire.NewReader(a)}, runIfWoken
}

func TestRepliesKeepTheirOrder(t *testing.T) {
	cases := []struct {
		name  string
		order []int // the order in which four replies complete
		fail  int   // index of the reply that is an error, or -1
		want  []string
	}{
		{"in order", []int{0, 1, 2, 3}, -1, []string{"0", "1", "2", "3"}},
		{"backwards", []int{3, 2, 1, 0}, -1, []string{"0", "1", "2", "3"}},
		{"mixed", []int{2, 0, 3, 1}, -1, []string{"0", "1", "2", "3"}},
		{"an error closes the channel", []int{3, 1, 0, 2}, 2, []string{"0", "1", "channel.close"}},
		{"the first is an error", []int{3, 2, 1, 0}, 0, []string{"channel.close"}},
	}
	for _, k := range cases {
		t.Run(k.name, func(t *testing.T) {
			ch, c, runIfWoken := newBareConn(t, startServer(t, Options{}))
			var replies []*pendingReply
			for range 4 {
				replies = append(replies, ch.reserveReply(&wire.QueueDeclare{}, false))
				ch.sendReplies()
			}
			for _, i := range k.order {
				var err error
				if i == k.fail {
					err = message.Errorf(message.NotFound, "no")
				}
				replies[i].complete(&wire.QueueDeclareOk{Queue: string(rune('0' + i))}, err)
				runIfWoken()
			}
			var got []string
			for range k.want {
				_, m, err := c.receive()
				if err != nil {
					t.Fatal(err)
				}
				if ok, is := m.(*wire.QueueDeclareOk); is {
					got = append(got, ok.Queue)
				} else {
					got = append(got, m.Name())
				}
			}
			if !slices.Equal(got, k.want) {
				t.Errorf("got %v, want %v", got, k.want)
			}
		})
	}
}

func TestFramesWaitForEarlierReplies(t *testing.T) {
	ch, c, runIfWoken := newBareConn(t, startServer(t, Options{}))
	conn := ch.conn
	a := ch.reserveReply(&wire.QueueDeclare{}, false)
	ch.sendReplies()
	handle := func(m wire.Method) {
		payload := wire.AppendMethod(nil, 1, m)[7:]
		if err := conn.handle(wire.FrameHead{Type: wire.FrameMethod, Channel: 1},
			payload[:len(payload)-1]); err != nil {
			t.Fatal(err)
		}
	}
	handle(&wire.QueueDeclare{Queue: "q"}) // does not wait, so that both are committed together
	if ch.park.parked || len(ch.park.replies) != 2 {
		t.Fatalf("a declare after a declare waits: %+v", ch.park)
	}
	handle(&wire.QueueBind{Exchange: "amq.fanout"}) // refers to the queue being declared
	handle(&wire.BasicQos{})
	if !ch.park.parked || len(ch.park.backlog) == 0 {
		t.Fatal("a bind of the queue that is being declared does not wait")
	}
	if runIfWoken() {
		t.Fatal("woken before the reply is complete")
	}
	a.complete(&wire.QueueDeclareOk{Queue: "first"}, nil)
	if !runIfWoken() {
		t.Fatal("not woken by the reply")
	}
	if m := want[*wire.QueueDeclareOk](c); m.Queue != "first" {
		t.Errorf("got %+v", m)
	}
	if m := want[*wire.QueueDeclareOk](c); m.Queue != "q" {
		t.Errorf("got %+v", m)
	}
	want[*wire.QueueBindOk](c)
	want[*wire.BasicQosOk](c)
	if ch.park.parked {
		t.Error("still parked")
	}
}

func TestErrorWaitsForEarlierReplies(t *testing.T) {
	ch, c, runIfWoken := newBareConn(t, startServer(t, Options{}))
	a := ch.reserveReply(&wire.QueueDeclare{}, false)
	ch.sendReplies()
	if err := ch.ack(wire.AppendAck(nil, 1, 5, false)[7:20]); err != nil {
		t.Fatal(err)
	}
	if ch.state != channelFailed {
		t.Fatalf("state %d", ch.state)
	}
	a.complete(&wire.QueueDeclareOk{Queue: "q"}, nil)
	runIfWoken()
	want[*wire.QueueDeclareOk](c)
	if m := want[*wire.ChannelClose](c); m.ReplyCode != 406 || m.MethodID != 80 {
		t.Errorf("got %+v", m)
	}
}

// TestCloseOfAFailedChannel sends channel.close while an error waits for an earlier reply.
func TestCloseOfAFailedChannel(t *testing.T) {
	ch, c, runIfWoken := newBareConn(t, startServer(t, Options{}))
	a := ch.reserveReply(&wire.QueueDeclare{}, false)
	ch.sendReplies()
	for _, m := range []wire.Method{&wire.BasicAck{DeliveryTag: 5}, &wire.ChannelClose{}} {
		payload := wire.AppendMethod(nil, 1, m)[7:]
		if err := ch.handleFrame(wire.FrameMethod, payload[:len(payload)-1]); err != nil {
			t.Fatal(err)
		}
	}
	a.complete(&wire.QueueDeclareOk{Queue: "q"}, nil)
	runIfWoken()
	want[*wire.QueueDeclareOk](c)
	want[*wire.ChannelClose](c)
	want[*wire.ChannelCloseOk](c)
}

// TestFramesAfterChannelClose sends frames on a channel after channel.close. As in RabbitMQ, the
// first of them must reopen the channel.
func TestFramesAfterChannelClose(t *testing.T) {
	for _, k := range []struct {
		name  string
		after wire.Method
		want  []string
	}{
		{"consume", &wire.BasicConsume{Queue: "q"}, []string{"queue.declare-ok", "channel.close-ok", "connection.close"}},
		{"open", &wire.ChannelOpen{}, []string{"queue.declare-ok", "channel.close-ok", "channel.open-ok"}},
	} {
		t.Run(k.name, func(t *testing.T) {
			ch, c, runIfWoken := newBareConn(t, startServer(t, Options{}))
			ch.conn.session.DeclareQueue(&broker.QueueDeclare{Queue: "q"}, func(broker.QueueInfo, error) {})
			a := ch.reserveReply(&wire.QueueDeclare{}, false)
			ch.sendReplies()
			for _, m := range []wire.Method{&wire.ChannelClose{}, k.after} {
				payload := wire.AppendMethod(nil, 1, m)[7:]
				if err := ch.conn.handle(wire.FrameHead{Type: wire.FrameMethod, Channel: 1},
					payload[:len(payload)-1]); err != nil {
					t.Fatal(err)
				}
			}
			a.complete(&wire.QueueDeclareOk{Queue: "q"}, nil)
			runIfWoken()
			for _, want := range k.want {
				if _, m, err := c.receive(); err != nil || m.Name() != want {
					t.Fatalf("%v, %v, want %s", m, err, want)
				}
			}
		})
	}
}

func TestDeferredFramesShareABudget(t *testing.T) {
	s := startServer(t, Options{})
	s.opt.Broker.Budgets.SetWatermark(1 << 20) // leaves 128 KiB for deferred frames
	for _, want := range []bool{false, true} {
		ch, _, _ := newBareConn(t, s)
		if ch.deferFrame(wire.FrameBody, make([]byte, 100<<10)); ch.backlogFull() != want {
			t.Errorf("the reader stops: %t, want %t", !want, want)
		}
	}
}

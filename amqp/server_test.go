package amqp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

func TestServeEndsWithShutdown(t *testing.T) {
	s := startServer(t, Options{})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error)
	go func() { served <- s.Serve(l) }()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	c := &client{t, nc, wire.NewReader(nc)}
	c.open(0)
	go func() {
		want[*wire.ConnectionClose](c)
		c.send(0, &wire.ConnectionCloseOk{})
	}()
	if err := s.Shutdown(context.Background()); err != nil {
		t.Error(err)
	}
	if err := <-served; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Serve returned %v", err)
	}
	if err := s.Serve(l); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Serve after Shutdown returned %v", err)
	}
}

func TestShutdownIsBoundedByItsContext(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		c := pipe(t, s).open(0)
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		go want[*wire.ConnectionClose](c)
		begin := time.Now()
		if err := s.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		if took := time.Since(begin); took != time.Second {
			t.Errorf("took %v", took)
		}
	})
}

func TestForcedClose(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		c := pipe(t, s).open(0).channel(1)
		s.CloseConnections("Closed via management plugin")
		m := want[*wire.ConnectionClose](c)
		if m.ReplyCode != 320 || m.ClassID != 0 || m.MethodID != 0 || m.ReplyText != "CONNECTION_FORCED - Closed via management plugin" {
			t.Errorf("got %+v", m)
		}
		c.send(1, &wire.BasicQos{}) // dropped
		c.send(0, &wire.ConnectionCloseOk{})
		c.expectClosed()
	})
}

// TestNothingIsLeftRunning relies on synctest, whose bubble does not end while a goroutine of the
// server runs.
func TestNothingIsLeftRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startServer(t, Options{})
		for i := range 10 {
			c := pipe(t, s).open(uint16(i)).channel(1)
			c.declare(1, fmt.Sprint("q", i))
			c.send(1, &wire.BasicConsume{Queue: fmt.Sprint("q", i)})
			want[*wire.BasicConsumeOk](c)
			if i%2 == 0 {
				c.nc.Close()
			}
		}
		s.Shutdown(context.Background())
		if c := s.registry().Churn(); c.Closed != 10 || c.ChannelsClosed != 10 {
			t.Errorf("connections or channels are left: %+v", c)
		}
	})
}

func TestConcurrentConnections(t *testing.T) {
	s := startServer(t, Options{})
	var group sync.WaitGroup
	for i := range 20 {
		c := dial(t, s)
		group.Go(func() {
			c.open(0)
			for ch := range uint16(5) {
				c.channel(ch + 1)
				name := fmt.Sprintf("q%d.%d", i, ch)
				c.declare(ch+1, name)
				for n := range 20 {
					body := fmt.Sprint(n)
					c.write(appendPublish(nil, ch+1, name, []byte(body)))
					c.send(ch+1, &wire.BasicGet{Queue: name, NoAck: true})
					want[*wire.BasicGetOk](c)
					if got := string(c.body()); got != body {
						t.Errorf("got %q, want %q", got, body)
					}
				}
			}
			c.send(0, &wire.ConnectionClose{})
			want[*wire.ConnectionCloseOk](c)
		})
	}
	group.Wait()
}

func TestClientCapabilities(t *testing.T) {
	var p peer
	p.setProperties(message.Table{{Name: "product", Value: "x"}, {Name: "capabilities", Value: message.Table{
		{Name: "connection.blocked", Value: true}, {Name: "consumer_cancel_notify", Value: "yes"}}}})
	if (p.can != capabilities{blocked: true}) {
		t.Errorf("got %+v", p.can)
	}
	p.setProperties(message.Table{{Name: "capabilities", Value: int32(1)}})
	if (p.can != capabilities{}) {
		t.Errorf("got %+v", p.can)
	}
}

func TestReplyTextFitsItsField(t *testing.T) {
	long := message.Errorf(message.NotFound, "%0300d", 0)
	if got := replyText(long); len(got) > 255 {
		t.Errorf("%d bytes", len(got))
	}
}

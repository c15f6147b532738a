package amqp

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
)

// TestLimits checks that exceeding a limit closes the connection. As in RabbitMQ, the error of a
// channel limit has class and method 0.
func TestLimits(t *testing.T) {
	cases := []struct {
		name string
		do   func(t *testing.T, s *Server) *client
		want wire.ConnectionClose
	}{
		{"connections", func(t *testing.T, s *Server) *client {
			dial(t, s).open(0)
			dial(t, s).open(0)
			c := dial(t, s)
			c.login(nil)
			c.send(0, &wire.ConnectionTuneOk{ChannelMax: 2, FrameMax: 131072}, &wire.ConnectionOpen{VirtualHost: "/"})
			return c
		}, wire.ConnectionClose{ReplyText: "NOT_ALLOWED - connection refused: node connection limit (2) is reached", ClassID: 10, MethodID: 40}},
		{"a user's channels", func(t *testing.T, s *Server) *client {
			if err := s.opt.Broker.Users.SetLimit(t.Context(), "guest", "max-channels", json.RawMessage("1")); err != nil {
				t.Fatal(err)
			}
			c := dial(t, s).open(0).channel(1)
			c.send(1, &wire.ChannelClose{})
			want[*wire.ChannelCloseOk](c)
			c.channel(1)
			c.send(2, &wire.ChannelOpen{})
			return c
		}, wire.ConnectionClose{ReplyText: "NOT_ALLOWED - number of channels opened for user 'guest' has reached the maximum allowed user limit of (1)"}},
		{"the node's channels", func(t *testing.T, s *Server) *client {
			dial(t, s).open(0).channel(1).channel(2)
			c := dial(t, s).open(0).channel(1)
			c.send(2, &wire.ChannelOpen{})
			return c
		}, wire.ConnectionClose{ReplyText: "NOT_ALLOWED - number of channels opened on node 'test' has reached the maximum allowed limit of (3)"}},
		{"a channel's consumers", func(t *testing.T, s *Server) *client {
			c := dial(t, s).open(0).channel(1)
			c.declare(1, "q")
			c.send(1, &wire.BasicConsume{Queue: "q", ConsumerTag: "a"})
			want[*wire.BasicConsumeOk](c)
			c.send(1, &wire.BasicConsume{Queue: "q", ConsumerTag: "b"})
			return c
		}, wire.ConnectionClose{ReplyText: "NOT_ALLOWED - reached maximum (1) of consumers per channel", ClassID: 60, MethodID: 20}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := startServerWith(t, Options{}, func(o *broker.Options) {
				o.Limits = broker.NodeLimits{Connections: 2, Channels: 3, ConsumersPerChannel: 1}
			})
			c.want.ReplyCode = 530
			if m := want[*wire.ConnectionClose](c.do(t, s)); *m != c.want {
				t.Errorf("got %+v", m)
			}
		})
	}
}

// TestClientThatNeverReads checks that the server stops reading from a client that sends requests
// but reads no replies. The client's memory is bounded, other clients are served, and Shutdown does
// not wait for it.
func TestClientThatNeverReads(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		c := pipe(t, s).open(60).channel(1)
		c.declare(1, "q")
		taken := make(chan int)
		go func() {
			asked := bytes.Repeat(wire.AppendMethod(nil, 1, &wire.QueueDeclare{Queue: "q", Passive: true}), 100)
			all := 0
			for n, err := 0, error(nil); err == nil && all < 100<<20; all += n {
				n, err = c.nc.Write(asked)
			}
			taken <- all
		}()
		<-time.After(10 * time.Minute)
		checkPending(t, s, pendingLimit+64<<10)
		other := pipe(t, s).open(0).channel(1)
		other.declare(1, "other")
		_ = other.nc.Close()
		begin := time.Now()
		if err := s.Shutdown(t.Context()); err != nil || time.Since(begin) > 10*time.Second {
			t.Errorf("stopped after %v: %v", time.Since(begin), err)
		}
		if n := <-taken; n > 2*pendingLimit {
			t.Errorf("%d bytes were read from a client that does not read", n)
		}
	})
}

package amqp

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// TestConnectionListing checks that a connection is listed from open-ok on, and is no longer listed
// once its client sees that it is closed.
func TestConnectionListing(t *testing.T) {
	s := startServer(t, Options{})
	early := dial(t, s)
	early.login(nil)
	if n := len(s.registry().Connections()); n != 0 {
		t.Fatalf("%d connections before open", n)
	}
	c := dial(t, s).open(20).channel(1).channel(7)
	all := s.registry().Connections()
	if len(all) != 1 {
		t.Fatalf("%d connections", len(all))
	}
	v := all[0]
	name := c.nc.LocalAddr().String() + " -> " + c.nc.RemoteAddr().String()
	if v.Name != name || v.User != "guest" || v.VHost != "/" || v.State != "running" || v.Mechanism != "PLAIN" || v.Channels != 2 ||
		v.ChannelMax != 2047 || v.FrameMax != 131072 || v.Heartbeat != 20*time.Second || v.TLS != nil ||
		v.Since.IsZero() {
		t.Errorf("%+v", v)
	}
	if w := v.Wire; w.Received == 0 || w.Sent == 0 || w.Reads == 0 || w.Writes == 0 {
		t.Errorf("traffic %+v", w)
	}
	if _, ok := v.Properties.Get("capabilities"); !ok {
		t.Error("no client properties")
	}
	c.send(0, &wire.ConnectionClose{})
	want[*wire.ConnectionCloseOk](c)
	if n := len(s.registry().Connections()); n != 0 {
		t.Errorf("%d connections after close-ok", n)
	}
	churn := frontend.ConnectionChurn{Opened: 1, Closed: 1, ChannelsOpened: 2, ChannelsClosed: 2}
	if got := s.registry().Churn(); got != churn {
		t.Errorf("churn %+v, want %+v", got, churn)
	}
	if got := s.registry().Logins()[0]; got != (frontend.LoginCounts{Protocol: "amqp091", Succeeded: 2}) {
		t.Errorf("logins %+v", got)
	}
}

func TestCloseConnection(t *testing.T) {
	s := startServer(t, Options{})
	if s.registry().CloseConnection("missing", "x") {
		t.Error("closed a connection that does not exist")
	}
	for reason, text := range map[string]string{"go away": "go away", "": "closed by an operator"} {
		c := dial(t, s).open(0)
		for _, open := range s.registry().Connections() {
			if !s.registry().CloseConnection(open.Name, reason) {
				t.Error("not found")
			}
		}
		if m := want[*wire.ConnectionClose](c); m.ReplyCode != 320 || m.ReplyText != "CONNECTION_FORCED - "+text {
			t.Errorf("%+v", m)
		}
		c.nc.Close()
	}
}

// TestCancelConsumer checks that the client is notified and can still ack its deliveries. If the
// client does not support basic.cancel, its channel is closed and the deliveries are requeued.
func TestCancelConsumer(t *testing.T) {
	s := startServer(t, Options{})
	cancel := s.registry().CancelConsumer
	watcher := dial(t, s).open(0).channel(1)
	for name, can := range map[string]message.Table{"new": allCapabilities(), "old": nil} {
		c := dial(t, s).openWith(can, 0).channel(3)
		c.declare(3, name)
		c.write(appendPublish(nil, 3, name, []byte("m")))
		c.send(3, &wire.BasicConsume{Queue: name, ConsumerTag: "k"})
		want[*wire.BasicConsumeOk](c)
		tag := want[*wire.BasicDeliver](c).DeliveryTag
		c.body()
		on := c.nc.LocalAddr().String() + " -> " + c.nc.RemoteAddr().String()
		for _, no := range []bool{cancel(on, 3, "x", ""), cancel(on, 2, "k", ""), cancel("x", 3, "k", "")} {
			if no {
				t.Error("cancelled a consumer that does not exist")
			}
		}
		if !cancel(on, 3, "k", "go away") {
			t.Fatal("not found")
		}
		if can == nil {
			if m := want[*wire.ChannelClose](c); m.ReplyCode != 406 || m.ReplyText != "PRECONDITION_FAILED - consumer 'k' was cancelled: go away" {
				t.Errorf("%+v", m)
			}
			watcher.awaitReady(1, name, 1)
			continue
		}
		if m := want[*wire.BasicCancel](c); m.ConsumerTag != "k" || !m.NoWait {
			t.Errorf("%+v", m)
		}
		c.send(3, &wire.BasicAck{DeliveryTag: tag}, &wire.QueueDelete{Queue: name})
		if n := want[*wire.QueueDeleteOk](c).MessageCount; n != 0 || cancel(on, 3, "k", "") {
			t.Errorf("%d messages are left, or the consumer still exists", n)
		}
	}
}

// TestChannelListing checks every counter of a channel.
func TestChannelListing(t *testing.T) {
	s := startServer(t, Options{})
	c := dial(t, s).open(0).channel(1).channel(2)
	c.declare(1, "q")
	c.send(1, &wire.BasicQos{PrefetchCount: 5},
		&wire.BasicConsume{Queue: "q", ConsumerTag: "tag",
			Arguments: message.Table{{Name: "x-priority", Value: int32(3)}}})
	want[*wire.BasicQosOk](c)
	want[*wire.BasicConsumeOk](c)
	c.send(2, &wire.ConfirmSelect{}, &wire.BasicQos{PrefetchCount: 9, Global: true}, &wire.BasicGet{Queue: "q"})
	want[*wire.ConfirmSelectOk](c)
	want[*wire.BasicQosOk](c)
	want[*wire.BasicGetEmpty](c)
	c.write(appendPublish(appendPublish(appendPublish(nil, 2, "q", []byte("a")), 2, "q", []byte("b")), 2, "nowhere", []byte("c")))
	tags := map[uint64]bool{}
	for acked := uint64(0); acked < 3 || len(tags) < 2; {
		switch _, m, err := c.receive(); m := m.(type) {
		case *wire.BasicDeliver:
			c.body()
			tags[m.DeliveryTag] = true
		case *wire.BasicAck:
			acked = m.DeliveryTag
		default:
			t.Fatal(m, err)
		}
	}
	c.send(1, &wire.BasicAck{DeliveryTag: 1}, &wire.BasicNack{DeliveryTag: 2, Requeue: true},
		&wire.ChannelFlow{Active: true})
	for redelivered, flowed := false, false; !redelivered || !flowed; {
		switch _, m, err := c.receive(); m := m.(type) {
		case *wire.BasicDeliver:
			c.body()
			redelivered = m.Redelivered
		case *wire.ChannelFlowOk:
			flowed = true
		default:
			t.Fatal(m, err)
		}
	}
	all := s.registry().Channels()
	if len(all) != 2 || all[0].Number != 1 || all[1].Number != 2 ||
		all[0].Connection.Name != s.registry().Connections()[0].Name {
		t.Fatalf("%+v", all)
	}
	in, out := all[1], all[0]
	if in.Confirm != true || in.Transactional || in.GlobalPrefetch != 9 || in.Unconfirmed != 0 ||
		in.Publish != (broker.PublishCounts{Published: 3, Routed: 2, WithConfirms: 3, Confirmed: 3, Dropped: 1}) {
		t.Errorf("publisher %+v", in)
	}
	if got := in.Deliveries["q"]; got != (broker.DeliverCounts{GetsEmpty: 1}) {
		t.Errorf("getter %+v", got)
	}
	if out.Confirm || out.Prefetch != 5 || out.Unacked != 1 {
		t.Errorf("consumer %+v", out)
	}
	if got := out.Deliveries["q"]; got != (broker.DeliverCounts{Delivered: 3, Redelivered: 1, Acknowledged: 1}) {
		t.Errorf("deliveries %+v", got)
	}
	k := out.Consumers
	if len(k) != 1 || k[0].Queue != "q" || k[0].Tag != "tag" || k[0].NoAck || k[0].Exclusive ||
		k[0].Prefetch != 5 || k[0].Priority != 3 || k[0].Channel != out {
		t.Errorf("consumers %+v", k)
	}
}

func TestTransactionListing(t *testing.T) {
	s := startServer(t, Options{})
	c := dial(t, s).open(0).channel(1)
	c.declare(1, "q")
	c.write(appendPublish(nil, 1, "q", []byte("a")))
	c.send(1, &wire.TxSelect{}, &wire.BasicGet{Queue: "q"})
	want[*wire.TxSelectOk](c)
	want[*wire.BasicGetOk](c)
	c.body()
	c.write(appendPublish(nil, 1, "q", []byte("b")))
	c.send(1, &wire.BasicAck{DeliveryTag: 1}, &wire.ChannelFlow{Active: true})
	want[*wire.ChannelFlowOk](c)
	v := s.registry().Channels()[0]
	if !v.Transactional || v.UncommittedPublishes != 1 || v.UncommittedSettles != 1 || v.Unacked != 1 ||
		v.Deliveries["q"].Acknowledged != 0 {
		t.Errorf("open transaction: %+v", v)
	}
	c.send(1, &wire.TxCommit{})
	want[*wire.TxCommitOk](c)
	v = s.registry().Channels()[0]
	if v.UncommittedPublishes != 0 || v.UncommittedSettles != 0 || v.Unacked != 0 ||
		v.Deliveries["q"] != (broker.DeliverCounts{Gets: 1, Acknowledged: 1}) {
		t.Errorf("committed: %+v", v)
	}
}

// TestPerQueueCountsAreBounded checks that the memory of a channel does not grow with the number of
// queues that it has used for basic.get.
func TestPerQueueCountsAreBounded(t *testing.T) {
	s := startServer(t, Options{})
	c := dial(t, s).open(0).channel(1)
	for i := range maxCountedQueues + 2 {
		name := fmt.Sprint("q", i)
		c.declare(1, name)
		c.send(1, &wire.BasicGet{Queue: name})
		want[*wire.BasicGetEmpty](c)
	}
	if v := s.registry().Channels()[0]; len(v.Deliveries) != maxCountedQueues || v.OtherDeliveries.GetsEmpty != 2 {
		t.Errorf("%d queues, %+v of others", len(v.Deliveries), v.OtherDeliveries)
	}
}

// TestTrafficTotalsNeverDecrease checks that the traffic of connections stays counted when they
// close, and when their virtual host is deleted.
func TestTrafficTotalsNeverDecrease(t *testing.T) {
	s := startServer(t, Options{})
	sum := func() uint64 {
		var n frontend.WireCounts
		for _, w := range s.registry().Wire() {
			n.Add(&w)
		}
		return n.Received + n.Sent + n.Reads + n.Writes
	}
	stop := make(chan struct{})
	var observers sync.WaitGroup
	observers.Go(func() { // until stop
		for before := uint64(0); ; {
			now := sum()
			if now < before {
				t.Errorf("%d after %d", now, before)
			}
			before = now
			select {
			case <-stop:
				return
			default:
			}
		}
	})
	for range 50 {
		c := dial(t, s).open(0)
		c.send(0, &wire.ConnectionClose{})
		want[*wire.ConnectionCloseOk](c)
	}
	close(stop)
	observers.Wait()
	before := sum()
	if err := s.opt.Broker.VHosts.Delete(t.Context(), "/"); err != nil {
		t.Fatal(err)
	}
	if all := s.registry().Wire(); len(all) != 1 || all[""].Received == 0 || sum() != before {
		t.Errorf("%+v after deleting the virtual host, %d before", all, before)
	}
}

// TestListingDuringTraffic is for the race detector.
func TestListingDuringTraffic(t *testing.T) {
	s := startServer(t, Options{})
	stop := make(chan struct{})
	var lists sync.WaitGroup
	lists.Go(func() { // until stop
		for {
			select {
			case <-stop:
				return
			default:
				s.registry().Connections()
				s.registry().Channels()
			}
		}
	})
	for range 5 {
		c := dial(t, s).open(0).channel(1)
		c.declare(1, "q")
		c.send(1, &wire.BasicConsume{Queue: "q", NoAck: true}, &wire.ConfirmSelect{}, &wire.BasicQos{PrefetchCount: 1})
		want[*wire.BasicConsumeOk](c)
		want[*wire.ConfirmSelectOk](c)
		want[*wire.BasicQosOk](c)
		c.write(appendPublish(nil, 1, "q", []byte("a")))
		for range 2 {
			if _, m, err := c.receive(); err != nil {
				t.Fatal(m, err)
			} else if _, ok := m.(*wire.BasicDeliver); ok {
				c.body()
			}
		}
		c.channel(2)
		c.send(2, &wire.TxSelect{}, &wire.ChannelClose{})
		want[*wire.TxSelectOk](c)
		want[*wire.ChannelCloseOk](c)
		c.send(0, &wire.ConnectionClose{})
		want[*wire.ConnectionCloseOk](c)
	}
	close(stop)
	lists.Wait()
}

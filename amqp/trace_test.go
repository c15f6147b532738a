package amqp

import (
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
)

// TestDeliveriesAreTraced checks that deliveries to consumers and to basic.get are traced, but
// deliveries of trace messages are not.
func TestDeliveriesAreTraced(t *testing.T) {
	s := startServer(t, Options{})
	c := dial(t, s).open(0).channel(1).channel(2)
	c.declare(1, "q")
	c.declare(1, "traces")
	c.send(1, &wire.QueueBind{Queue: "traces", Exchange: "amq.rabbitmq.trace", RoutingKey: "#"}, &wire.BasicConsume{Queue: "traces", NoAck: true})
	want[*wire.QueueBindOk](c)
	want[*wire.BasicConsumeOk](c)
	if _, err := s.opt.Broker.VHosts.Put(t.Context(), broker.VHostOptions{Name: "/", Tracing: new(true)}); err != nil {
		t.Fatal(err)
	}
	// Deliveries and their traces arrive in any order.
	expect := func(n int, want string) {
		t.Helper()
		var got []string
		for range n {
			d := wantDeliver(c)
			got = append(got, d)
		}
		slices.Sort(got)
		if all := strings.Join(got, ", "); all != want {
			t.Fatalf("got %s, want %s", all, want)
		}
	}
	c.write(appendPublish(nil, 2, "q", []byte("one")))
	expect(1, "amq.rabbitmq.trace publish. one")
	c.send(2, &wire.BasicGet{Queue: "q", NoAck: true})
	want[*wire.BasicGetOk](c)
	c.body()
	expect(1, "amq.rabbitmq.trace deliver.q one")
	c.send(2, &wire.BasicConsume{Queue: "q", NoAck: true})
	want[*wire.BasicConsumeOk](c)
	c.write(appendPublish(nil, 2, "q", []byte("two")))
	expect(3, " q two, amq.rabbitmq.trace deliver.q two, amq.rabbitmq.trace publish. two")
	if _, err := s.opt.Broker.VHosts.Put(t.Context(), broker.VHostOptions{Name: "/", Tracing: new(false)}); err != nil {
		t.Fatal(err)
	}
	c.write(appendPublish(nil, 2, "q", []byte("three")))
	expect(1, " q three")
	c.send(1, &wire.ChannelClose{})
	want[*wire.ChannelCloseOk](c)
}

func wantDeliver(c *client) string {
	c.t.Helper()
	d := want[*wire.BasicDeliver](c)
	return d.Exchange + " " + d.RoutingKey + " " + string(c.body())
}

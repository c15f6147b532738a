package amqp10proto

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// attachTo attaches a link on a new connection, and returns the server's terminus.
func (n *testNode) attachTo(wanted wire.Terminus, receiver bool) (*rawClient, wire.Terminus) {
	a := wire.Attach{Name: "l", Receiver: receiver, Source: wanted.Source(), Target: wanted.Target(),
		Properties: paired}
	c := n.connect(1 << 20)
	n.must(a.Parse(c.exchange(beginFrame(0, 100), a.Append(nil, 0))[1].Body))
	got, err := wire.ParseTarget(a.Target)
	if receiver {
		got, err = wire.ParseSource(a.Source)
	}
	if err != nil {
		n.t.Fatal(err)
	}
	return c, got
}

func TestAttachStatesWhatExists(t *testing.T) {
	withNode(t, func(n *testNode) {
		n.declare(&broker.QueueDeclare{Queue: "transient"})
		n.declare(&broker.QueueDeclare{Queue: "auto", Durable: true, AutoDelete: true})
		n.declare(&broker.QueueDeclare{Queue: "exclusive", Durable: true, Exclusive: true})
		n.declare(&broker.QueueDeclare{Queue: "expires", Durable: true,
			Arguments: message.Table{{Name: "x-expires", Value: int32(60_000)}}})
		for _, c := range []struct{ address, want, mode string }{ // a link without a mode sends
			{"/queues/a", "1 never 5 [queue]", "move"},
			{"/queues/s", "1 never 5 [queue topic]", "copy"},
			{"transient", "0 never 5 [queue]", "move"},
			{"/queues/auto", "1 link-detach 0 [queue]", "move"},
			{"/queues/expires", "1 link-detach 60 [queue]", "move"},
			{"/topic/prices", "0 link-detach 0 [topic]", "copy"},
			{managementAddress, "0 never 5 []", "move"},
			{managementAddress, "0 never 5 []", ""},
			{"/queues/exclusive", "0 connection-close 0 [queue]", ""},
			{"/topic/prices", "1 never 5 [topic]", ""},
			{"", "0 never 5 []", ""},
		} {
			_, r := n.attachTo(wire.Terminus{Address: c.address, Durable: wire.Some(2), ExpiryPolicy: "never",
				Timeout: wire.Some(5), DistributionMode: "copy", DynamicNodeProperties: paired, Filter: paired,
				Capabilities: []string{"queue", "topic", "shared", "global"}}, c.mode != "")
			got, filters := fmt.Sprintf("%d %s %d %v", r.Durable.N, r.ExpiryPolicy, r.Timeout.N, r.Capabilities),
				r.Filter.Value().Elements()
			if got != c.want || r.Address != c.address || r.DistributionMode != c.mode ||
				r.DynamicNodeProperties != nil || filters.Len() > 0 {
				t.Errorf("got %+v, want %v", r, c)
			}
		}
		if strings.Count(n.log.String(), "subscription is not durable") != 1 {
			t.Errorf("the log does not name the subscription once:\n%s", &n.log)
		}
	})
}

func TestDefaultOutcome(t *testing.T) {
	released := wire.State{Code: wire.Released}.Raw()
	failed := wire.State{Code: wire.Modified, DeliveryFailed: true}.Raw()
	for _, c := range []struct {
		wanted, stated wire.Raw
		deliveries     int
	}{
		{failed, failed, 4},
		{wire.State{Code: wire.Modified, DeliveryFailed: true, UndeliverableHere: true}.Raw(), failed, 4},
		{wire.State{Code: wire.Modified}.Raw(), released, 8},
		{wire.State{Code: wire.Accepted}.Raw(), released, 8},
		{paired, released, 8},
		{nil, released, 8},
	} {
		for _, settlement := range [][]byte{nil, outcomeFrame(0, 0, wire.State{})} {
			withNode(t, func(n *testNode) {
				n.declare(&broker.QueueDeclare{Queue: "q", Durable: true, Arguments: message.Table{
					{Name: "x-queue-type", Value: "quorum"}, {Name: "x-delivery-limit", Value: int32(3)}}})
				n.publish("/queues/q", 1)
				deliveries := 0
				for range 8 {
					client, source := n.attachTo(wire.Terminus{Address: "/queues/q", DefaultOutcome: c.wanted}, true)
					if string(source.DefaultOutcome) != string(c.stated) {
						n.t.Fatalf("%x: the reply has %x, want %x", c.wanted, source.DefaultOutcome, c.stated)
					}
					deliveries += len(n.transfers(client.exchange(creditFrame(100, 0, 1))))
					client.exchange(settlement, detachFrame(0))
				}
				if deliveries != c.deliveries {
					n.t.Errorf("%x: %d deliveries, want %d", c.wanted, deliveries, c.deliveries)
				}
			})
		}
	}
}

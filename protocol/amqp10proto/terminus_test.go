package amqp10proto

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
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
			{"transient", "0 never 5 [queue]", "move"},
			{"/queues/auto", "1 link-detach 0 [queue]", "move"},
			{"/queues/expires", "1 link-detach 60 [queue]", "move"},
			{managementAddress, "0 never 5 []", "move"},
			{managementAddress, "0 never 5 []", ""},
			{"/queues/exclusive", "0 connection-close 0 [queue]", ""},
			{"/topic/prices", "1 never 5 [topic]", ""},
			{"", "0 never 5 []", ""},
		} {
			_, r := n.attachTo(wire.Terminus{Address: c.address, Durable: wire.Some(2), ExpiryPolicy: "never",
				Timeout: wire.Some(5), DistributionMode: "copy", DynamicNodeProperties: paired,
				Capabilities: []string{"queue", "topic", "shared", "global"}}, c.mode != "")
			got, filters := fmt.Sprintf("%d %s %d %v", r.Durable.N, r.ExpiryPolicy, r.Timeout.N, r.Capabilities),
				r.Filter.Value().Elements()
			if got != c.want || r.Address != c.address || r.DistributionMode != c.mode ||
				r.DynamicNodeProperties != nil || filters.Len() > 0 {
				t.Errorf("got %+v, want %v", r, c)
			}
		}
		for address, want := range map[string]string{"/queues/s": "1 copy [queue topic]", "/topic/prices": "0 copy [topic]"} {
			_, r := n.attachTo(wire.Terminus{Address: address, Durable: wire.Some(2), DistributionMode: "move",
				Capabilities: []string{"queue", "topic"}}, true)
			if got := fmt.Sprintf("%d %s %v", r.Durable.N, r.DistributionMode, r.Capabilities); got != want {
				t.Errorf("%s: got %s, want %s", address, got, want)
			}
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

// filterSet encodes pairs of a descriptor and an encoded value.
func filterSet(pairs ...string) wire.Raw {
	b, start := amqp10.Begin(nil)
	for i := 0; i < len(pairs); i += 2 {
		b = append(amqp10.AppendSymbol(append(amqp10.AppendSymbol(b, fmt.Sprint("f", i)), 0), pairs[i]), pairs[i+1]...)
	}
	return amqp10.EndMap(b, start, len(pairs)/2)
}

func TestLinkIsRefusedIfItWouldGetOtherMessages(t *testing.T) {
	text := func(s string) string { return string(amqp10.AppendSymbol(nil, s)) }
	str := func(s string) string { return "\xa1" + text(s)[1:] }
	const null, no, yes, emptyList = "\x40", "\x42", "\x41", "\x45"
	type source = wire.Terminus
	first, durable := filterSet(offsetFilter, str("first")), wire.Some(2)
	selector := filterSet(selectorFilter, str("region = 'eu'"))
	for i, c := range []struct {
		source  source
		refused bool
	}{
		{source{Address: "/queues/a", Filter: selector}, true},
		{source{Address: "/queues/s", Filter: selector}, true},
		{source{Address: "/topic/a", Filter: selector}, true},
		{source{Address: "new", Filter: selector}, true},
		{source{Dynamic: true, Capabilities: []string{temporaryCapability}, Filter: selector}, true},
		{source{Address: "/topic/a", Filter: filterSet(noLocalFilter, emptyList)}, true},
		{source{Address: "/queues/a", Filter: filterSet(offsetFilter, str("next"))}, true},
		{source{Address: "/queues/s", Filter: filterSet(offsetFilter, yes)}, true},
		{source{Address: "/queues/s", Filter: filterSet(sqlFilter, str("n >"))}, true},
		{source{Address: "/queues/s", Filter: filterSet(sqlFilter, str("n > 1"), sqlFilter, str("n < 5"))}, true},
		{source{Address: "/topic/a", Durable: durable, ExpiryPolicy: "never"}, true},
		{source{Address: "/topic/a", Timeout: wire.Some(60)}, true},
		{source{Address: "/topic/a", Capabilities: []string{"topic", "shared"}}, true},
		{source{Address: "/queues/s", Durable: durable, ExpiryPolicy: "never"}, true},

		{source{Address: "/queues/a", Filter: filterSet()}, false},
		{source{Address: "/queues/a", Filter: filterSet(selectorFilter, str(" "), noLocalFilter, no, "any", null)}, false},
		{source{Address: "/queues/s", Filter: filterSet(selectorFilter, str(""), noLocalFilter, no)}, false},
		{source{Address: "/queues/s", Filter: filterSet("amqp:properties-filter", string(emptyMap()))}, false},
		{source{Address: "/queues/s", Filter: filterSet(sqlFilter, str("n > 1"), sqlFilter, str("n > 1"))}, false},
		{source{Address: "/queues/a", Filter: filterSet(offsetFilter, text("first"), unfilteredFilter, yes)}, false},
		{source{Address: "/queues/a", Durable: durable, ExpiryPolicy: "never"}, false},
		{source{Address: "/queues/s", Durable: durable, ExpiryPolicy: "never", Filter: first}, false},
		{source{Address: "/topic/a", Durable: durable}, false},
	} {
		withNode(t, func(n *testNode) {
			queues := func() int { return len(n.broker.Views.QueueRefs(func(string) bool { return true })) }
			before := queues()
			frames := n.connect(1<<20).exchange(beginFrame(0, 100), receiverFrame(0, c.source, wire.SettleMixed))
			if refused := len(frames) > 2; refused != c.refused || refused && queues() != before {
				t.Errorf("case %d, %+v: got %d frames; the last is %q", i, c.source, len(frames), frames[len(frames)-1].Body)
			}
		})
	}
}

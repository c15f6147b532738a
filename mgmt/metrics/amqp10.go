package metrics

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// The broker's totals cover AMQP 0-9-1 and AMQP 1.0 together, and the same snapshot has the part of AMQP 1.0. The
// difference therefore never decreases.

const amqp10 = `protocol="amqp10"`

// countAMQP10Clients returns the consumers and the publishing links of the AMQP 1.0 sessions.
func (x *scrape) countAMQP10Clients() (consumers, publishers int) {
	for _, s := range x.sessions {
		consumers += len(s.Consumers)
		for i := range s.Session.Links {
			if l := &s.Session.Links[i]; l.Incoming && !l.Management {
				publishers++
			}
		}
	}
	return consumers, publishers
}

// publishesWithoutLinks returns the publishes of all but AMQP 1.0 clients.
func publishesWithoutLinks(t *broker.Traffic) *broker.PublishCounts {
	all, l := &t.Publish, &t.LinkPublish
	return &broker.PublishCounts{Published: all.Published - l.Published, Routed: all.Routed - l.Routed,
		WithConfirms: all.WithConfirms - l.WithConfirms, Confirmed: all.Confirmed - l.Confirmed,
		Returned: all.Returned - l.Returned, Dropped: all.Dropped - l.Dropped}
}

// splitDeliveries separates the deliveries to AMQP 1.0 consumers from the others.
func splitDeliveries(c *queue.Counters) (others, links broker.DeliverCounts) {
	links = broker.DeliverCounts{Delivered: c.Link.Delivered - c.Link.NoAck, NoAck: c.Link.NoAck,
		Redelivered: c.Link.Redelivered, Acknowledged: c.Link.Acknowledged}
	others = DeliverCounts(c)
	others.Delivered -= links.Delivered
	others.NoAck -= links.NoAck
	others.Redelivered -= links.Redelivered
	others.Acknowledged -= links.Acknowledged
	return others, links
}

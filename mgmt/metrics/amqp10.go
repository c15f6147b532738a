package metrics

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// The broker's totals cover all protocols together, and the same snapshot has the parts of AMQP 1.0 and MQTT. The
// difference therefore never decreases. As in RabbitMQ, it counts STOMP as AMQP 0-9-1.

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

// channelPublishCounts returns the publishes of all but AMQP 1.0 and MQTT clients.
func channelPublishCounts(t *broker.Traffic) *broker.PublishCounts {
	sum := t.ByProtocol[broker.ProtocolAMQP091]
	sum.Add(&t.ByProtocol[broker.ProtocolSTOMP])
	return &sum
}

// splitDeliveries separates the deliveries to AMQP 1.0 consumers from those to channels. It leaves out those that a
// front end counts itself. All parts are from one snapshot, so the difference never decreases.
func splitDeliveries(c *queue.Counters) (channels, links broker.DeliverCounts) {
	convert := func(n queue.ConsumerCounters) broker.DeliverCounts {
		return broker.DeliverCounts{Delivered: n.Delivered - n.NoAck, NoAck: n.NoAck, Redelivered: n.Redelivered,
			Acknowledged: n.Acknowledged}
	}
	channels, links = DeliverCounts(c), convert(c.Link)
	others := convert(c.SelfCounted)
	others.Add(&links)
	channels.Delivered -= others.Delivered
	channels.NoAck -= others.NoAck
	channels.Redelivered -= others.Redelivered
	channels.Acknowledged -= others.Acknowledged
	return channels, links
}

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

// splitDeliveries separates the deliveries to AMQP 1.0 consumers from those to channels. mqtt has the parts of c that
// belong to neither.
func splitDeliveries(c *queue.Counters, mqtt ...broker.DeliverCounts) (channels, links broker.DeliverCounts) {
	links = broker.DeliverCounts{Delivered: c.Link.Delivered - c.Link.NoAck, NoAck: c.Link.NoAck,
		Redelivered: c.Link.Redelivered, Acknowledged: c.Link.Acknowledged}
	channels = DeliverCounts(c)
	others := links
	for i := range mqtt {
		others.Add(&mqtt[i])
	}
	channels.Delivered -= others.Delivered
	channels.NoAck -= others.NoAck
	channels.Redelivered -= others.Redelivered
	channels.Acknowledged -= others.Acknowledged
	return channels, links
}

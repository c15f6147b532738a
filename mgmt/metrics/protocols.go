package metrics

import (
	"cmp"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// protocolLabels has the value of the label "protocol" for each protocol. As in RabbitMQ, STOMP counts as AMQP 0-9-1.
var protocolLabels = [...]string{
	broker.ProtocolAMQP091: "amqp091", broker.ProtocolSTOMP: "amqp091", broker.ProtocolAMQP10: "amqp10",
	broker.ProtocolMQTT31: "mqtt310", broker.ProtocolMQTT311: "mqtt311", broker.ProtocolMQTT5: "mqtt50",
	broker.ProtocolStream: "stream", broker.ProtocolKafka: "kafka",
}

var _ [broker.Protocols]string = protocolLabels // a new protocol needs a label

// protocolTotals holds the totals of the protocols that share a label.
type protocolTotals struct {
	label                 string // such as protocol="amqp091"
	of                    []broker.Protocol
	consumers, publishers int
	publish               broker.PublishCounts
}

// byProtocol returns the totals for each label. As in RabbitMQ, it omits the protocols that were never enabled.
func (x *scrape) byProtocol(node *broker.Traffic) (all []*protocolTotals) {
	var totals [broker.Protocols]*protocolTotals
	for p := range broker.Protocols {
		t := totals[slices.Index(protocolLabels[:], protocolLabels[p])]
		if t == nil {
			t = &protocolTotals{label: `protocol="` + protocolLabels[p] + `"`}
			if x.src.Clients.Counters().WasEnabled(p) {
				all = append(all, t)
			}
		}
		totals[p], t.of = t, append(t.of, p)
		t.publish.Add(&node.ByProtocol[p])
	}
	for _, ch := range x.clients {
		t, n := totals[ch.Protocol], len(ch.Consumers)
		if ch.Connection.MQTT != nil { // as in RabbitMQ, a subscriber counts once, however many queues it has
			n = min(n, 1)
		}
		t.consumers, t.publishers = t.consumers+n, t.publishers+ch.Publishers()
	}
	return all
}

// deliveries writes a metric of one label's deliveries, by queue type.
func (x *scrape) deliveries(m metric[broker.DeliverCounts], t *protocolTotals, node *broker.Traffic) {
	write := func(queueType string, c broker.DeliverCounts) {
		x.sample(m.name, "{"+t.label+`,queue_type="`+queueType+`"}`, m.value(c))
	}
	p := t.of[0]
	switch version := slices.Index(frontend.MQTTProtocols[:], p); {
	case p.UsesOffsets():
		write("rabbit_stream_queue", broker.DeliverCounts{NoAck: node.Read[p]})
	case version >= 0:
		for i, kind := range frontend.MQTTQueueTypes {
			write(kind, x.src.Clients.Counters().MQTT.Deliveries[version][i].Load())
		}
	default:
		for i, kind := range broker.QueueTypes {
			counts, links := splitDeliveries(&node.ByType[i])
			if p == broker.ProtocolAMQP10 {
				counts = links
			}
			write("rabbit_"+kind+"_queue", counts)
		}
	}
}

// splitPublishes returns the publishes on channels, and all that have passed an exchange.
func splitPublishes(t *broker.Traffic) (channels, exchanges broker.PublishCounts) {
	for p := range broker.Protocols {
		if protocolLabels[p] == protocolLabels[broker.ProtocolAMQP091] {
			channels.Add(&t.ByProtocol[p])
		}
		if !p.UsesOffsets() {
			exchanges.Add(&t.ByProtocol[p])
		}
	}
	return channels, exchanges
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

// mqttDrops writes the messages that were dropped for QoS 0 subscribers. RabbitMQ counts them as dead letters.
func (x *scrape) mqttDrops(name string) {
	if c := &x.src.Clients.Counters().MQTT; c.Enabled.Load() {
		dropped := c.Dropped.Load() + x.src.Broker.Budgets.QoS0.Dropped()
		x.sample(name, deadLetterLabels("mqtt_qos0", "disabled"), float64(dropped))
	}
}

// kafkaRequests writes the requests and the errors of each Kafka API.
func (x *scrape) kafkaRequests() {
	requests, errors := x.src.Clients.Counters().Kafka.Requests()
	x.family("kafka_requests_total", counter, "Requests from Kafka clients")
	for _, api := range slices.Sorted(maps.Keys(requests)) {
		x.sample("kafka_requests_total", label("api", api), float64(requests[api]))
	}
	x.family("kafka_errors_total", counter, "Error codes in responses to Kafka clients")
	for _, e := range slices.SortedFunc(maps.Keys(errors), func(a, b frontend.KafkaError) int {
		return cmp.Or(cmp.Compare(a.API, b.API), cmp.Compare(a.Code, b.Code))
	}) {
		x.sample("kafka_errors_total", label("api", e.API, "code", e.Code), float64(errors[e]))
	}
}

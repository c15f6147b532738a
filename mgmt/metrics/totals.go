package metrics

import (
	"strconv"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// totals writes the number of objects, and the node-wide counters, which never decrease.
func (x *scrape) totals(node *broker.Traffic) {
	consumers, protocols := 0, x.byProtocol(node)
	for _, ch := range x.clients {
		consumers += len(ch.Consumers)
	}
	for _, n := range []struct {
		name, help string
		n          int
	}{
		{"connections", "Open connections", len(x.connections)}, {"channels", "Open channels", len(x.channels)},
		{"consumers", "Consumers", consumers},
		{"queues", "Queues", len(x.queues)},
	} {
		x.family(n.name, gauge, n.help)
		x.sample(n.name, "", float64(n.n))
	}
	x.family("global_consumers", gauge, "Consumers")
	for _, t := range protocols {
		x.sample("global_consumers", "{"+t.label+"}", float64(t.consumers))
	}
	x.family("global_publishers", gauge,
		"Channels, links, and MQTT and Kafka connections that have published; AMQP 1.0 and stream protocol publishers")
	for _, t := range protocols {
		x.sample("global_publishers", "{"+t.label+"}", float64(t.publishers))
	}
	x.messageSizes(protocols)
	x.globalPublishes(protocols)
	x.globalDeliveries(protocols, node)
	x.deadLetters(node)
	x.streamErrors()
	x.kafkaRequests()
	x.faults()
	x.segmentWriter()
	x.archiveNode()
	writeSingle(&x.textWriter, compactionNodeMetrics, new(x.src.Broker.Compaction.Stats()))
}

func (x *scrape) messageSizes(protocols []*protocolTotals) {
	const name = "message_size_bytes"
	x.family(name, histogram, "Size of messages received from publishers")
	for _, t := range protocols {
		if !t.of[0].UsesOffsets() {
			x.sizeHistogram(name, t.label, x.src.Broker.Views.MessageSizes(t.of...))
		}
	}
}

func (x *scrape) sizeHistogram(name, protocol string, sizes broker.MessageSizes) {
	messages := uint64(0)
	for i, n := range sizes.Counts {
		messages += n
		limit := "+Inf"
		if i < len(broker.SizeLimits) {
			limit = strconv.Itoa(broker.SizeLimits[i])
		}
		x.sample(name+"_bucket", "{"+protocol+`,le="`+limit+`"}`, float64(messages))
	}
	x.sample(name+"_count", "{"+protocol+"}", float64(messages))
	x.sample(name+"_sum", "{"+protocol+"}", float64(sizes.Bytes))
}

func (x *scrape) globalPublishes(protocols []*protocolTotals) {
	type counts = *broker.PublishCounts
	for _, n := range []struct {
		name, help string
		of         func(counts) uint64
	}{
		{"global_messages_received_total", "Messages received from publishers",
			func(c counts) uint64 { return c.Published }},
		{"global_messages_received_confirm_total", "Messages received from publishers that use publisher confirms",
			func(c counts) uint64 { return c.WithConfirms }},
		{"global_messages_confirmed_total", "Messages confirmed to publishers",
			func(c counts) uint64 { return c.Confirmed }},
		{"global_messages_routed_total", "Messages routed to queues", func(c counts) uint64 { return c.Routed }},
		{"global_messages_unroutable_dropped_total", "Unroutable messages dropped",
			func(c counts) uint64 { return c.Dropped }},
		{"global_messages_unroutable_returned_total", "Unroutable mandatory messages returned to publishers",
			func(c counts) uint64 { return c.Returned }},
	} {
		x.family(n.name, counter, n.help)
		for _, t := range protocols {
			x.sample(n.name, "{"+t.label+"}", float64(n.of(&t.publish)))
		}
	}
}

// deadLetters writes the dead-letter counters by reason, queue type and strategy. Streams have
// none. A combination that RabbitMQ lacks appears only once it has counted something.
func (x *scrape) deadLetters(node *broker.Traffic) {
	for i, m := range []struct{ name, help string }{
		{"rejected", "Messages dead-lettered because they were rejected without requeueing"}, {"expired", "Messages dead-lettered because their TTL expired"},
		{"maxlen", "Messages dead-lettered because the queue exceeded its length limit"}, {"delivery_limit", "Messages dead-lettered because they exceeded the delivery limit"},
	} {
		name := "global_messages_dead_lettered_" + m.name + "_total"
		x.family(name, counter, m.help)
		if m.name == "maxlen" {
			x.mqttDrops(name)
		}
		for t, kind := range broker.QueueTypes[:2] {
			for s, strategy := range queue.DeadLetterStrategies {
				quorumOnly := strategy == "at_least_once" || m.name == "delivery_limit"
				never := strategy == "at_least_once" && m.name == "maxlen" // RabbitMQ requires reject-publish for it
				if n := node.ByType[t].DeadLettered[s][i]; n > 0 || !never && (kind == "quorum" || !quorumOnly) {
					x.sample(name, deadLetterLabels(kind, strategy), float64(n))
				}
			}
		}
	}
	x.family("global_messages_dead_letters_dropped_total", counter, "Dead letters that no queue accepted, and that were dropped: at most once, or beyond the limits for parking")
	x.sample("global_messages_dead_letters_dropped_total", "", float64(x.src.Broker.DroppedDeadLetters()))
	x.family("global_messages_dead_lettered_confirmed_total", counter,
		"Messages dead-lettered with the at-least-once strategy and confirmed by all target queues")
	x.sample("global_messages_dead_lettered_confirmed_total", deadLetterLabels("quorum", "at_least_once"),
		float64(node.ByType[1].DeadLettersConfirmed))
}

func deadLetterLabels(kind, strategy string) string {
	return `{queue_type="rabbit_` + kind + `_queue",dead_letter_strategy="` + strategy + `"}`
}

func (x *scrape) globalDeliveries(protocols []*protocolTotals, node *broker.Traffic) {
	for _, m := range []metric[broker.DeliverCounts]{
		{"global_messages_delivered_total", counter, "Messages delivered", func(c broker.DeliverCounts) float64 {
			return float64(c.Delivered + c.NoAck + c.Gets + c.GetsNoAck)
		}},
		{"global_messages_delivered_consume_manual_ack_total", counter,
			"Messages delivered to consumers in manual acknowledgement mode", func(c broker.DeliverCounts) float64 { return float64(c.Delivered) }},
		{"global_messages_delivered_consume_auto_ack_total", counter,
			"Messages delivered to consumers in automatic acknowledgement mode", func(c broker.DeliverCounts) float64 { return float64(c.NoAck) }},
		{"global_messages_delivered_get_manual_ack_total", counter,
			"Messages fetched with basic.get in manual acknowledgement mode", func(c broker.DeliverCounts) float64 { return float64(c.Gets) }},
		{"global_messages_delivered_get_auto_ack_total", counter,
			"Messages fetched with basic.get in automatic acknowledgement mode", func(c broker.DeliverCounts) float64 { return float64(c.GetsNoAck) }},
		{"global_messages_get_empty_total", counter, "Number of basic.get requests that found the queue empty",
			func(c broker.DeliverCounts) float64 { return float64(c.GetsEmpty) }},
		{"global_messages_redelivered_total", counter, "Messages redelivered",
			func(c broker.DeliverCounts) float64 { return float64(c.Redelivered) }},
		{"global_messages_acknowledged_total", counter, "Messages acknowledged",
			func(c broker.DeliverCounts) float64 { return float64(c.Acknowledged) }},
	} {
		x.family(m.name, m.kind, m.help)
		for _, t := range protocols {
			x.deliveries(m, t, node)
		}
	}
}

var exchangePublishes = []metric[*broker.PublishCounts]{
	{"exchange_messages_published_total", counter, "Messages published to an exchange",
		func(c *broker.PublishCounts) float64 { return float64(c.Published) }},
	{"exchange_messages_unroutable_returned_total", counter, "Unroutable mandatory messages returned to publishers",
		func(c *broker.PublishCounts) float64 { return float64(c.Returned) }},
	{"exchange_messages_unroutable_dropped_total", counter, "Unroutable messages dropped",
		func(c *broker.PublishCounts) float64 { return float64(c.Dropped) }},
}

// exchangeConfirms are counted only for the whole node, not per exchange.
var exchangeConfirms = []metric[*broker.PublishCounts]{
	{"exchange_messages_confirmed_total", counter, "Messages published to an exchange that were confirmed",
		func(c *broker.PublishCounts) float64 { return float64(c.Confirmed) }},
}

func (x *scrape) exchanges() {
	all := x.src.Broker.Views.Exchanges(x.includesVHost)
	for _, m := range exchangePublishes {
		x.family(m.name, m.kind, m.help)
		for i := range all {
			x.sample(m.name, label("vhost", all[i].VHost, "exchange", all[i].Name), m.value(&all[i].PublishCounts))
		}
	}
	x.unroutableAges()
}

// unroutableAges covers the messages for which the doctor's finding unroutable is a warning.
func (x *scrape) unroutableAges() {
	const name = "exchange_unroutable_age_seconds"
	x.family(name, gauge, "Seconds since an exchange last dropped an unroutable message that was not a broadcast")
	b := x.src.Broker
	for _, v := range b.VHosts.List() {
		if !x.includesVHost(v.Name) {
			continue
		}
		written := map[string]bool{}
		for _, u := range b.Views.Unroutable(v.Name) { // newest first
			if !u.Mandatory && !u.Broadcast && !written[u.Exchange] {
				written[u.Exchange] = true
				x.sample(name, label("vhost", v.Name, "exchange", u.Exchange), max(0, b.Now().Sub(u.Last).Seconds()))
			}
		}
	}
}

// The following metrics describe the whole cluster, and have their own prefix.

func (x *scrape) vhostStatus() {
	x.prefix = "rabbitmq_cluster_"
	x.family("vhost_status", gauge, "Whether a virtual host is running")
	for _, v := range x.src.Broker.VHosts.List() {
		if x.reader.SeesVHost(v.Name) {
			x.sample("vhost_status", label("vhost", v.Name), 1)
		}
	}
}

// exchangeKey identifies an exchange.
type exchangeKey struct{ vhost, name string }

func (x *scrape) exchangeNames() {
	x.clusterExchanges("exchange_name", "Is 1 for each exchange", func(exchangeKey) float64 { return 1 })
}

func (x *scrape) exchangeBindings() {
	bindings := map[exchangeKey]float64{}
	for _, b := range x.src.Broker.Views.Bindings(x.includesVHost) {
		bindings[exchangeKey{b.VHost, b.Source}]++
	}
	x.clusterExchanges("exchange_bindings", "Number of bindings of an exchange", func(e exchangeKey) float64 {
		return bindings[e]
	})
}

// clusterExchanges writes one sample per exchange. Like RabbitMQ, it omits the default exchange and
// internal exchanges.
func (x *scrape) clusterExchanges(name, help string, value func(exchangeKey) float64) {
	x.prefix = "rabbitmq_cluster_"
	x.family(name, gauge, help)
	for _, e := range x.src.Broker.Views.Exchanges(x.includesVHost) {
		if e.Name != "" && !e.Internal {
			x.sample(name, label("vhost", e.VHost, "exchange", e.Name, "type", e.Kind),
				value(exchangeKey{e.VHost, e.Name}))
		}
	}
}

package metrics

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
)

var channelGauges = []metric[*frontend.ChannelView]{
	{"channel_consumers", gauge, "Consumers on a channel",
		func(ch *frontend.ChannelView) float64 { return float64(len(ch.Consumers)) }},
	{"channel_messages_unacked", gauge, "Messages delivered and not yet acknowledged",
		func(ch *frontend.ChannelView) float64 { return float64(ch.Unacked) }},
	{"channel_messages_unconfirmed", gauge, "Messages published and not yet confirmed",
		func(ch *frontend.ChannelView) float64 { return float64(ch.Unconfirmed) }},
	{"channel_messages_uncommitted", gauge, "Messages published in an open transaction",
		func(ch *frontend.ChannelView) float64 { return float64(ch.UncommittedPublishes) }},
	{"channel_acks_uncommitted", gauge, "Acknowledgements in an open transaction",
		func(ch *frontend.ChannelView) float64 { return float64(ch.UncommittedSettles) }},
	{"consumer_prefetch", gauge, "Prefetch limit for each new consumer",
		func(ch *frontend.ChannelView) float64 { return float64(ch.Prefetch) }},
	{"channel_prefetch", gauge, "Prefetch limit shared by all consumers on a channel",
		func(ch *frontend.ChannelView) float64 { return float64(ch.GlobalPrefetch) }},
}

var channelPublishes = []metric[*broker.PublishCounts]{
	{"channel_messages_published_total", counter, "Messages published",
		func(c *broker.PublishCounts) float64 { return float64(c.Published) }},
	{"channel_messages_confirmed_total", counter, "Messages confirmed",
		func(c *broker.PublishCounts) float64 { return float64(c.Confirmed) }},
	{"channel_messages_unroutable_returned_total", counter, "Unroutable mandatory messages returned to publishers",
		func(c *broker.PublishCounts) float64 { return float64(c.Returned) }},
	{"channel_messages_unroutable_dropped_total", counter, "Unroutable messages dropped",
		func(c *broker.PublishCounts) float64 { return float64(c.Dropped) }},
}

var channelDeliveries = []metric[*broker.DeliverCounts]{
	{"channel_get_ack_total", counter, "Messages fetched with basic.get in manual acknowledgement mode",
		func(c *broker.DeliverCounts) float64 { return float64(c.Gets) }},
	{"channel_get_total", counter, "Messages fetched with basic.get in automatic acknowledgement mode",
		func(c *broker.DeliverCounts) float64 { return float64(c.GetsNoAck) }},
	{"channel_messages_delivered_ack_total", counter, "Messages delivered to consumers in manual acknowledgement mode",
		func(c *broker.DeliverCounts) float64 { return float64(c.Delivered) }},
	{"channel_messages_delivered_total", counter, "Messages delivered to consumers in automatic acknowledgement mode",
		func(c *broker.DeliverCounts) float64 { return float64(c.NoAck) }},
	{"channel_messages_redelivered_total", counter, "Messages redelivered",
		func(c *broker.DeliverCounts) float64 { return float64(c.Redelivered) }},
	{"channel_messages_acked_total", counter, "Messages acknowledged",
		func(c *broker.DeliverCounts) float64 { return float64(c.Acknowledged) }},
	{"channel_get_empty_total", counter, "Number of basic.get requests that found the queue empty",
		func(c *broker.DeliverCounts) float64 { return float64(c.GetsEmpty) }},
}

var connectionBytes = []connectionMetric{
	{"connection_incoming_bytes_total", counter, "Bytes received",
		func(c *frontend.ConnectionView) float64 { return float64(c.Wire.Received) }},
	{"connection_outgoing_bytes_total", counter, "Bytes sent",
		func(c *frontend.ConnectionView) float64 { return float64(c.Wire.Sent) }},
}

var connectionPackets = []connectionMetric{
	{"connection_incoming_packets_total", counter, "Reads from the socket",
		func(c *frontend.ConnectionView) float64 { return float64(c.Wire.Reads) }},
	{"connection_outgoing_packets_total", counter, "Writes to the socket",
		func(c *frontend.ConnectionView) float64 { return float64(c.Wire.Writes) }},
}

var connectionGauges = []connectionMetric{
	{"connection_pending_packets", gauge, "Bytes waiting to be sent",
		func(c *frontend.ConnectionView) float64 { return float64(c.Wire.Pending) }},
	{"connection_channels", gauge, "Channels or AMQP 1.0 sessions on a connection",
		func(c *frontend.ConnectionView) float64 { return float64(c.Channels) }},
}

type connectionMetric = metric[*frontend.ConnectionView]

func (x *scrape) eachChannel() []labelled[*frontend.ChannelView] {
	all := make([]labelled[*frontend.ChannelView], len(x.channels))
	for i, ch := range x.channels {
		all[i] = labelled[*frontend.ChannelView]{label("channel", ChannelName(ch)), ch}
	}
	return all
}

func (x *scrape) channelPublishes() (all []labelled[*broker.PublishCounts]) {
	for _, ch := range x.channels {
		if x.includesVHost(ch.Connection.VHost) {
			labels := label("channel", ChannelName(ch), "vhost", ch.Connection.VHost)
			all = append(all, labelled[*broker.PublishCounts]{labels, &ch.Publish})
		}
	}
	return all
}

func (x *scrape) channelDeliveries() (all []labelled[*broker.DeliverCounts]) {
	for _, ch := range x.channels {
		for queue, d := range ch.Deliveries {
			if x.includesVHost(ch.Connection.VHost) {
				labels := label("channel", ChannelName(ch), "vhost", ch.Connection.VHost, "queue", queue)
				all = append(all, labelled[*broker.DeliverCounts]{labels, &d})
			}
		}
	}
	return all
}

// eachConnection labels the connections. RabbitMQ names this label "channel" for connections too.
func (x *scrape) eachConnection() []labelled[*frontend.ConnectionView] {
	all := make([]labelled[*frontend.ConnectionView], len(x.connections))
	for i := range x.connections {
		all[i] = labelled[*frontend.ConnectionView]{label("channel", x.connections[i].Name), &x.connections[i]}
	}
	return all
}

// totalTraffic returns the network traffic of all connections, including closed ones.
func (x *scrape) totalTraffic() *frontend.ConnectionView {
	var all frontend.ConnectionView
	for _, n := range x.src.Clients.Wire() {
		all.Wire.Add(&n)
	}
	return &all
}

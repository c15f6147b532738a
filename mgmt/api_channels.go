package mgmt

import (
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/mgmt/metrics"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// channelRow is a row in a list of channels or AMQP 1.0 sessions.
type channelRow struct {
	*frontend.ChannelView
	c *request
}

var channelColumns = []column[*channelRow]{
	{"name", func(ch *channelRow) any { return metrics.ChannelName(ch.ChannelView) }},
	{"number", func(ch *channelRow) any { return int(ch.Number) }},
	{"user", func(ch *channelRow) any { return ch.Connection.User }},
	{"user_who_performed_action", func(ch *channelRow) any { return ch.Connection.User }},
	{"vhost", func(ch *channelRow) any { return ch.Connection.VHost }},
	{"node", func(ch *channelRow) any { return ch.c.srv.nodeName() }},
	{"state", func(*channelRow) any { return "running" }},
	{"idle_since", func(ch *channelRow) any { return ch.idleSince() }},
	{"confirm", func(ch *channelRow) any { return ch.Confirm }},
	{"transactional", func(ch *channelRow) any { return ch.Transactional }},
	{"prefetch_count", func(ch *channelRow) any { return ch.Prefetch }},
	{"global_prefetch_count", func(ch *channelRow) any { return ch.GlobalPrefetch }},
	{"consumer_count", func(ch *channelRow) any { return len(ch.Consumers) }},
	{"messages_unacknowledged", func(ch *channelRow) any { return ch.Unacked }},
	{"messages_unconfirmed", func(ch *channelRow) any { return ch.Unconfirmed }},
	{"messages_uncommitted", func(ch *channelRow) any { return ch.UncommittedPublishes }},
	{"acks_uncommitted", func(ch *channelRow) any { return ch.UncommittedSettles }},
	{"pending_raft_commands", func(*channelRow) any { return 0 }},
	{"connection_details", func(ch *channelRow) any { return connectionDetails(ch.Connection) }},
	{"message_stats", func(ch *channelRow) any { return ch.stats() }},
	{"garbage_collection", func(*channelRow) any { return placeholderGC }},
	{"reductions", func(*channelRow) any { return 0 }},
	{"cached_segments", func(*channelRow) any { return 0 }}, // RabbitMQ 4
	{"reductions_details", func(*channelRow) any { return zeroRate }},
}

// channelDetailsColumns adds the fields that are shown only for a single channel.
var channelDetailsColumns = slices.Concat(channelColumns, []column[*channelRow]{
	{"consumer_details", func(ch *channelRow) any { return ch.consumerDetails() }},
	{"deliveries", func(ch *channelRow) any { return ch.deliveries() }},
	{"publishes", func(*channelRow) any { return list{} }},
})

func connectionDetails(c *frontend.ConnectionView) object {
	host, port := peerHostPort(c)
	return object{{"name", c.Name}, {"peer_host", host}, {"peer_port", port}}
}

// channelDetails identifies a channel or an AMQP 1.0 session inside another object, such as a consumer.
func channelDetails(ch *frontend.ChannelView, node string) object {
	host, port := peerHostPort(ch.Connection)
	name := "" // links and some protocols have no channels
	if ch.Number != 0 || ch.Session != nil {
		name = metrics.ChannelName(ch)
	}
	return object{{"connection_name", ch.Connection.Name}, {"name", name}, {"node", node},
		{"number", int(ch.Number)}, {"peer_host", host}, {"peer_port", port}, {"user", ch.Connection.User}}
}

func (ch *channelRow) stats() any {
	p := ch.c.seriesView(channelSeries(ch.ChannelView), channelVector(ch.ChannelView))
	return p.messageStats(publishStats, deliverStats)
}

// idleSince returns when the channel's counters last changed. It is absent while the channel is
// active.
func (ch *channelRow) idleSince() any {
	at := ch.c.srv.samples.lastChange(channelSeries(ch.ChannelView), channelVector(ch.ChannelView))
	if at.IsZero() || time.Since(at) < ch.c.srv.samples.interval {
		return absent{}
	}
	return formatTimestamp(at)
}

func (ch *channelRow) consumerDetails() []object {
	all := []object{}
	for i := range ch.Consumers {
		all = append(all, asObject(consumerColumns, &consumerRow{ConsumerView: &ch.Consumers[i], srv: ch.c.srv}))
	}
	return all
}

// deliveries returns the channel's delivery statistics for each queue.
func (ch *channelRow) deliveries() []object {
	all := []object{}
	if ch.c.srv.samples.noRates {
		return all
	}
	for _, name := range slices.Sorted(maps.Keys(ch.Deliveries)) {
		all = append(all, object{{"queue", object{{"name", name}, {"vhost", ch.Connection.VHost}}},
			{"stats", ch.c.deliveryStats(ch.ChannelView, name)}})
	}
	return all
}

// channelRows returns the local channels that match the path and that the user may see.
func (c *request) channelRows() []*channelRow {
	return slices.DeleteFunc(c.visibleRows(c.channelViews()), func(ch *channelRow) bool { return !ch.IsChannel() })
}

// visibleRows returns the channels and sessions that match the path and that the user may see.
func (c *request) visibleRows(views []*frontend.ChannelView) []*channelRow {
	vhost, byVHost := c.vars["vhost"]
	var all []*channelRow
	for _, ch := range views {
		if c.canSeeUser(ch.Connection.User) && (!byVHost || ch.Connection.VHost == vhost) {
			all = append(all, &channelRow{ch, c})
		}
	}
	return all
}

func (c *request) channels() error { return respondPage(c, channelColumns, c.channelRows()) }

func (c *request) vhostChannels() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	return respondRows(c, channelColumns, c.channelRows())
}

func (c *request) getChannel() error {
	for _, ch := range c.channelViews() {
		if !ch.IsChannel() || metrics.ChannelName(ch) != c.vars["channel"] {
			continue
		}
		if !c.canSeeUser(ch.Connection.User) {
			return notAuthorised("User not authorised to access object")
		}
		return respondRow(c, channelDetailsColumns, &channelRow{ch, c})
	}
	return notFound()
}

// consumerRow is a row in a list of consumers.
type consumerRow struct {
	*frontend.ConsumerView
	srv *Server
}

var consumerColumns = []column[*consumerRow]{
	{"consumer_tag", func(k *consumerRow) any { return k.Tag }},
	{"queue", func(k *consumerRow) any { return object{{"name", k.Queue}, {"vhost", k.Channel.Connection.VHost}} }},
	{"channel_details", func(k *consumerRow) any { return channelDetails(k.Channel, k.srv.nodeName()) }},
	{"ack_required", func(k *consumerRow) any { return !k.NoAck }},
	{"exclusive", func(k *consumerRow) any { return k.Exclusive }},
	{"prefetch_count", func(k *consumerRow) any { return k.Prefetch }},
	{"active", func(k *consumerRow) any { return k.Active }},
	{"activity_status", func(k *consumerRow) any { return k.status() }},
	{"arguments", func(k *consumerRow) any { return k.Arguments }},
	// always a number, which rabbitmqadmin for RabbitMQ 4 requires
	{"consumer_timeout", func(k *consumerRow) any { return k.Status.Timeout.Milliseconds() }},
	{"client_name", func(k *consumerRow) any { return clientName(k.Channel.Connection) }},
	{"messages_unacknowledged", func(k *consumerRow) any { return k.Status.Unacked }},
	{"oldest_delivery_at", func(k *consumerRow) any { return unixMillisOrNull(k.oldestDelivery()) }},
	{"offset", func(k *consumerRow) any { offset, _ := k.position(); return offset }},
	{"offset_lag", func(k *consumerRow) any { _, lag := k.position(); return lag }},
	{"protocol", func(k *consumerRow) any { return consumerProtocol(k.Channel.Connection) }},
	{"link_credit", func(k *consumerRow) any { return onlyAMQP10(k.Channel.Connection, int64(k.LinkCredit)) }},
}

// oldestDelivery returns when the consumer's oldest unacknowledged message was delivered, or a
// slightly later time. It is zero if there is no such message, or if it was delivered a moment ago.
func (k *consumerRow) oldestDelivery() time.Time {
	_, held := k.srv.samples.ages.oldestTimes(k.Status.QueueID, 0, k.Status.OldestSeq, k.srv.opt.Broker.Now())
	if held.IsZero() {
		return k.Status.OldestDeliveredAt
	}
	return held
}

// status returns RabbitMQ's activity_status, which shows whether the queue delivers to the
// consumer.
func (k *consumerRow) status() string {
	switch {
	case !k.Active:
		return "waiting"
	case k.SingleActive:
		return "single_active"
	}
	return "up"
}

// consumers lists the consumers of all protocols that the user may see. As in RabbitMQ, any user may
// request the list of a virtual host, and gets the visible part of it.
func (c *request) consumers() error {
	if err := c.checkVHost(); err != nil {
		return err
	}
	var all []*consumerRow
	for _, ch := range c.visibleRows(c.channelViews()) {
		for i := range ch.Consumers {
			all = append(all, &consumerRow{ConsumerView: &ch.Consumers[i], srv: c.srv})
		}
	}
	return respondRows(c, consumerColumns, all)
}

// cancelConsumer cancels a consumer. It requires the same permission as closing the consumer's
// connection. Unacknowledged messages stay with the channel, unless the client does not support
// basic.cancel, in which case the channel is closed. An AMQP 1.0 link is detached, which requeues its messages.
func (c *request) cancelConsumer() error {
	for _, ch := range c.channelViews() {
		if ch.Connection.VHost != c.vhost() || metrics.ChannelName(ch) != c.vars["channel"] {
			continue
		}
		if !c.isAdmin() && ch.Connection.User != c.user.Name() {
			return notAuthorised("User not authorised to access object")
		}
		if c.srv.opt.Clients.CancelConsumer(ch.Connection.Name, ch.Number, c.vars["tag"], c.closeReason()) {
			return c.respondNoContent()
		}
	}
	return notFoundBecause("consumer not found; it may already have been cancelled")
}

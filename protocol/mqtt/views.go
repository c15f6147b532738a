package mqtt

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

var versionNames = [...]string{wire.V31: " 3-1-0", wire.V311: " 3-1-1", wire.V5: " 5-0"}

// Describe implements frontend.Handler.
func (c *conn) Describe(v *broker.ConnectionView) {
	p := &c.client
	v.Protocol += versionNames[p.version]
	v.Properties, v.Heartbeat = p.properties, p.keepAlive
	c.out.LockState()
	defer c.out.UnlockBuffered()
	if c.inbound != nil && c.inbound.blocked.Load() {
		v.State = "blocked"
	}
}

// Channels implements frontend.Handler. It describes the connection's consumers and totals as one channel.
func (c *conn) Channels(v *broker.ConnectionView) []*broker.ChannelView {
	view := &broker.ChannelView{Connection: v, Prefetch: c.client.window, Deliveries: map[string]broker.DeliverCounts{}}
	c.out.LockState()
	consumers := c.outbound.consumers
	for _, k := range consumers {
		view.Deliveries[k.queue.Name] = k.counts
	}
	view.Unacked = c.outbound.flights.len()
	if in := c.inbound; in != nil {
		view.Publish, view.Unconfirmed = in.publisher.Counts(), uint64(len(in.acks.pending)-in.acks.head)
	}
	c.out.UnlockBuffered()
	for _, k := range consumers { // without the lock, because Status locks the queue
		o, status := k.qc.Options(), k.qc.Status()
		view.Consumers = append(view.Consumers, broker.ConsumerView{Channel: view, Queue: k.queue.Name, Tag: o.Tag,
			NoAck: o.NoAck, Prefetch: int(o.Prefetch), Active: status.Active, Status: status})
	}
	return []*broker.ChannelView{view}
}

// CancelConsumer implements frontend.Handler. It closes the connection, because MQTT cannot end a single subscription.
func (c *conn) CancelConsumer(_ uint16, tag, reason string) bool {
	c.out.LockState()
	found := tag == consumerTag && len(c.outbound.consumers) > 0
	c.out.UnlockBuffered()
	if found {
		c.fail(wire.Errorf(wire.AdministrativeAction, "the consumer was cancelled: %s", reason))
	}
	return found
}

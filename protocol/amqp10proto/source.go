package amqp10proto

import (
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/queue"
)

var supportedOutcomes = []string{"amqp:accepted:list", "amqp:rejected:list", "amqp:released:list", "amqp:modified:list"}

func (l *consumerLink) resolve(a, reply *wire.Attach) error {
	source, invalid := wire.ParseSource(a.Source)
	if invalid != nil {
		return invalid
	}
	if l.address = source.Address; l.address == managementAddress {
		l.settleMode = wire.SettleSettled
	} else if l.settleMode == wire.SettleMixed {
		l.settleMode = wire.SettleUnsettled
	}
	l.maxMessageSize = a.MaxMessageSize
	reply.MaxMessageSize, reply.InitialDeliveryCount = a.MaxMessageSize, wire.Some(0)
	reply.SenderSettleMode, reply.ReceiverSettleMode = wire.Some(l.settleMode), a.ReceiverSettleMode
	if l.address == managementAddress {
		nodeTraits{}.limit(&source)
		source.Filter, source.DefaultOutcome, source.Outcomes = nil, nil, nil
		reply.Source, reply.Target = source.Source(), a.Target // RabbitMQ returns the client's target only here
		return l.resolveManagement(a, reply)
	}
	outcomes := source.Outcomes
	if i := slices.IndexFunc(outcomes, func(o string) bool { return !slices.Contains(supportedOutcomes, o) }); i >= 0 {
		return wire.Errorf(wire.NotImplemented, "Outcomes not supported: %s", outcomes[i])
	}
	if outcomes == nil {
		outcomes = supportedOutcomes
	}
	if source.Dynamic {
		if err := refuseFilters(source.Filter, "a dynamic source"); err != nil {
			return err
		}
	}
	if l.wantsReplies(&source) {
		reply.Source = l.registerReplyTo()
		return nil
	}
	l.defaultOutcome = defaultOutcome(source.DefaultOutcome)
	err := l.resolveQueue(&source)
	if err == nil {
		err = l.consume(a, reply, &source)
	}
	if err != nil {
		return err
	}
	l.limitSource(&source)
	source.DefaultOutcome, source.Outcomes = l.defaultOutcome.Raw(), outcomes
	reply.Source = source.Source()
	return nil
}

// limitSource reduces a source to what the link's queue provides.
func (l *consumerLink) limitSource(source *wire.Terminus) {
	switch c := l.s.conn; {
	case source.Dynamic: // the server has written it
	case l.temporaryQueue == "":
		c.traitsOf(node{key: l.queueName, isQueue: true}).limit(source)
	default:
		subscriptionTraits.limit(source)
	}
}

// outlivesLink reports whether the client expects a source to collect messages while it is disconnected. Durability
// alone does not ask for that, because the default expiry policy ends the source with its session. Clients of RabbitMQ
// set it to get a durable queue.
func outlivesLink(t *wire.Terminus) bool { return t.ExpiryPolicy == "never" || t.Timeout.N > 0 }

func emptyMap() wire.Raw {
	b, start := amqp10.Begin(nil)
	return amqp10.EndMap(b, start, 0)
}

// wantsReplies reports whether a source asks for direct reply-to, whose messages are neither stored nor acknowledged.
func (l *consumerLink) wantsReplies(t *wire.Terminus) bool {
	return t.Dynamic && !t.HasAddress && slices.Contains(t.Capabilities, volatileCapability) &&
		t.Durable.N == 0 && t.Timeout.N == 0 && t.ExpiryPolicy == "link-detach" && l.settleMode == wire.SettleSettled
}

func (l *consumerLink) registerReplyTo() wire.Raw {
	l.queueName, l.unregister = l.s.conn.broker.RegisterReplyTo(l.deliverReply)
	source := dynamicTerminus(l.queueName, volatileCapability)
	l.address = source.Address
	return source.Source()
}

// resolveQueue finds or creates the queue of a source. It replaces a dynamic source with the node that it has created.
func (l *consumerLink) resolveQueue(source *wire.Terminus) (err error) {
	c := l.s.conn
	switch {
	case source.Dynamic && !source.HasAddress && slices.Contains(source.Capabilities, temporaryCapability):
		filters := source.Filter
		*source, err = l.declareDynamicQueue()
		source.Filter = filters // so that the reply has an empty filter set
		l.address, l.queueName = source.Address, l.temporaryQueue
		return err
	case source.Dynamic:
		return wire.Errorf(wire.NotImplemented, "Dynamic source not supported: it needs no address and the capability %s, "+
			"or %s with settled deliveries and the expiry policy link-detach", temporaryCapability, volatileCapability)
	case !source.HasAddress:
		return wire.Errorf(wire.InvalidField, "Attach refused: a receiver's attach needs a source with an address")
	case source.Address == "/queues/":
		return c.errNoQueue("")
	}
	n, err := c.parseAddress(source.Address)
	switch {
	case err != nil:
		return err
	case n.isQueue:
		l.queueName = n.key
		return c.ensureQueue(n, source, func() error {
			err := c.broker.CheckQueueAccess(n.key, broker.Read)
			if err == nil && source.Filter != nil && c.findQueue(n.key) != nil { // it is about to be created
				err = refuseFilters(source.Filter, source.Address)
			}
			return err
		})
	case isV2(source.Address) || n.exchange == "":
		return wire.Errorf(wire.InvalidField, "Attach refused: the source must be /queues/QUEUE, not %.100q", source.Address)
	}
	// A version 1 address subscribes to an exchange. No client could find the queue again, so it ends with the link.
	if outlivesLink(source) || slices.Contains(source.Capabilities, "shared") {
		return wire.Errorf(wire.NotImplemented, "Attach refused: a subscription to %.100q cannot be durable or shared; "+
			"bind a durable queue to the exchange, and consume from /queues/QUEUE", source.Address)
	}
	if err := refuseFilters(source.Filter, source.Address); err != nil {
		return err
	}
	if err := l.declareTemporaryQueue("amq.gen-"); err != nil {
		return err
	}
	l.queueName = l.temporaryQueue
	return wait(func(reply func(error)) {
		c.broker.BindQueue(&broker.QueueBind{Queue: l.queueName, Exchange: n.exchange, RoutingKey: n.key}, reply)
	})
}

// consume attaches the link's consumer. It reduces the filters of source to those that are in effect.
func (l *consumerLink) consume(a, reply *wire.Attach, source *wire.Terminus) error {
	c := l.s.conn
	q, err := c.broker.Queue(l.queueName, broker.Read)
	if hasCode(err, message.ResourceLocked) {
		return wire.Errorf(wire.ResourceLocked, "cannot obtain exclusive access to locked queue '%s' in vhost '%s'",
			l.queueName, c.peer.vhost)
	}
	if err != nil {
		return err
	}
	// A browser would delete what it reads. A durable JMS subscriber also asks for copies, but of its topic.
	if source.DistributionMode == "copy" && !q.IsStream() && l.temporaryQueue == "" &&
		!slices.Contains(source.Capabilities, "topic") {
		return wire.Errorf(wire.NotImplemented, "distribution-mode copy is not supported by queue '%s', which removes "+
			"the messages that it delivers; use a stream, or browse the queue in the management UI", l.queueName)
	}
	var args message.Table
	if priority := a.Properties.Lookup("rabbitmq:priority"); priority.Type() == amqp10.Int {
		args = append(args, message.Field{Name: "x-priority", Value: int32(priority.Int())})
	}
	if forwarding := a.Properties.Lookup(queue.ForwardingArgument); forwarding.Type() == amqp10.Bool {
		args = append(args, message.Field{Name: queue.ForwardingArgument, Value: forwarding.Bool()})
	}
	if q.IsStream() {
		l.defaultOutcome = wire.State{Code: wire.Released} // a stream counts no failures
		reply.OfferedCapabilities = []string{"AMQP_FILTEX_PROP_V1_0", "AMQP_FILTEX_SQL_V1_0"}
	}
	if source.Filter != nil {
		if !q.IsStream() {
			err, source.Filter = refuseFilters(source.Filter, source.Address), emptyMap()
		} else {
			args, source.Filter, err = l.applyFilters(args, source.Filter)
		}
	}
	if err != nil {
		return err
	}
	if _, hasOffset := args.Get("x-stream-offset"); q.IsStream() && !hasOffset && source.Durable.N != 0 &&
		outlivesLink(source) {
		return wire.Errorf(wire.NotImplemented, "Attach refused: stream '%s' does not keep the position of a durable "+
			"subscription; set the filter %s to the offset at which to continue", l.queueName, offsetFilter)
	}
	l.consumer, err = c.broker.Consume(l.queueName, queue.ConsumerOptions{Tag: l.tag(), Arguments: args,
		NoAck: l.settleMode == wire.SettleSettled, Credit: true, Native: true, Sink: l, Channel: l})
	if err != nil {
		return err
	}
	l.consumer.OnTimeout(func(timeout time.Duration) {
		l.failLater(wire.Errorf(wire.PreconditionFailed, "delivery acknowledgement on link handle %d timed out. "+
			"Timeout value used: %d ms. Settle deliveries sooner, or raise consumer_timeout", l.handle, timeout.Milliseconds()))
	})
	return nil
}

// tag returns the consumer tag, which is the handle as in RabbitMQ.
func (l *consumerLink) tag() string { return strconv.FormatUint(uint64(l.handle), 10) }

// deliverReply sends a direct reply, or drops it if the client has granted no credit. The replying connection calls it.
func (l *consumerLink) deliverReply(c queue.Content) bool {
	w := l.s.conn.out
	w.LockState()
	defer w.Unlock()
	if l.closed || l.credit == 0 || w.DiscardingLocked() || l.s.outbox.bytes+w.SegmentLocked().Size() > maxOutboxBytes {
		return false
	}
	m := convert.Stored{Route: c.Route, Props: c.Props, Native: c.Native, Body: c.Body}
	if l.sendLocked(&m, c.Shared, 0) != nil {
		return false
	}
	l.counts.NoAck++
	return true
}

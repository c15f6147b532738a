package amqp10proto

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/message/amqp10"
	"github.com/leveretmq/leveret/message/convert"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/filter"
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
		if source.ExpiryPolicy == "never" { // most clients do not look at the reply
			c.warn("AMQP 1.0 subscription is not durable", errTemporarySubscription,
				"link", logName(l.name), "address", logName(l.address))
		}
		subscriptionTraits.limit(source)
	}
}

var errTemporarySubscription = wire.Errorf(wire.NotImplemented, "its messages are deleted when the link ends; "+
	"bind a durable queue to the exchange, and consume from /queues/QUEUE")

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
		source.Filter = filters // so that consume reports them as ignored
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
		return c.ensureQueue(n, source, func() error { return c.broker.CheckQueueAccess(n.key, broker.Read) })
	case isV2(source.Address) || n.exchange == "":
		return wire.Errorf(wire.InvalidField, "Attach refused: the source must be /queues/QUEUE, not %.100q", source.Address)
	}
	// A version 1 address subscribes to an exchange. No client could find the queue again, so it ends with the link.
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
		args, source.Filter = l.applyFilters(args, source.Filter, q.IsStream())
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

// maxFilters limits the entries of a filter set that are examined. At most five can be in effect.
const maxFilters = 16

// applyFilters appends the consumer arguments for a filter set, and returns the filters that are in effect. The
// specification leaves it to the client to notice that a filter is missing there.
func (l *consumerLink) applyFilters(args message.Table, desired wire.Raw, isStream bool) (message.Table, wire.Raw) {
	var pairs [][2]wire.Raw
	for key, value := range desired.Pairs() {
		if len(pairs) == maxFilters {
			break
		}
		pairs = append(pairs, [2]wire.Raw{key, value})
	}
	var kept []byte
	for _, pair := range slices.Backward(pairs) { // as in RabbitMQ, the last of two conflicting filters applies
		key, value := pair[0], pair[1]
		name, v := string(key.Value().Bytes()), value.Value()
		arg, err := filterArgument(name, v)
		if !isStream {
			err = wire.Errorf(wire.NotImplemented,
				"queue '%s' is not a stream, so the link receives its messages unfiltered", l.queueName)
		} else if _, repeated := args.Get(arg.Name); repeated && err == nil {
			err = wire.Errorf(wire.InvalidField, "the link already has a filter of this kind")
		} else if key == nil {
			err = wire.Errorf(wire.InvalidField, "the name of the filter is null")
		}
		if err == nil {
			err = filter.Check(append(slices.Clone(args), arg))
		}
		if err != nil {
			l.s.conn.warn("ignoring a filter of an AMQP 1.0 link", err, "link", logName(l.name), "filter", logName(name))
			continue
		}
		args, kept = append(args, arg), slices.Concat(key, value, kept)
		view := frontend.AMQP10Filter{Name: name, Descriptor: string(v.Descriptor().Bytes()), Value: arg.Value}
		if v.Descriptor().Type() == amqp10.Ulong {
			view.Descriptor = v.Descriptor().Uint()
		}
		l.filters = slices.Insert(l.filters, 0, view)
	}
	effective, start := amqp10.Begin(nil)
	return args, amqp10.EndMap(append(effective, kept...), start, len(l.filters))
}

// filterArgument returns the consumer argument for one filter of a stream.
func filterArgument(name string, v amqp10.Value) (message.Field, error) {
	kind := string(v.Descriptor().Bytes())
	if v.Descriptor().Type() == amqp10.Null && strings.HasPrefix(name, "rabbitmq:stream-") {
		kind = name // clients written for RabbitMQ 3 leave out the descriptor
	}
	var value any
	t := v.Type()
	switch kind {
	case "rabbitmq:stream-offset-spec":
		switch name = "x-stream-offset"; {
		case t == amqp10.Timestamp:
			value = message.Timestamp(max(v.Int(), 0) / 1000)
		case t == amqp10.String || t == amqp10.Symbol:
			value = string(v.Bytes())
		case t >= amqp10.Ubyte && t <= amqp10.Long && v.Int() >= 0:
			value = v.Int() + int64(min(v.Uint(), 1<<62)) // one of them is 0
		}
	case "rabbitmq:stream-filter":
		if name = "x-stream-filter"; t == amqp10.String {
			value = string(v.Bytes())
		} else if t == amqp10.List || t == amqp10.Array {
			values := message.Array{}
			for e := v.Elements(); e.Len() > 0; {
				if element := e.Next(); element.Type() == amqp10.String {
					values = append(values, string(element.Bytes()))
				}
			}
			value = values
		}
	case "rabbitmq:stream-match-unfiltered":
		if name = "x-stream-match-unfiltered"; t == amqp10.Bool {
			value = v.Bool()
		}
	default:
		return filter.Argument(v)
	}
	if value == nil {
		return message.Field{}, wire.Errorf(wire.InvalidField, "the value of %s has the wrong type", kind)
	}
	return message.Field{Name: name, Value: value}, nil
}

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

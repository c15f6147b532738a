package stomp

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
	"github.com/leveretmq/leveret/queue"
)

// The consumer tag of a subscription is RabbitMQ's: one of these prefixes, and its ID or else its destination.
const (
	idTagPrefix          = "T_"
	destinationTagPrefix = "Q_"
)

// consumerTag returns the tag of the subscription to which SUBSCRIBE or UNSUBSCRIBE refers.
func consumerTag(f *wire.Frame) (string, error) {
	id, hasID := f.Get(wire.ID)
	destination, hasDestination := f.Get(wire.Destination)
	switch {
	case !hasID && isDurable(f):
		return "", refuse("Missing Header", "Header 'id' is required for durable subscriptions")
	case hasPrefix(id, tempQueuePrefix):
		return "", refuse("Invalid id", "%s 'id' may not start with %s\n", f.Command, tempQueuePrefix)
	case len(id) > maxNameBytes:
		return "", errLongValue("id")
	case hasID:
		return idTagPrefix + string(id), nil
	case hasDestination:
		return destinationTagPrefix + string(destination), nil
	case string(f.Command) == "SUBSCRIBE":
		return "", nil // the missing destination is reported
	}
	return "", refuse("Missing destination or id", "UNSUBSCRIBE must include a 'destination' or 'id' header")
}

// describeTag names a subscription in an error.
func describeTag(tag string) string {
	if id, ok := strings.CutPrefix(tag, idTagPrefix); ok {
		return quote("id='" + id + "'")
	}
	return quote("destination='" + tag[len(destinationTagPrefix):] + "'")
}

// subscribe handles SUBSCRIBE.
func (c *conn) subscribe(f *wire.Frame) error {
	tag, err := consumerTag(f)
	if err != nil {
		return err
	}
	d, err := c.destinationOf(f)
	if err != nil {
		return err
	}
	mode, o, err := c.consumerOptions(f)
	if err != nil {
		return err
	}
	sub, err := c.newSubscription(tag, mode)
	if err != nil {
		return err
	}
	sub.destination, _ = f.Lookup("destination")
	switch {
	case d.kind == toTopic || d.kind == toExchange:
		err = c.subscribeToExchange(sub, &d, f, o)
	case string(d.key) == directReplyQueue:
		err = c.subscribeToReplies(sub)
	case d.kind == toQueue:
		if err = c.ensureQueue(d.key, f); err != nil {
			break
		}
		fallthrough
	default:
		err = c.consume(sub, string(d.key), o)
	}
	if err == nil {
		c.sendReceipt(f)
		c.start(sub)
	}
	return err
}

// consumerOptions returns what the headers of SUBSCRIBE say about the consumer.
func (c *conn) consumerOptions(f *wire.Frame) (mode ackMode, o queue.ConsumerOptions, err error) {
	o.Prefetch = c.subs.prefetch
	for _, h := range f.Headers {
		name, text := string(h.Name), string(h.Value)
		number, isNumber := wire.ParseInt(h.Value)
		var argument any
		switch name {
		case "ack":
			var ok bool
			if mode, ok = ackModes[text]; !ok {
				return mode, o, errBadValue(name, text, "auto, client or client-individual")
			}
		case "prefetch-count":
			if !isNumber || number < 0 {
				return mode, o, errBadValue(name, text, "a number of messages")
			}
			o.Prefetch = uint16(min(number, math.MaxUint16))
		case "x-priority":
			if !isNumber || number != int64(int32(number)) {
				return mode, o, errBadValue(name, text, "a number")
			}
			argument = int32(number)
		default:
			if argument, err = streamArgument(name, h.Value); err != nil {
				return mode, o, err
			}
		}
		if argument != nil {
			o.Arguments = append(o.Arguments, message.Field{Name: name, Value: argument})
		}
	}
	return mode, o, nil
}

// streamArgument returns the consumer argument for a header, or nil.
func streamArgument(name string, value []byte) (any, error) {
	switch name {
	case "x-stream-offset":
		kind, text, hasNumber := bytes.Cut(value, []byte("="))
		n, ok := wire.ParseInt(text)
		switch kind := string(kind); {
		case !hasNumber && (kind == "first" || kind == "last" || kind == "next"):
			return kind, nil
		case kind != "offset" && kind != "timestamp" || !ok || n < 0: // the default would skip messages
			return nil, errBadValue(name, value, "first, last, next, offset=NUMBER or timestamp=SECONDS")
		case kind == "offset":
			return n, nil
		default:
			return message.Timestamp(n), nil
		}
	case "x-stream-filter":
		var filters message.Array
		for filter := range bytes.SplitSeq(value, []byte(",")) {
			filters = append(filters, string(filter))
		}
		return filters, nil
	case "x-stream-match-unfiltered":
		if match, ok := parseBool(value); ok {
			return match, nil
		}
		return nil, errBadValue(name, value, "true or false")
	}
	return nil, nil
}

// subscribeToExchange declares the queue of a subscription, consumes from it and binds it.
func (c *conn) subscribeToExchange(sub *subscription, d *destination, f *wire.Frame, o queue.ConsumerOptions) error {
	name, err := c.queueToBind(d, f)
	if err != nil {
		return err
	}
	request, err := queueRequest(d.kind, name, f)
	if err != nil {
		return err
	}
	existed := c.queueExists(name)
	if name, err = c.declare(request); err != nil {
		return err
	}
	if d.kind == toTopic {
		sub.topic = string(d.key)
	}
	bind := &broker.QueueBind{Queue: name, Exchange: string(d.exchange), RoutingKey: string(d.key)}
	sub.binding = new(*bind)
	if err = c.consume(sub, name, o); err == nil {
		err = c.awaitRequest(bind, func(done func(error)) { c.session.BindSubscription(bind, done) })
	}
	e, refused := errors.AsType[*message.Error](err)
	if !refused {
		// If the connection has failed, its consumer never starts, and so does not delete the generated queue.
		if _, named := f.Lookup("x-queue-name"); err != nil && request.AutoDelete && !named && !isDurable(f) {
			c.session.DeleteQueue(&broker.QueueDelete{Queue: name}, func(int, error) {})
		}
		return err
	}
	// The queue of an earlier subscription keeps its messages. In a cluster, this node may not have known about it.
	if ref, ok := c.session.QueueRefByName(name); ok && !existed {
		if ready, unacked, _ := ref.Counts(); ready+unacked == 0 {
			_ = c.deleteQueue(name) // the client gets the first error
		}
	}
	if d.kind == toTopic && e.Code == message.AccessRefused && strings.Contains(e.Text, "access to topic '") {
		return fatal("access_refused", "%s", e.Text) // RabbitMQ has no reply code here
	}
	return err
}

// consume attaches a subscription to a queue and lists it. Nothing is delivered before start.
func (c *conn) consume(sub *subscription, name string, o queue.ConsumerOptions) error {
	o.Tag, o.NoAck, o.Sink, o.Channel = sub.brokerTag(), sub.mode == ackAuto, sub, c
	// If the connection fails during the wait, the reader or the callback, whichever runs last, releases the consumer.
	var consumer *queue.Consumer
	var arrivals atomic.Int32
	defer c.base.RecheckSince(c.base.RecheckMark())
	if err := c.session.CheckSubscriptions(name); err != nil {
		return err
	}
	err := c.awaitRequest(&broker.QueueConsume{Queue: name}, func(done func(error)) {
		c.session.ConsumeAsync(name, o, func(attached *queue.Consumer, err error) {
			if consumer = attached; err == nil && arrivals.Add(1) == 2 {
				attached.Release()
			}
			done(err)
		})
	})
	if err != nil {
		if arrivals.Add(1) == 2 {
			c.session.Release(consumer)
		}
		return err
	}
	sub.consumer, sub.queue = consumer, name
	consumer.OnTimeout(c.failForTimeout)
	c.list(sub, o.Prefetch)
	return nil
}

// unsubscribe handles UNSUBSCRIBE. As in RabbitMQ, unacknowledged messages stay with the connection.
func (c *conn) unsubscribe(f *wire.Frame) error {
	tag, err := consumerTag(f)
	if err != nil {
		return err
	}
	sub := c.subs.byTag[tag]
	if sub == nil {
		return refuse("No subscription found",
			"UNSUBSCRIBE must refer to an existing subscription.\nSubscription to %s not found.\n", describeTag(tag))
	}
	c.flush()
	c.end(sub, c.session.Cancel)
	if sub.topic == "" || !isDurable(f) {
		return nil
	}
	name, err := subscriptionQueue([]byte(sub.topic), f)
	if err != nil || name != sub.queue { // the headers may name the queue of another client
		return err
	}
	return c.deleteQueue(name)
}

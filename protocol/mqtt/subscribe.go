package mqtt

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// filterAck is a SUBACK or UNSUBACK.
type filterAck struct {
	id    uint16
	codes []wire.Code
}

// subscribeBatch holds consecutive SUBSCRIBE packets. Many clients send one for each filter without waiting, and each
// would otherwise cost an fsync and a round trip to other nodes.
type subscribeBatch struct {
	acks  []filterAck
	valid []wire.Subscription
	codes []*wire.Code // of valid, in acks
}

// add adds a packet. After an error, the batch is unchanged.
func (b *subscribeBatch) add(c *conn, body []byte) error {
	id, all, err := wire.ParseSubscribe(body, c.client.version)
	if err != nil {
		return err
	}
	codes := make([]wire.Code, len(all))
	for i := range all {
		c.session.Adapt(&all[i])
		if codes[i], err = c.checkSubscription(&all[i]); err != nil {
			return err
		}
	}
	for i, sub := range all {
		if codes[i] < wire.UnspecifiedError {
			b.valid, b.codes = append(b.valid, sub), append(b.codes, &codes[i])
		}
	}
	b.acks = append(b.acks, filterAck{id, codes})
	return nil
}

func (c *conn) handleSubscribe(body []byte) error {
	var batch subscribeBatch
	if err := batch.add(c, body); err != nil {
		return err
	}
	c.takePipelined(wire.TypeSubscribe, func(body []byte) bool { return batch.add(c, body) == nil })
	c.flush() // earlier publishes must not reach the new subscriptions
	c.out.Flush()
	// The first messages of a new binding must wait for the consumer to know the subscription, for SUBACK and for the
	// retained messages. sendRetained resumes the deliveries.
	c.holdDeliveries()
	defer c.base.RecheckSince(c.base.RecheckMark())
	results := make([]session.Result, 0, len(batch.valid))
	for part := range slices.Chunk(batch.valid, session.MaxFiltersPerChange) {
		results = append(results, c.session.Subscribe(c.acceptor.Context(), part)...)
		hadQueues := len(c.outbound.consumers) > 0
		if err := c.updateConsumers(); err != nil { // a new queue could expire while it waits for its consumer
			return err
		}
		if !hadQueues && len(c.outbound.consumers) > 0 && c.outbound.persistent && c.record != nil {
			c.record.NoteQueues()
		}
	}
	var fatal, refused error
	for i, result := range results {
		sub := &batch.valid[i]
		if result.Err == nil {
			if sub.RetainHandling == 0 || sub.RetainHandling == 1 && !result.Existed {
				c.queueRetained(sub)
			}
			continue
		}
		code := codeOf(result.Err, wire.UnspecifiedError)
		*batch.codes[i] = code
		if code != wire.QuotaExceeded && (code != wire.NotAuthorized || !c.srv.opt.StayConnected) {
			fatal = cmp.Or(fatal, result.Err)
		} else {
			refused = cmp.Or(refused, result.Err)
		}
	}
	if refused != nil {
		c.warn("refusing the subscription of an MQTT client", refused)
	}
	if fatal == nil {
		fatal = c.prefetchRetained()
	}
	if fatal == nil {
		if err := c.storeSearches(batch.valid); err != nil {
			return err
		}
	}
	for _, ack := range batch.acks {
		c.send(func(b []byte) []byte { return wire.AppendSuback(b, c.client.version, ack.id, ack.codes) })
	}
	return fatal
}

// checkSubscription lowers the QoS of sub to the one that can be granted, and returns the reason code for SUBACK.
func (c *conn) checkSubscription(sub *wire.Subscription) (wire.Code, error) {
	_, filter, shared, err := topic.SplitShared(sub.Filter)
	if !shared {
		filter = sub.Filter
	}
	if err == nil {
		err = topic.CheckFilter(filter)
	}
	switch {
	case err != nil:
		return 0, wire.Errorf(wire.TopicFilterInvalid, "invalid topic filter '%.100s': %v", sub.Filter, err)
	case shared && sub.NoLocal:
		return 0, wire.Errorf(wire.ProtocolError, "a shared subscription cannot have the option No Local")
	case len(sub.Filter) > topic.MaxBytes || len(c.srv.mapping.BindingKey(sub.Filter)) > topic.MaxBytes:
		return wire.TopicFilterInvalid, nil
	case c.outbound.persistent && shared: // QoS 2 would tie a group's message to an offline member
		sub.QoS = min(sub.QoS, 1)
	}
	return wire.Code(sub.QoS), nil
}

func (c *conn) handleUnsubscribe(body []byte) error {
	var acks []filterAck
	var filters []string
	var codes []*wire.Code // of filters, in acks
	add := func(body []byte) error {
		id, more, err := wire.ParseUnsubscribe(body, c.client.version)
		if err != nil {
			return err
		}
		ack := filterAck{id, make([]wire.Code, len(more))}
		for i := range more {
			codes = append(codes, &ack.codes[i])
		}
		acks, filters = append(acks, ack), append(filters, more...)
		return nil
	}
	if err := add(body); err != nil {
		return err
	}
	c.takePipelined(wire.TypeUnsubscribe, func(body []byte) bool { return add(body) == nil })
	c.flush()
	if err := c.sendRetained(); err != nil { // of a SUBSCRIBE in the same read
		return err
	}
	c.out.Flush()
	for i, result := range c.session.Unsubscribe(c.acceptor.Context(), filters) {
		switch {
		case result.Err != nil && c.client.version < wire.V5: // its UNSUBACK could only report success
			return result.Err
		case result.Err != nil:
			*codes[i] = codeOf(result.Err, wire.UnspecifiedError)
		case !result.Existed:
			*codes[i] = wire.NoSubscriptionExisted
		default:
			c.cancelRetained(filters[i])
		}
	}
	if err := c.updateConsumers(); err != nil {
		return err
	}
	for _, ack := range acks {
		c.send(func(b []byte) []byte { return wire.AppendUnsuback(b, c.client.version, ack.id, ack.codes) })
	}
	return nil
}

// updateConsumers makes the consumers match the session's queues and subscriptions.
func (c *conn) updateConsumers() error {
	queues := c.session.Queues()
	active := make(map[string]*consumer, len(queues))
	for _, k := range c.outbound.consumers {
		if !k.cancelled {
			active[k.queue.Name] = k
		}
	}
	for _, q := range queues {
		k := active[q.Name]
		if k == nil || k.queue.NoAck != q.NoAck {
			k = &consumer{conn: c, queue: q}
			k.selectSubscriptions()
			if err := k.attach(); err != nil {
				return err
			}
			continue
		}
		delete(active, q.Name)
		k.selectSubscriptions()
	}
	for _, k := range active {
		k.cancel()
	}
	c.flushAcks() // releases those of them that have no deliveries left
	return nil
}

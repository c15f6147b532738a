package mqtt

import (
	"cmp"

	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

func (c *conn) handleSubscribe(body []byte) error {
	id, all, err := wire.ParseSubscribe(body, c.client.version)
	if err != nil {
		return err
	}
	codes := make([]wire.Code, len(all))
	var valid []wire.Subscription
	var positions []int // of valid in all
	for i, sub := range all {
		if codes[i], err = c.checkSubscription(&sub); err != nil {
			return err
		}
		if codes[i] < wire.UnspecifiedError {
			valid, positions = append(valid, sub), append(positions, i)
		}
	}
	c.flush() // earlier publishes must not reach the new subscriptions
	c.out.Flush()
	// The first messages of a new binding must wait for the consumer to know the subscription, for SUBACK and for the
	// retained messages. sendRetained resumes the deliveries.
	c.holdDeliveries()
	var fatal error
	for i, result := range c.session.Subscribe(c.acceptor.Context(), valid) {
		sub := &valid[i]
		if result.Err == nil {
			if sub.RetainHandling == 0 || sub.RetainHandling == 1 && !result.Existed {
				c.queueRetained(sub)
			}
			continue
		}
		code := codeOf(result.Err, wire.UnspecifiedError)
		codes[positions[i]] = code
		if code != wire.QuotaExceeded && (code != wire.NotAuthorized || !c.srv.opt.StayConnected) {
			fatal = cmp.Or(fatal, result.Err)
		} else if i == len(valid)-1 || i == 0 { // limits the log lines for one packet
			c.warn("refusing the subscription of an MQTT client", result.Err)
		}
	}
	if err := c.updateConsumers(); err != nil {
		return err
	}
	if fatal == nil {
		fatal = c.prefetchRetained()
	}
	c.send(func(b []byte) []byte { return wire.AppendSuback(b, c.client.version, id, codes) })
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
	case len(sub.Filter) > topic.MaxBytes || len(c.srv.opt.Mapping.BindingKey(sub.Filter)) > topic.MaxBytes:
		return wire.TopicFilterInvalid, nil
	case c.expiry > 0: // the packet IDs of QoS 2 would have to outlive the connection
		sub.QoS = min(sub.QoS, 1)
	}
	return wire.Code(sub.QoS), nil
}

func (c *conn) handleUnsubscribe(body []byte) error {
	id, filters, err := wire.ParseUnsubscribe(body, c.client.version)
	if err != nil {
		return err
	}
	c.flush()
	c.out.Flush()
	codes := make([]wire.Code, len(filters))
	for i, result := range c.session.Unsubscribe(c.acceptor.Context(), filters) {
		switch {
		case result.Err != nil && c.client.version < wire.V5: // its UNSUBACK could only report success
			return result.Err
		case result.Err != nil:
			codes[i] = codeOf(result.Err, wire.UnspecifiedError)
		case !result.Existed:
			codes[i] = wire.NoSubscriptionExisted
		default:
			c.cancelRetained(filters[i])
		}
	}
	if err := c.updateConsumers(); err != nil {
		return err
	}
	c.send(func(b []byte) []byte { return wire.AppendUnsuback(b, c.client.version, id, codes) })
	return nil
}

// updateConsumers makes the consumers match the session's queues and subscriptions.
func (c *conn) updateConsumers() error {
	queues, subs := c.session.Queues(), c.session.Subscriptions()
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
			k.setSubscriptions(subs)
			if err := k.attach(); err != nil {
				return err
			}
			continue
		}
		delete(active, q.Name)
		k.setSubscriptions(subs)
	}
	for _, k := range active {
		k.cancel()
	}
	c.flushAcks() // releases those of them that have no deliveries left
	return nil
}

package mgmt

import (
	"strconv"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
)

// listDelayed lists the delayed messages of an exchange in order of due time.
func (c *request) listDelayed(in *api.DelayedQuery) (*api.Counted[api.DelayedMessage], error) {
	if err := c.checkExchangeAccess(broker.Read); err != nil {
		return nil, err
	}
	waiting, total, err := c.broker().DelayedMessages(c.vhost(), c.exchangeName(), in.Limit)
	if err != nil {
		return nil, fromAMQPError(err)
	}
	all, nodeBits := &api.Counted[api.DelayedMessage]{Total: total}, c.srv.nodeID()<<delayedIDBits
	for _, m := range waiting {
		all.Items = append(all.Items, api.DelayedMessage{ID: nodeBits | m.ID, DueAt: m.Due.UnixMilli()})
	}
	return mergeDelayed(c, all, in.Limit, func(m api.DelayedMessage) int64 { return m.DueAt }), nil
}

// cancelDelayed deletes a delayed message.
func (c *request) cancelDelayed() error {
	return c.applyToDelayed(broker.MessagesCancelled, (*broker.Broker).CancelDelayed)
}

// fireDelayed releases a delayed message immediately.
func (c *request) fireDelayed() error {
	return c.applyToDelayed(broker.MessagesRescheduled, (*broker.Broker).FireDelayed)
}

func (c *request) applyToDelayed(
	action broker.Action, apply func(b *broker.Broker, vhost, name string, id uint64) error,
) error {
	id, err := strconv.ParseUint(c.vars["id"], 10, 64)
	if err != nil {
		return notFound()
	}
	if err := c.checkExchangeAccess(broker.Write); err != nil {
		return err
	}
	if err = apply(c.broker(), c.vhost(), c.exchangeName(), id&(1<<delayedIDBits-1)); err == nil {
		c.audit(action, "", 1, "exchange", c.exchangeName(), "id", c.vars["id"])
	}
	return c.respondChange(fromAMQPError(err))
}

// checkExchangeAccess checks the user's permission on the exchange in the path.
func (c *request) checkExchangeAccess(r broker.Access) error {
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	return fromAMQPError(s.CheckExchangeAccess(c.exchangeName(), r))
}

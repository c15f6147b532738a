package amqp

import (
	"context"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// tryFastPath handles the next frames in the read buffer if they are a complete small message, or
// consecutive acks of single deliveries. That covers nearly all that busy clients send, and costs
// half as much as handling the frames one by one. It returns false if it has handled nothing,
// because the buffer starts with other frames or the channel is not ready for a method.
func (c *conn) tryFastPath() bool {
	return c.state == running && (c.tryFastPublish() || c.tryFastAcks())
}

// acceptsMethod reports whether the channel is open, is not parked and expects a method frame.
func (ch *channel) acceptsMethod() bool {
	return ch != nil && ch.state == channelOpen && !ch.park.parked && !ch.asm.busy()
}

// tryFastPublish makes no checks of its own, because Publisher.Publish makes them all. It leaves a
// message to the frame-by-frame path if the message is malformed or has to wait for an
// authorization backend or for its routes.
func (c *conn) tryFastPublish() bool {
	var m wire.Message
	if !c.r.PeekMessage(&m) || len(m.Body) >= frontend.MinRefBytes || m.Immediate || c.srv.Alarm() != "" {
		return false
	}
	ch := c.channels.find(m.Channel)
	var view message.PropertyView
	if !ch.acceptsMethod() || len(ch.park.replies) > 0 || view.Scan(m.Props) != nil ||
		c.faults != nil && c.faults.mayAffectPublish(view.Headers) {
		return false
	}
	if ch.publisher.RoutesPending(m.Exchange, m.RoutingKey) != nil {
		return false
	}
	var err error
	if c.session.IsExternalUser() {
		var fetch func(context.Context)
		fetch, err = ch.publisher.Preauthorize(&m.Publish)
		if fetch != nil || ch.publisher.PreauthorizeCC(view.Headers) != nil {
			return false
		}
	}
	c.r.Skip(m.Size)
	c.cycle.bytes += m.Size
	if err == nil {
		ch.touch()
		err = ch.publisher.Publish(&m.Publish, m.Props, &view, m.Body, nil)
	}
	if err != nil {
		c.fail(ch, classBasic, basicPublish, err)
	}
	return true
}

func (c *conn) tryFastAcks() bool {
	id, tag, n := c.r.PeekAcks()
	if n == 0 {
		return false
	}
	ch := c.channels.find(id)
	if !ch.acceptsMethod() {
		return false
	}
	c.r.Skip(n * wire.AckSize)
	c.cycle.bytes += n * wire.AckSize
	if err := ch.settleEach(tag, n); err != nil {
		c.fail(ch, classBasic, basicAck, err)
	}
	return true
}

// settleEach acknowledges n deliveries one by one, beginning with tag.
func (ch *channel) settleEach(tag uint64, n int) error {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	for last := tag + uint64(n); tag < last; tag++ {
		if err := ch.settleLocked(tag, false, queue.Settle); err != nil {
			return err
		}
	}
	return nil
}

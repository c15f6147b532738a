package stomp

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
	"github.com/leveretmq/leveret/queue"
)

// send handles SEND.
func (c *conn) send(f *wire.Frame) error {
	if f.Header(wire.MessageID) != nil {
		return refuse("Invalid header", "'message-id' is not allowed on 'SEND'.\n")
	}
	d, err := c.destinationOf(f)
	if err == nil && d.kind == toQueue {
		err = c.ensureQueue(d.key, f)
	}
	if h := f.Header(wire.ReplyTo); err == nil && h != nil {
		err = c.resolveReplyTo(h)
	}
	if err != nil {
		return err
	}
	if id, ok := f.Get(wire.Transaction); ok {
		return c.sendInTransaction(id, &d, f)
	}
	return c.publish(&d, f)
}

// publish publishes a message outside a transaction.
func (c *conn) publish(d *destination, f *wire.Frame) error {
	if err := c.awaitCapacity(); err != nil {
		return err
	}
	if c.deferred != nil {
		if err := c.authorizePublish(c.publisher, d.exchange, d.key); err != nil {
			return err
		}
	}
	if err := c.awaitRoutes(c.publisher, d.exchange, d.key); err != nil {
		return err
	}
	if c.input.large != nil {
		c.flush() // which would end the reservation
		if err := c.reserve(func() (bool, error) { return c.publisher.Reserve(len(f.Body)) }); err != nil {
			return err
		}
	}
	if c.cycle.scratch == nil {
		c.cycle.scratch = scratchPool.Get().(*[]byte)
	}
	start := len(*c.cycle.scratch)
	b, err := appendProperties(appendRoute(*c.cycle.scratch, d), f)
	if err != nil {
		return err
	}
	*c.cycle.scratch, c.cycle.published = b, true
	id, wanted := f.Get(wire.Receipt)
	if c.publisher.SetAtMostOnce(!wanted); wanted {
		c.cycle.receipted = true
		c.queueReceipt(id, c.publisher.NextConfirmTag())
	}
	var shared *message.Body
	if c.input.large != nil {
		shared = c.input.large.Retain()
	}
	return publishEncoded(c.publisher, b[start:], f.Body, shared, d.needsQueue())
}

// awaitCapacity stops reading while another node cannot keep up with the connection's publishes.
func (c *conn) awaitCapacity() error {
	if !c.congested.Load() {
		return nil
	}
	c.flush()
	return c.base.Stall(nil, c.congested.Load)
}

// awaitRoutes stops reading while the node may lack the bindings or the queue for a message. That includes a SEND
// without a receipt, which a later receipt confirms.
func (c *conn) awaitRoutes(p *broker.Publisher, exchange, key []byte) error {
	pending := p.RoutesPending(exchange, key)
	if pending == nil {
		return nil
	}
	c.flush()
	return c.base.AwaitEvent(pending)
}

// appendRoute is message.AppendRoute for a destination.
func appendRoute(dst []byte, d *destination) []byte {
	dst = append(append(dst, byte(len(d.exchange))), d.exchange...)
	return append(append(dst, byte(len(d.key))), d.key...)
}

// routeOf returns the route at the start of head.
func routeOf(head []byte) message.Publish {
	key := 2 + int(head[0])
	end := key + int(head[key-1])
	return message.Publish{Exchange: head[1 : key-1], RoutingKey: head[key:end], Route: head[:end:end]}
}

// publishEncoded publishes a message whose route and properties follow each other in head.
func publishEncoded(p *broker.Publisher, head, body []byte, shared *message.Body, needsQueue bool) error {
	pub := routeOf(head)
	pub.Mandatory = needsQueue
	props := head[len(pub.Route):len(head):len(head)]
	var view message.PropertyView
	if err := view.Scan(props); err != nil {
		return err
	}
	return brokerError(p.Publish(&pub, props, &view, body, shared))
}

// Return implements broker.Returner. It is called only for a direct reply that was delivered, and for a
// transaction that fails; see broker.Publisher.RequireQueues.
func (c *conn) Return(message.Code, string, queue.Content) {}

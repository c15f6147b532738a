package stomp

import (
	"bytes"
	"context"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// Heartbeats, receipts and deliveries continue while a frame waits for an authorization backend. ACK and NACK also
// overtake a waiting SUBSCRIBE or UNSUBSCRIBE. They must not overtake a SEND (see conn.flush), so the reader simply
// stalls for that.

// lane is a group of frames that are handled in order.
type lane uint8

const (
	commandLane lane = iota
	ackLane
)

var allLanes = []lane{commandLane, ackLane}

func changesSubscription(f *wire.Frame) bool {
	return string(f.Command) == "SUBSCRIBE" || string(f.Command) == "UNSUBSCRIBE"
}

func lanesOf(f *wire.Frame) []lane {
	isAck := string(f.Command) == "ACK" || string(f.Command) == "NACK"
	switch {
	case string(f.Command) == "SUBSCRIBE":
		return []lane{commandLane}
	case isAck && f.Header(wire.Transaction) == nil && f.Header(wire.Receipt) == nil: // a receipt covers earlier frames
		return []lane{ackLane}
	}
	return allLanes
}

// receiveOrDefer is receive for a user whose permission checks may wait.
func (c *conn) receiveOrDefer(f *wire.Frame) error {
	if !changesSubscription(f) && (c.deferred.Empty() || !c.deferred.Holds(lanesOf(f))) {
		return c.receive(f)
	}
	lanes := lanesOf(f)
	if changesSubscription(f) && !c.deferred.Holds([]lane{ackLane}) {
		lanes = []lane{commandLane} // UNSUBSCRIBE must follow earlier acknowledgements, but need not precede later ones
	}
	c.deferred.Add(lanes, len(f.Raw), c.stepFor(bytes.Clone(f.Raw)))
	return c.deferred.Run()
}

func (c *conn) stepFor(raw []byte) frontend.Step {
	return func(decisions *broker.Preauthorization) (func(context.Context), error) {
		f, _, _ := new(wire.Parser).Next(raw, len(raw)) // it was parsed before
		if !changesSubscription(f) || len(c.backlog.frames) > 0 {
			return nil, c.receive(f)
		}
		if c.peer.version == version10 {
			f.TrimValues()
		}
		return c.base.Preauthorized(decisions, func(d broker.DryRun) { c.collectChecks(d, f) }, func() error {
			defer func() { c.plannedQueue = "" }()
			return c.handle(f)
		})
	}
}

// collectChecks makes the permission checks of SUBSCRIBE or UNSUBSCRIBE. The handler reports all errors.
func (c *conn) collectChecks(dry broker.DryRun, f *wire.Frame) {
	if string(f.Command) == "UNSUBSCRIBE" {
		tag, _ := consumerTag(f)
		if sub := c.subs.byTag[tag]; sub != nil && sub.topic != "" && isDurable(f) {
			dry.Request(&broker.QueueDelete{Queue: sub.queue})
		}
		return
	}
	d, err := c.destinationOf(f)
	name, binds := string(d.key), d.kind == toTopic || d.kind == toExchange
	if err == nil && binds {
		name, err = c.queueToBind(&d, f)
		c.plannedQueue = name
	}
	if err != nil || name == directReplyQueue {
		return
	}
	if binds || d.kind == toQueue && (c.declared.byName[name] == nil || !c.queueExists(name)) {
		request, _ := queueRequest(d.kind, name, f)
		dry.Request(&request)
		if name = dry.QueueName(name); dry.CheckQueueAccess(name, broker.Configure) != nil {
			return
		}
	}
	if dry.CheckQueueAccess(name, broker.Read) == nil && dry.CheckSubscriptions(name) == nil && binds {
		dry.Request(&broker.QueueBind{Queue: name, Exchange: string(d.exchange), RoutingKey: string(d.key)})
	}
}

// queueToBind is subscriptionQueue, but keeps the random name that the backend was asked about.
func (c *conn) queueToBind(d *destination, f *wire.Frame) (string, error) {
	if c.plannedQueue != "" {
		return c.plannedQueue, nil
	}
	return subscriptionQueue(d.key, f)
}

// awaitRequest is await for a request that needs permissions.
func (c *conn) awaitRequest(r broker.Request, start func(done func(error))) error {
	if c.deferred != nil {
		var decisions broker.Preauthorization
		err := c.base.Authorize(c.flush, func() func(context.Context) { return c.session.Preauthorize(r, &decisions) })
		if err != nil {
			return err
		}
	}
	return c.await(start)
}

// authorizePublish stalls until p has the decisions for a message.
func (c *conn) authorizePublish(p *broker.Publisher, exchange, key []byte) error {
	return c.base.Authorize(c.flush, func() func(context.Context) {
		fetch, _ := p.Preauthorize(&message.Publish{Exchange: exchange, RoutingKey: key}) // Publish reports the error
		return fetch
	})
}

package mqtt

import (
	"bytes"
	"context"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// PINGREQ and deliveries continue while a packet waits for an authorization backend. Acknowledgements overtake a
// waiting SUBSCRIBE or UNSUBSCRIBE, but not a PUBLISH; see conn.flush. All other packets keep their order.

// lane is a group of packets that are handled in order.
type lane uint8

const (
	commandLane lane = iota
	ackLane
)

var allLanes = []lane{commandLane, ackLane}

func lanesOf(t wire.Type) []lane {
	switch t {
	case wire.TypePingreq:
		return nil
	case wire.TypeSubscribe, wire.TypeUnsubscribe:
		return allLanes[:ackLane]
	case wire.TypePuback, wire.TypePubrec, wire.TypePubcomp:
		return allLanes[ackLane:]
	}
	return allLanes
}

// serveDeferring is the loop of Serve for a user whose permission checks may wait.
func (c *conn) serveDeferring() error {
	c.deferred = frontend.NewDeferred[lane](c.base, c.flush)
	for {
		p, err := c.nextPacket()
		if err == nil {
			err = c.handleOrDefer(&p)
		}
		if err != nil {
			return c.deferred.Finish(err)
		}
	}
}

func (c *conn) handleOrDefer(p *packet) error {
	if p.Type == wire.TypeSubscribe || p.Type == wire.TypeUnsubscribe {
		return c.deferFilters(p)
	}
	if !c.deferred.Holds(lanesOf(p.Type)) {
		if fetch, err := c.tryPacket(p); fetch == nil {
			return err
		}
	}
	if p.Type == wire.TypeDisconnect { // the connection may end before its turn
		_, _ = c.readDisconnect(p.body) // its handler reports the error
	}
	kept := *p
	if kept.shared == nil {
		kept.body = bytes.Clone(p.body)
	}
	c.deferred.Add(lanesOf(p.Type), len(p.body),
		func(*broker.Preauthorization) (func(context.Context), error) { return c.tryPacket(&kept) })
	return c.deferred.Run()
}

// tryPacket is the frontend.Step of a packet without filters.
func (c *conn) tryPacket(p *packet) (fetch func(context.Context), err error) {
	if p.Type != wire.TypePublish {
		return nil, c.handle(p)
	}
	if c.startPublishing(); c.mustPark(p) {
		return nil, c.park(p)
	}
	if err := c.finishParked(); err != nil { // a large packet is never parked, but must not overtake those that are
		return nil, err
	}
	if fetch = c.inbound.preauthorize(p); fetch != nil {
		return fetch, nil
	}
	return nil, c.inbound.publish(p)
}

// tryParked is publishParked as a frontend.Step. Publishes that were deferred before it have joined the parked ones.
func (in *inbound) tryParked(*broker.Preauthorization) (fetch func(context.Context), err error) {
	if in.conn.acceptor.Alarm() != "" {
		in.replaying = false
		return nil, nil
	}
	for ; len(in.parked) > 0 && err == nil; in.parked = in.parked[1:] {
		if p := &in.parked[0]; p.Type != wire.TypePublish {
			err = in.conn.replay(p)
		} else if fetch = in.preauthorize(p); fetch != nil {
			return fetch, nil
		} else {
			err = in.publish(p)
		}
	}
	in.takeParked()
	in.blocked.Store(false)
	in.replaying = false
	return nil, err
}

// preauthorize is broker.Publisher.Preauthorize for a PUBLISH. It leaves all errors to publish.
func (in *inbound) preauthorize(p *packet) (fetch func(context.Context)) {
	var pub wire.Publish
	if wire.ParsePublish(p.Header, p.body, in.conn.client.version, &pub) != nil {
		return nil
	}
	if len(pub.Topic) == 0 {
		pub.Topic = in.aliases[pub.TopicAlias]
	}
	if route, err := in.conn.appendRoute(make([]byte, 0, 256), pub.Topic); err == nil {
		exchange, key := message.SplitRoute(route)
		fetch, _ = in.publisher.Preauthorize(&message.Publish{Exchange: exchange, RoutingKey: key})
	}
	return fetch
}

// deferFilters defers a SUBSCRIBE or UNSUBSCRIBE, together with the packets that its handler takes along.
func (c *conn) deferFilters(p *packet) error {
	header, bodies, size := p.Header, [][]byte{bytes.Clone(p.body)}, len(p.body)
	p.shared.Release()
	c.takeBuffered(p.Type, func(body []byte) bool {
		bodies, size = append(bodies, bytes.Clone(body)), size+len(body)+parkedOverhead
		return true
	})
	checks := func(d broker.DryRun) {
		for _, body := range bodies {
			c.collectChecks(d, header.Type, body)
		}
	}
	handle := func() (err error) {
		for c.input.pipelined = bodies; err == nil && len(c.input.pipelined) > 0; {
			next := packet{Header: header, body: c.input.pipelined[0]}
			c.input.pipelined = c.input.pipelined[1:]
			err = c.handle(&next)
		}
		c.input.pipelined = nil
		return err
	}
	c.deferred.Add(lanesOf(p.Type), size, func(decisions *broker.Preauthorization) (func(context.Context), error) {
		return c.base.Preauthorized(decisions, checks, handle)
	})
	return c.deferred.Run()
}

// collectChecks makes the permission checks of a SUBSCRIBE or UNSUBSCRIBE. The handler reports all errors.
func (c *conn) collectChecks(d broker.DryRun, t wire.Type, body []byte) {
	var batch subscribeBatch
	var removed []string
	if t == wire.TypeSubscribe {
		_ = batch.add(c, body)
	} else {
		_, removed, _ = wire.ParseUnsubscribe(body, c.client.version)
	}
	c.session.CollectChecks(d, batch.valid, removed)
}

package streamproto

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// A frame that needs a decision of an authorization backend is deferred, and so are the later frames for its stream,
// its publisher and its subscription. Clients match responses by their correlation IDs, so all other frames continue.

// errDeferredReady interrupts a read, because a deferred frame can be handled.
var errDeferredReady = errors.New("a deferred frame is ready")

// lane is something whose frames take effect in order.
type lane struct {
	kind   laneKind
	id     uint8
	stream string
}

type laneKind uint8

const (
	streamLane laneKind = iota
	publisherLane
	subscriptionLane
	topologyLane // creations, deletions and lookups
	secretLane
)

// handleOrDefer is handleFrame for a user whose permission checks may wait.
func (c *conn) handleOrDefer(f frame) error {
	r, err := describeFrame(f)
	if err != nil || r.Key == wire.Close {
		if err := c.deferred.Drain(); err != nil {
			return err
		}
		return c.handleFrame(f)
	}
	c.noteArrival(&r)
	if c.deferred.Empty() || !c.deferred.Holds(c.lanesOf(&r)) {
		if fetch, err := c.tryFrame(f, &r, nil); fetch == nil {
			return err
		}
	}
	kept := frame{f.key, f.version, bytes.Clone(f.fields)}
	c.deferred.Add(c.lanesOf(&r), len(f.fields), func(d *broker.Preauthorization) (func(context.Context), error) {
		r, _ := describeFrame(kept) // it was parsed before
		return c.tryFrame(kept, &r, d)
	})
	return nil
}

// describeFrame is wire.ParseRequest, but also returns the key and the publisher of a Publish frame.
func describeFrame(f frame) (wire.Request, error) {
	if f.key == wire.Publish && len(f.fields) > 0 {
		return wire.Request{Key: f.key, ID: f.fields[0]}, nil
	}
	return wire.ParseRequest(f.key, f.version, f.fields)
}

// noteArrival records what must be known about r even while it is deferred.
func (c *conn) noteArrival(r *wire.Request) {
	if c.declared == nil {
		c.declared = map[lane]string{}
	}
	switch {
	case len(r.Stream) > maxNameBytes:
	case r.Key == wire.DeclarePublisher:
		c.declared[lane{kind: publisherLane, id: r.ID}] = r.Stream
	case r.Key == wire.Subscribe:
		c.declared[lane{kind: subscriptionLane, id: r.ID}] = r.Stream
	case r.Key == wire.ConsumerUpdate|wire.Response:
		if u, ok := c.updates[r.Correlation]; ok {
			u.deadline = time.Time{} // the client has responded in time
			c.updates[r.Correlation] = u
		}
	}
}

// lanesOf returns the lanes of r. An ID belongs to two streams while a frame that reuses it is deferred.
func (c *conn) lanesOf(r *wire.Request) (lanes []lane) {
	switch r.Key {
	case wire.DeclarePublisher, wire.Publish, wire.DeletePublisher:
		own := lane{kind: publisherLane, id: r.ID}
		if p := c.publishers[r.ID]; p != nil {
			lanes = append(lanes, lane{stream: p.handle.name})
		}
		return append(lanes, own, lane{stream: c.declared[own]})
	case wire.Subscribe, wire.Unsubscribe:
		own := lane{kind: subscriptionLane, id: r.ID}
		if s := c.subscriptions[r.ID]; s != nil {
			lanes = append(lanes, lane{stream: s.handle.name})
		}
		return append(lanes, own, lane{stream: c.declared[own]})
	case wire.Credit:
		return []lane{{kind: subscriptionLane, id: r.ID}}
	case wire.ConsumerUpdate | wire.Response: // the next consumer must find the offset that this one has stored
		if u, ok := c.updates[r.Correlation]; ok {
			return []lane{{stream: u.subscription.handle.name}}
		}
	case wire.StoreOffset, wire.QueryOffset, wire.QueryPublisherSequence, wire.StreamStats, wire.ResolveOffsetSpec:
		return []lane{{stream: r.Stream}}
	case wire.Create, wire.Delete:
		return []lane{{kind: topologyLane}, {stream: r.Stream}}
	case wire.CreateSuperStream, wire.DeleteSuperStream:
		for _, name := range c.partitionsOf(r) {
			lanes = append(lanes, lane{stream: name})
		}
		return append(lanes, lane{kind: topologyLane})
	case wire.Metadata, wire.Route, wire.Partitions:
		return []lane{{kind: topologyLane}}
	}
	return nil
}

// partitionsOf returns the streams that r creates or deletes with their super stream.
func (c *conn) partitionsOf(r *wire.Request) []string {
	if r.Key == wire.DeleteSuperStream {
		return c.session.KnownPartitions(r.Stream)
	}
	return r.Streams
}

// tryFrame is the frontend.Step of f, which r describes. decisions is nil unless f was deferred.
func (c *conn) tryFrame(f frame, r *wire.Request, decisions *broker.Preauthorization) (func(context.Context), error) {
	switch r.Key {
	case wire.Credit, wire.Heartbeat:
		return nil, c.handleFrame(f)
	case wire.Publish:
		if err := c.awaitAlarm(); err != nil { // first, because the permission may expire meanwhile
			return nil, err
		}
		if p := c.publishers[r.ID]; p != nil && p.handle.stream.IsGranted(broker.Write) {
			return nil, c.publish(f, true)
		}
	}
	if decisions == nil {
		decisions = new(broker.Preauthorization)
	}
	return c.base.Preauthorized(decisions, func(d broker.DryRun) { c.collectChecks(d, r) }, func() error {
		if p := c.publishers[r.ID]; p != nil && r.Key == wire.Publish {
			// publish would stall for the check, and a failed socket ends a stall.
			return c.publish(f, p.handle.stream.CheckAccess(broker.Write) == nil)
		}
		return c.handleFrame(f)
	})
}

// collectChecks makes the permission checks of r. Its handler reports their errors.
func (c *conn) collectChecks(d broker.DryRun, r *wire.Request) {
	check := func(name string, access broker.Access) {
		if h := c.handles[name]; h != nil {
			d.StreamAccess(h.stream, access)
		} else if len(name) <= maxNameBytes {
			_ = d.CheckQueueAccess(name, access)
		}
	}
	switch r.Key {
	case wire.Publish:
		if p := c.publishers[r.ID]; p != nil {
			check(p.handle.name, broker.Write)
		}
	case wire.DeclarePublisher:
		check(r.Stream, broker.Write)
	case wire.Subscribe, wire.StoreOffset, wire.QueryOffset, wire.QueryPublisherSequence, wire.StreamStats,
		wire.ResolveOffsetSpec:
		check(r.Stream, broker.Read)
	case wire.Create, wire.Delete:
		if name, err := newName(r.Stream); err == nil {
			check(name, broker.Configure)
		}
	case wire.CreateSuperStream, wire.DeleteSuperStream:
		d.SuperStream(r.Stream, c.partitionsOf(r))
	case wire.Metadata:
		for _, name := range r.Streams {
			_ = d.CheckLookupAccess("queue", name, broker.Read, broker.Write)
		}
	case wire.Partitions:
		_ = d.CheckLookupAccess("exchange", r.Stream, broker.Read, broker.Write)
	case wire.Route:
		_ = d.CheckLookupAccess("exchange", r.Stream, broker.Write)
	}
}

// recheckAccess ends the publishers and subscriptions that the user's new secret does not permit.
func (c *conn) recheckAccess() error {
	for _, h := range c.handles {
		if c.asksBackend {
			c.deferred.Add([]lane{{stream: h.name}}, 0, h.tryCheckAccess)
		} else if err := h.checkAccess(); err != nil {
			return err
		}
	}
	return nil
}

// tryCheckAccess is checkAccess as a frontend.Step.
func (h *streamHandle) tryCheckAccess(decisions *broker.Preauthorization) (func(context.Context), error) {
	return h.c.base.Preauthorized(decisions, func(d broker.DryRun) {
		for _, access := range h.neededAccess() {
			d.StreamAccess(h.stream, access)
		}
	}, h.checkAccess)
}

// Grants implements frontend.GrantHolder. Each delivery is checked too, but an idle subscription must not remain the
// active one of its group.
func (c *conn) Grants() (all []broker.Grant) {
	for _, s := range c.subscriptions {
		h := s.handle
		all = append(all, broker.Grant{
			Check:  func(session *broker.Session) error { return session.CheckQueueAccess(h.name, broker.Read) },
			Revoke: func(denial error) { c.post(func() { h.evict(denial) }) },
		})
	}
	return all
}

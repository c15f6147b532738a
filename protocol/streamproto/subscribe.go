package streamproto

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// maxPropertyBytes limits the properties of a subscription, which include its filter values.
const maxPropertyBytes = 64 << 10

// subscription is a consumer. The reader owns the fields that are neither constant nor atomic.
type subscription struct {
	id         uint8
	handle     *streamHandle
	spec       wire.OffsetSpec
	properties wire.Properties
	filter     *filter // nil if the subscription receives everything

	// These are set for a single active consumer.
	group   string
	session *leaderSession // such a consumer never outlives its session
	member  uint64
	update  uint32 // the correlation ID of the latest ConsumerUpdate

	delivery *delivery // nil while the subscription receives nothing

	active     atomic.Bool
	credit     atomic.Int64 // chunks
	consumed   atomic.Uint64
	next       atomic.Uint64                // the offset of the next message to read
	started    atomic.Bool                  // next has moved since the delivery began
	knownEnd   atomic.Uint64                // the end of the stream, if this node has no replica
	knownJumps atomic.Pointer[stream.Jumps] // below knownEnd
}

// consumerUpdate is a ConsumerUpdate request that awaits its response.
type consumerUpdate struct {
	subscription *subscription
	active       bool
	deadline     time.Time
}

func (c *conn) subscribe(r *wire.Request) error {
	h, code, err := c.attach(r.Stream, broker.Read)
	if h != nil {
		code = c.checkSubscribe(r)
	}
	if code == wire.OK {
		s := &subscription{id: r.ID, handle: h, spec: r.Offset, properties: r.Properties,
			filter: newFilter(r.Properties)}
		s.credit.Store(int64(r.Credit))
		if isSingleActive(r) {
			code, err = s.join(r)
		} else {
			code, err = s.start(r)
		}
	}
	if err == nil && code != wire.OK {
		c.respond(r, code, nil)
	}
	return err
}

func isSingleActive(r *wire.Request) bool {
	return r.Properties.Get("single-active-consumer") == "true"
}

// checkSubscribe returns the code that refuses a subscription, or OK.
func (c *conn) checkSubscribe(r *wire.Request) wire.Code {
	size := 0
	for _, p := range r.Properties {
		size += 4 + len(p.Key) + len(p.Value)
	}
	var reason string
	switch name, limitErr := r.Properties.Get("name"), c.session.CheckConsumerLimit(len(c.subscriptions)); {
	case c.subscriptions[r.ID] != nil:
		return wire.SubscriptionIDAlreadyExists
	case !isValidSpec(r.Offset):
		reason = "the offset type is unknown"
	case len(name) > stream.MaxNameBytes:
		reason = "the property name has more than 255 bytes"
	case name == "" && isSingleActive(r):
		reason = "a single active consumer needs the property name"
	case size > maxPropertyBytes:
		reason = "the properties have more than 64 KiB"
	case limitErr != nil:
		reason = "the connection has reached consumer_max_per_channel"
	default:
		return wire.OK
	}
	c.log.Warn("subscription refused", "stream", r.Stream, "subscription_id", r.ID, "reason", reason)
	return wire.PreconditionFailed
}

// start begins a plain subscription. If it returns OK, it has responded to r.
func (s *subscription) start(r *wire.Request) (wire.Code, error) {
	offset, code, err := s.handle.startOffset(s.spec)
	if code == wire.OK {
		s.active.Store(true)
		s.next.Store(offset)
		s.accept(r)
		s.startDelivery(s.spec, offset)
	}
	return code, err
}

// join adds a single active consumer to its group. If it returns OK, it has responded to r.
func (s *subscription) join(r *wire.Request) (wire.Code, error) {
	c, partition := s.handle.c, -1
	if super := s.properties.Get("super-stream"); super != "" {
		err := c.await(func(context.Context) {
			streams, _ := c.session.Partitions(super) // like RabbitMQ, ignore an unknown super stream
			partition = slices.Index(streams, r.Stream)
		})
		if err != nil {
			return 0, err
		}
	}
	session, code, err := s.handle.leader()
	if session == nil {
		return code, err
	}
	c.lastID++
	s.group, s.session, s.member = s.properties.Get("name"), session, c.lastID
	s.accept(r)
	session.leader.Join(s.member, s.group, partition)
	return wire.OK, nil
}

// accept adds the subscription to its connection and responds to r.
func (s *subscription) accept(r *wire.Request) {
	c := s.handle.c
	c.mu.Lock()
	c.subscriptions[s.id] = s
	c.mu.Unlock()
	s.handle.users++
	s.handle.stream.CountConsumers(1)
	c.respond(r, wire.OK, nil)
}

func (c *conn) unsubscribe(r *wire.Request) error {
	code := wire.SubscriptionIDDoesNotExist
	if s := c.subscriptions[r.ID]; s != nil {
		s.remove()
		code = wire.OK
	}
	c.respond(r, code, nil)
	return nil
}

// remove ends the subscription.
func (s *subscription) remove() {
	c := s.handle.c
	s.stopDelivery()
	if s.session != nil && s.session == s.handle.session {
		s.session.leader.Leave(s.member)
	}
	for id, u := range c.updates {
		if u.subscription == s { // clients do not respond for a consumer that they have closed
			delete(c.updates, id)
		}
	}
	c.mu.Lock()
	delete(c.subscriptions, s.id)
	c.mu.Unlock()
	s.handle.removeUser()
	s.handle.stream.CountConsumers(-1)
}

// credit handles a Credit frame, which has a response only if it fails. An inactive consumer keeps
// the credit for its next activation.
func (c *conn) credit(id uint8, chunks uint16) {
	s := c.subscriptions[id]
	if s == nil {
		const code = wire.SubscriptionIDDoesNotExist
		c.srv.countError(code)
		c.send(wire.Credit|wire.Response, func(f wire.Frame) wire.Frame { return f.Code(code).Uint8(id) })
		return
	}
	if s.credit.Add(int64(chunks)) == int64(chunks) && s.delivery != nil {
		s.delivery.Resume()
	}
}

// setActive tells the client that one of its single active consumers must start or stop.
func (c *conn) setActive(member uint64, active bool) {
	for _, s := range c.subscriptions {
		if s.member != member {
			continue
		}
		s.stopDelivery()
		s.active.Store(active)
		s.update = c.nextRequestID()
		c.updates[s.update] = consumerUpdate{s, active, time.Now().Add(c.srv.opt.RequestTimeout)}
		c.in.Wake() // for checkConsumerUpdates
		c.send(wire.ConsumerUpdate, func(f wire.Frame) wire.Frame {
			if f = f.Uint32(s.update).Uint8(s.id); active {
				return f.Uint8(1)
			}
			return f.Uint8(0)
		})
	}
}

// consumerUpdated handles the response to ConsumerUpdate. Like RabbitMQ, it ignores the response code.
func (c *conn) consumerUpdated(r *wire.Request) error {
	u, ok := c.updates[r.Correlation]
	if !ok {
		return nil // the subscription has ended
	}
	delete(c.updates, r.Correlation)
	s := u.subscription
	if !u.active {
		s.session.leader.Deactivated(s.member)
		return nil
	}
	if s.update != r.Correlation { // the consumer has been deactivated since
		return nil
	}
	spec := r.Offset
	if !isValidSpec(spec) {
		spec = s.spec
	}
	offset, code, err := s.handle.startOffset(spec)
	switch {
	case err != nil || c.subscriptions[s.id] != s: // a failover may have ended the subscription
	case code != wire.OK:
		s.handle.evict(stream.ErrUnavailable)
	default:
		s.startDelivery(spec, offset)
	}
	return err
}

// checkConsumerUpdates returns an error if a client holds up a consumer group by not responding. next
// is when to check again.
func (c *conn) checkConsumerUpdates(now time.Time) (next time.Time, err error) {
	for _, u := range c.updates {
		next = frontend.Earlier(next, u.deadline)
	}
	if frontend.IsDue(next, now) {
		return next, errNoResponse
	}
	return next, nil
}

// filter selects the batches that contain a message which the consumer wants.
type filter struct {
	hashes []uint64 // sorted; includes stream.NoFilter if messages without a filter value match
}

// newFilter returns the filter in a subscription's properties, or nil if there is none.
func newFilter(properties wire.Properties) *filter {
	var hashes []uint64
	for _, p := range properties {
		if strings.HasPrefix(p.Key, "filter.") {
			hashes = append(hashes, stream.FilterHash(p.Value))
		}
	}
	if hashes == nil {
		return nil
	}
	if properties.Get("match-unfiltered") == "true" {
		hashes = append(hashes, stream.NoFilter)
	}
	slices.Sort(hashes)
	return &filter{hashes}
}

func (f *filter) accepts(hash uint64) bool {
	_, found := slices.BinarySearch(f.hashes, hash)
	return found
}

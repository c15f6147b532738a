package queue

import (
	"errors"
	"slices"
	"time"
)

// A proxy is a Queue that stands in for a queue on another node. Local clients use it like any
// other queue, and it forwards their publishes, settlements, consumers, gets and requests to its
// Remote. Internally a proxy is marked closed, like a deleted queue, so the message path ignores it
// and local queues pay nothing for the feature.

// Remote forwards operations to a queue on another node. Its methods must be safe for concurrent
// use, copy their arguments, and wait for no disk and no other node. They may wait for the mutex of a
// queue that this node leads. Callbacks run on other goroutines with no lock held.
// Operations from one goroutine arrive in order.
type Remote interface {
	// Peer identifies the node that hosts the queue. A batch's operations for one peer are sent
	// together.
	Peer() any
	// SendBatch sends the part of a batch that is addressed to one peer. It calls f.Ack once the
	// peer has stored it, or f.Fail if the outcome is unknown. If f is nil, no response is needed.
	SendBatch(p PeerBatch, f *PendingWrite)
	// Attach adds a consumer. A consumer without a Sink is a getter, which is never refused. Attach
	// must call c.SetRemoteID before anything else.
	Attach(c *Consumer, reply func(error))
	// NotifyConsumers forwards an event for consumers of one channel. Consumers that are released
	// together requeue their messages together; see ReleaseAll.
	NotifyConsumers(what ConsumerEvent, consumers ...*Consumer)
	// Grant implements Consumer.Grant. It runs reply through ReplyRemote, possibly before it returns.
	Grant(c *Consumer, limit uint64, drain bool, reply GrantReply)
	// Get implements Queue.GetAsync.
	Get(c *Consumer, noAck bool, done func(d Delivery, remaining int, ok bool), lost func(error))
	// Congested reports whether too much data is in flight to the peer. The publisher must then
	// wait for OnCapacity.
	Congested() bool
	// OnCapacity calls f once the Remote is not congested, which may be immediately. The Remote may
	// hold its lock during the call, so f must not block or use a queue.
	OnCapacity(f func())
	// Call sends a Request. reply receives the number of messages that are ready or were removed,
	// and the number of consumers.
	Call(r Request, ifUnused, ifEmpty bool, reply func(messages, consumers int, err error))
}

// ConsumerEvent is a state change of a proxy's consumer.
type ConsumerEvent uint8

// Consumer events.
const (
	ConsumerOpen          ConsumerEvent = iota + 1 // started, or its sink or channel has capacity again
	ConsumerSharePrefetch                          // its channel now has a prefetch; call Admit before each message
	ConsumerDetach                                 // cancelled; it keeps its unacknowledged messages
	ConsumerRelease                                // released; its unacknowledged messages are requeued
	ConsumerSpare                                  // see Consumer.SpareQueue; needs cluster version 8
)

// Request is an operation on a remote queue as a whole.
type Request uint8

// Requests.
const (
	RequestTouch  Request = iota + 1 // the queue was redeclared
	RequestPurge                     // report the two counts of Seen.Purge as messages and consumers
	RequestDelete                    // delete the queue if the conditions are met
	RequestCount                     // report Stats.Stored; needs cluster version 8
)

// ErrNodeDown is the cause of the errors that a client receives when the node that hosts a queue is
// unreachable.
var ErrNodeDown = errors.New("the node that hosts the queue is unreachable")

// NewProxy returns a proxy for the queue behind remote. o needs only the fields that clients can
// observe, and Clock.
func NewProxy(o Options, remote Remote) *Queue {
	o.Log, o.Stream = nil, nil
	if o.Memory == nil {
		o.Memory = new(MemoryPool)
	}
	q := &Queue{opt: o, traits: traits{closed: true}, timing: timing{o.Clock.Now(), noDeadline, 0}}
	q.proxy.Store(&proxyState{Remote: remote})
	q.settings = o.Arguments.Settings
	q.initStream()
	q.state = newState(config{TTL: -1}, &o.Memory.blockPools, q.admit)
	q.arena.init(o.Memory)
	return q
}

// proxyState holds the fields that only a proxy needs.
type proxyState struct {
	Remote
	formerPeer any // the peer before Redirect, which in-flight batches still refer to; nil if none
}

// Remote returns the Remote of a proxy, or nil if this node hosts the queue.
func (q *Queue) Remote() Remote {
	if p := q.proxy.Load(); p != nil {
		return p.Remote
	}
	return nil
}

// AttachAsync is like Attach but also works on a proxy. It passes the result to reply. For a local
// queue, it calls reply before returning.
func (q *Queue) AttachAsync(o ConsumerOptions, reply func(*Consumer, error)) {
	remote := q.enter()
	if remote == nil {
		c, err := q.Attach(o)
		q.leave() // leave first, because reply may block
		reply(c, err)
		return
	}
	defer q.leave()
	c, err := q.newConsumer(o)
	if err != nil {
		reply(nil, err)
		return
	}
	remote.Attach(c, func(err error) {
		if err != nil {
			c = nil
		}
		reply(c, err)
	})
}

// GetAsync is Get with error reporting for proxies. If the node that hosts the queue is down, or
// goes down before it responds, failed is called instead of done and the getter can no longer be
// used.
func (q *Queue) GetAsync(c *Consumer, noAck bool, done func(d Delivery, remaining int, ok bool), failed func(error)) {
	defer q.leave()
	remote := q.enter()
	if remote == nil {
		q.Get(c, noAck, done)
		return
	}
	remote.Get(c, noAck, done, failed)
}

// notifyRemote applies an event to consumers of a proxy and forwards it. It skips consumers that
// are already released and, except for ConsumerRelease, those that are cancelled. The caller must
// have called enter.
func (q *Queue) notifyRemote(kind ConsumerEvent, consumers ...*Consumer) {
	var live []*Consumer
	q.mu.Lock()
	for _, c := range consumers {
		switch {
		case c.released, c.cancelled && kind != ConsumerRelease:
			continue
		case kind == ConsumerOpen:
			c.started, c.full = true, false
		case kind == ConsumerDetach:
			c.cancelled = true
		case kind == ConsumerRelease:
			c.cancelled, c.released = true, true
		}
		live = append(live, c)
	}
	q.mu.Unlock()
	if len(live) > 0 {
		q.Remote().NotifyConsumers(kind, live...)
	}
}

// releaseRemote releases those consumers that belong to proxies and returns the rest. consumers
// must be sorted by queue.
func releaseRemote(consumers []*Consumer) (local []*Consumer) {
	if !slices.ContainsFunc(consumers, func(c *Consumer) bool { return c.q.Remote() != nil }) {
		return consumers
	}
	for len(consumers) > 0 {
		var group []*Consumer
		group, consumers = splitFirstQueue(consumers)
		if q := group[0].q; q.Remote() != nil {
			q.notifyRemote(ConsumerRelease, group...)
		} else {
			local = append(local, group...)
		}
	}
	return local
}

// SetRemoteID sets the ID by which the Remote identifies this consumer of a proxy.
func (c *Consumer) SetRemoteID(id uint32) { c.slot = id }

// RemoteID returns the ID set by SetRemoteID.
func (c *Consumer) RemoteID() uint32 { return c.slot }

// DeliverRemote passes deliveries from the Remote to the consumer's Sink and returns how many it
// accepted. The Remote must offer the rest again after the next ConsumerOpen. If the consumer
// shares its channel's prefetch, the Remote must have obtained a credit from Admit for each
// delivery. If ended is true, the consumer is cancelled and the deliveries must be requeued.
func (c *Consumer) DeliverRemote(ds []Delivery) (taken int, ended bool) {
	c.q.mu.Lock()
	if ended = c.cancelled; !ended && !c.full && len(ds) > 0 {
		taken = c.opt.Sink.Deliver(ds)
		c.full = taken < len(ds)
	}
	c.q.mu.Unlock()
	if f, ok := c.opt.Sink.(Flusher); ok && !ended {
		f.Flush(true)
	}
	return taken, ended
}

// ReplyRemote runs the reply to a Grant of a proxy's consumer, unless the consumer is cancelled.
func (c *Consumer) ReplyRemote(reply GrantReply, last uint64, available int) {
	c.callSink(func() { reply(last, available) })
}

// NotifyActive tells a proxy's consumer whether it is the single active consumer; see ActiveWatcher.
func (c *Consumer) NotifyActive(active bool) {
	if c.credit != nil {
		c.callSink(func() { c.setActive(active) })
	}
}

// callSink runs f like a method of the consumer's Sink, and flushes the sink. It does nothing if the consumer is
// cancelled.
func (c *Consumer) callSink(f func()) {
	c.q.mu.Lock()
	ended := c.cancelled
	if !ended {
		f()
	}
	c.q.mu.Unlock()
	if flusher, ok := c.opt.Sink.(Flusher); ok && !ended {
		flusher.Flush(true)
	}
}

// Admit takes one credit from the channel-wide prefetch for a future delivery. If it returns false,
// the Remote should ask again after the next ConsumerOpen.
func (c *Consumer) Admit() bool {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	return !c.cancelled && c.opt.Sink.Admit()
}

// CreditReturner is implemented by a Sink that can take back a prefetch credit that was not used
// for a delivery.
type CreditReturner interface{ ReturnCredit() }

// ReturnCredit returns a credit obtained from Admit.
func (c *Consumer) ReturnCredit() {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	if s, ok := c.opt.Sink.(CreditReturner); ok && !c.cancelled { // cancelling already returned all credits
		s.ReturnCredit()
	}
}

// CompleteGet calls f, which should deliver the response to a Get, unless the getter has been
// released. f runs with the queue's mutex held.
func (c *Consumer) CompleteGet(f func()) {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	if !c.released {
		f()
	}
}

// FailoverWatcher is implemented by a Sink that wants to know when another node becomes the leader
// of its queue. FailedOver is called with the queue's mutex held.
type FailoverWatcher interface{ FailedOver() }

// NotifyFailover tells a proxy's consumer that another node has become the leader, if the consumer
// asked for that with x-cancel-on-ha-failover.
func (c *Consumer) NotifyFailover() {
	if v, _ := c.opt.Arguments.Get("x-cancel-on-ha-failover"); v != true {
		return
	}
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	if s, ok := c.opt.Sink.(FailoverWatcher); ok && !c.cancelled {
		s.FailedOver()
	}
}

// NotifyCancelled tells a proxy's consumer that the server has cancelled it.
func (c *Consumer) NotifyCancelled() {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	if !c.cancelled && c.opt.Sink != nil {
		c.opt.Sink.Cancelled()
	}
	c.cancelled, c.released = true, true
}

// NotifyTimeout tells a proxy's consumer that one of its deliveries has exceeded the consumer
// timeout.
func (c *Consumer) NotifyTimeout(timeout time.Duration) {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	if c.onTimeout != nil && !c.released {
		c.onTimeout(timeout)
	}
}

// Finished reports whether the consumer has been released and so has no unacknowledged deliveries.
func (c *Consumer) Finished() bool {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	return c.released
}

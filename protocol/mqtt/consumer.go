package mqtt

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

// consumerTag is RabbitMQ's tag for all MQTT consumers.
const consumerTag = "mqtt"

// consumer consumes one queue of the session, and implements queue.Sink.
type consumer struct {
	conn   *conn
	queue  session.Queue
	qc     *queue.Consumer
	totals *frontend.MQTTDeliveries // of the node

	// Owned by the reader.
	cancelled bool // the client has unsubscribed, but may still acknowledge deliveries
	backlog   int  // messages in a lossy queue at the last check; see watchBacklog

	// Guarded by the lock.
	subs     []session.Subscription // those that this queue serves; if indexed, the result of lookUpLocked
	indexed  bool                   // see session.Selection, also for uniform and qos
	uniform  bool
	qos      byte
	waiting  bool // has refused a delivery, and the reader must resume it
	inFlight int
	skip     int          // how many of the next messages are dropped
	settled  []settlement // for the reader to commit
	newAcks  uint32       // acknowledgements that are not in totals yet
}

// settlement is a run of deliveries that are acknowledged, or dead-lettered if discard is set.
type settlement struct {
	from, to uint64
	kind     queue.Kind // Settle, Discard or Park
}

// attach starts the consumer.
func (k *consumer) attach() (err error) {
	c := k.conn
	o := queue.ConsumerOptions{Tag: consumerTag, NoAck: k.queue.NoAck, Sink: k, Native: true, SelfCounted: true}
	if !o.NoAck {
		o.Prefetch = uint16(c.client.window)
	}
	if k.qc, err = c.broker.Consume(k.queue.Name, o); err != nil {
		if codeOf(err, 0) == wire.NotAuthorized {
			return err
		}
		return wire.Errorf(wire.ServerUnavailable, "%v", err)
	}
	k.totals = c.srv.opt.Counters.For(c.protocol(), k.qc.Queue(), k.queue.Lossy)
	k.qc.OnTimeout(func(timeout time.Duration) {
		c.base.Fail(wire.Errorf(wire.UnspecifiedError, "a message from queue '%s' was not acknowledged within the "+
			"consumer timeout of %v", k.queue.Name, timeout))
	})
	c.out.LockState()
	c.outbound.consumers = append(c.outbound.consumers, k)
	c.out.UnlockBuffered()
	k.qc.Start()
	return nil
}

// selectSubscriptions takes the consumer's subscriptions from the session.
func (k *consumer) selectSubscriptions() {
	c := k.conn
	sel := c.session.Select(k.queue)
	c.out.LockState()
	k.subs, k.indexed, k.uniform, k.qos = sel.Subs, sel.Indexed, sel.Uniform && !c.srv.mapping.Strict, sel.QoS
	c.out.UnlockBuffered()
}

// lookUpLocked sets k.subs to the subscriptions of its queue that match a routing key or a topic.
func (k *consumer) lookUpLocked(key, name []byte) {
	k.subs = slices.DeleteFunc(k.conn.session.AppendMatching(k.subs[:0], key, name),
		func(s session.Subscription) bool { return s.Queue != k.queue.Name })
}

// cancel stops the deliveries. flushAcks releases the consumer once the client has acknowledged the earlier ones.
func (k *consumer) cancel() {
	k.conn.broker.Cancel(k.qc)
	k.conn.out.LockState()
	k.cancelled, k.conn.outbound.dirty = true, true
	k.conn.out.UnlockBuffered()
}

// releaseConsumers requeues the unacknowledged deliveries of a closing connection. Deliveries must be held.
func (c *conn) releaseConsumers() {
	c.abandonSharedQoS2()
	c.flushAcks()
	for _, k := range c.outbound.consumers {
		c.broker.Release(k.qc)
	}
}

// abandonSharedQoS2 parks the deliveries of shared subscriptions that await PUBREC. The client may have
// processed them, so no other member of the group may receive them (5.0: MQTT-4.8.2-5).
func (c *conn) abandonSharedQoS2() {
	c.out.LockState()
	defer c.out.UnlockBuffered()
	flights := &c.outbound.flights
	for _, f := range flights.all[flights.head:] {
		if f.awaits == wire.TypePubrec && f.consumer != nil && f.consumer.queue.Shared {
			f.consumer.settleLocked(f.delivery, queue.Park)
		}
	}
}

// Cancelled implements queue.Sink. MQTT cannot end a single subscription, so the client must reconnect to learn that
// its session is gone.
func (k *consumer) Cancelled() {
	if k.queue.Shared {
		k.conn.lostGroup.Store(true)
	}
	k.conn.base.Fail(wire.Errorf(wire.UnspecifiedError, "queue '%s' was deleted or is unavailable", k.queue.Name))
}

// Admit implements queue.Sink. It is not called, because the consumer does not share its prefetch with the queue.
func (k *consumer) Admit() bool { return true }

// Flush implements queue.Flusher.
func (k *consumer) Flush(now bool) {
	if k.qc.Queue().Remote() != nil {
		k.conn.out.FlushRemoteDeliveries()
	} else {
		k.conn.out.FlushDeliveries(now)
	}
}

// Deliver implements queue.Sink.
func (k *consumer) Deliver(ds []queue.Delivery) int {
	c, w := k.conn, k.conn.out
	scratch := scratchPool.Get().(*[]byte)
	s := w.Lock()
	before, limit, n, wake := s.Size(), w.DeliveryLimit(), 0, false
	if k.skip > 0 {
		n = min(k.skip, len(ds))
		k.skip -= n
		c.srv.opt.Counters.Dropped.Add(uint64(n))
	}
	first := n
	var counts broker.DeliverCounts
	for ; n < len(ds) && s.Size() < limit && !w.DiscardingLocked(); n++ {
		if c.outbound.held && !k.mayOvertakeLocked(&ds[n]) {
			break
		}
		result := k.deliverLocked(&ds[n], scratch, &counts)
		if result == windowFull {
			k.reserveAheadLocked(ds[n+1:], scratch)
			break
		}
		if result != inFlight && !k.queue.NoAck {
			wake = wake || len(k.settled) == 0
			kind := queue.Settle
			if result == undeliverable {
				kind = queue.Park
			}
			k.settleLocked(ds[n].ID, kind)
		}
	}
	k.totals.Add(&counts)
	w.CountDeliveriesLocked(s.Size() - before)
	if n < len(ds) {
		if s.Size() >= limit {
			w.ResumeLaterLocked(k.qc)
		} else {
			k.waiting = true
		}
		if (s.Size() >= limit || k.queue.Lossy) && !c.outbound.watched {
			c.outbound.watched, wake = true, true
		}
	}
	if k.queue.NoAck || k.qc.Queue().Remote() != nil {
		w.UnlockBuffered() // Flush follows
	} else {
		w.Unlock()
	}
	putScratch(scratch)
	if wake {
		c.in.Wake()
	}
	if c.broker.Tracing() {
		c.broker.TraceDeliveries(0, k.qc.Queue(), ds[first:n])
	}
	return n
}

// settleLocked leaves the outcome of a delivery for the reader's next flush.
func (k *consumer) settleLocked(id uint64, kind queue.Kind) {
	k.conn.outbound.dirty = true
	if n := len(k.settled); n > 0 && k.settled[n-1].to+1 == id && k.settled[n-1].kind == kind {
		k.settled[n-1].to = id
	} else {
		k.settled = append(k.settled, settlement{id, id, kind})
	}
}

// backlogInterval is how long a client may be behind before it loses messages with QoS 0.
const backlogInterval = 500 * time.Millisecond

// watchBacklog drops the oldest messages of a lossy queue that has exceeded Options.MailboxLimit at two consecutive
// checks. A burst that the client can read in time is thus delivered in full. It returns when to check again.
func (c *conn) watchBacklog(now time.Time) (next time.Time) {
	o, limit := &c.outbound, c.srv.opt.MailboxLimit
	if now.Before(o.nextCheck) {
		return o.nextCheck
	}
	c.out.LockState()
	watched := o.watched
	o.watched = false // the next refusal sets it again
	c.out.UnlockBuffered()
	behind := false
	for _, k := range o.consumers {
		if !k.queue.Lossy || limit < 0 || !watched && o.nextCheck.IsZero() {
			continue
		}
		ready, unsent, _ := k.qc.Queue().Counts()
		excess := min(k.backlog, ready+unsent) - limit
		k.backlog, behind = ready+unsent, behind || ready+unsent > 0
		if excess = max(excess, 0); c.retainedExcusesBacklog(now) {
			k.backlog, excess = 0, 0
		}
		c.out.LockState()
		k.skip = excess // also clears what the last check has left, if the client has caught up by itself
		c.out.UnlockBuffered()
		if k.backlog -= excess; excess > 0 {
			k.qc.Resume()
		}
	}
	if o.nextCheck = (time.Time{}); watched || behind {
		o.nextCheck = now.Add(backlogInterval)
	}
	return o.nextCheck
}

// Grants implements frontend.GrantHolder. MQTT cannot end a single subscription, so a denial closes the connection.
// session.Open then refuses to resume the session for as long as the permission is missing.
func (c *conn) Grants() (all []broker.Grant) {
	revoke := func(denial error) {
		c.revoked.Store(true)
		c.base.Fail(denial)
	}
	check := c.session.AccessCheck()
	for _, k := range c.outbound.consumers {
		all = append(all, broker.Grant{Consumer: k.qc, Check: check, Revoke: revoke})
		check = func(*broker.Session) error { return nil } // once is enough
	}
	return all
}

package amqp10proto

import (
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// consumerLink is a link on which the server sends. It implements queue.Sink, and never accepts more deliveries than
// its credit and the session's window allow, whatever limit the queue knows.
type consumerLink struct {
	link

	// The following fields do not change once the link is attached.
	consumer   *queue.Consumer // nil for a management link and for direct reply-to
	queueName  string
	unregister func() // ends direct reply-to
	filters    []frontend.AMQP10Filter

	defaultOutcome wire.State // for deliveries that the client settles without an outcome, or leaves with its detach

	touched bool // listed in readCycle.consumers; owned by the reader

	// Guarded by the lock.
	lastID    uint64 // the queue's ID of the last delivery
	flows     uint64 // counts the client's flows, so that a reply to an outdated drain is recognized
	granted   uint64 // the value of flows that the queue knows
	drain     bool   // the client has asked for a drain that has not ended
	echo      bool   // the client has asked for the link's state, and the queue has not been asked yet
	refused   bool   // the queue waits for Resume
	failing   bool   // the link is about to be detached, so it takes no deliveries
	active    *bool  // whether this is the single active consumer; nil if the queue has not said
	unsettled int
	counts    broker.DeliverCounts
}

func (l *consumerLink) start() {
	if l.consumer != nil {
		l.s.conn.consumers++
		l.consumer.Start()
	}
}

func (l *consumerLink) checkAccess() error {
	if l.consumer == nil {
		return nil
	}
	return l.s.conn.broker.CheckQueueAccess(l.queueName, broker.Read)
}

func (l *consumerLink) flowLocked(f *wire.Flow) {
	if f.LinkCredit.Set {
		l.credit = wire.Remaining(f.DeliveryCount.N, f.LinkCredit.N, l.deliveryCount)
	}
	l.flows++
	l.drain, l.echo = f.Drain, l.echo || f.Echo
	if l.flows == 1 && l.active != nil {
		l.reportActiveLocked()
	}
	switch {
	case l.consumer != nil:
		l.touch()
	case l.drain || l.echo: // nothing is ever waiting to be sent
		l.replyLocked(l.flows, l.echo, 0)
		l.echo = false
	}
}

// touch makes the end of the read call updateQueue.
func (l *consumerLink) touch() {
	if !l.touched {
		l.touched = true
		l.s.conn.cycle.consumers = append(l.s.conn.cycle.consumers, l)
	}
}

// updateQueue tells the queue about new credit, and about space in the session's window.
func (l *consumerLink) updateQueue() {
	w := l.s.conn.out
	w.LockState()
	limit, flows, drain, echo := l.lastID+uint64(l.credit), l.flows, l.drain, l.echo
	grant, resume := flows != l.granted, l.refused && l.credit > 0 && l.s.canSendLocked()
	if l.refused && l.credit > 0 && !resume {
		l.s.refuseLocked(l)
	} else if l.refused {
		l.s.forgetRefusalLocked(l)
	}
	l.touched, l.granted, l.echo, l.refused = false, flows, false, l.refused && !resume
	w.UnlockBuffered()
	if grant && (drain || echo) {
		l.consumer.Grant(limit, drain, func(_ uint64, available int) {
			w.LockState()
			defer w.Unlock()
			l.replyLocked(flows, echo, available)
		})
	} else if grant {
		l.consumer.Grant(limit, false, nil)
	}
	if resume {
		l.consumer.Resume()
	}
}

// replyLocked responds to the client's flow with the given number. A drain ends only if no later flow has replaced it.
func (l *consumerLink) replyLocked(flow uint64, echo bool, available int) {
	drained := l.drain && flow == l.flows
	if l.closed || !drained && !echo {
		return
	}
	if drained {
		l.deliveryCount, l.credit, l.drain = l.deliveryCount+l.credit, 0, false
	}
	f := l.flowFrameLocked()
	f.Available, f.Drain = wire.Some(uint32(available)), drained
	l.s.sendInOrderLocked(&l.link, &f)
}

// SetActive implements queue.ActiveWatcher.
func (l *consumerLink) SetActive(active bool) {
	w := l.s.conn.out
	w.LockState()
	defer w.Unlock()
	if l.active = &active; l.flows > 0 && !l.closed {
		l.reportActiveLocked()
	}
}

func (l *consumerLink) reportActiveLocked() {
	f := l.flowFrameLocked()
	b, start := amqp10.Begin(nil)
	f.Properties = amqp10.EndMap(amqp10.AppendBool(amqp10.AppendSymbol(b, "rabbitmq:active"), *l.active), start, 1)
	l.s.sendInOrderLocked(&l.link, &f)
}

// Deliver implements queue.Sink.
func (l *consumerLink) Deliver(ds []queue.Delivery) (n int) {
	c := l.s.conn
	c.out.LockState()
	for limit := c.out.DeliveryLimit(); n < len(ds) && l.mayDeliverLocked(limit); n++ {
		d := &ds[n]
		m := convert.Stored{Route: d.Route, Props: d.Props, Native: d.Native, Body: d.Body, Redelivered: d.Redelivered}
		if err := l.sendLocked(&m, d.Shared, d.ID); err != nil {
			l.failing = true
			l.failLater(err)
			break
		}
		if l.lastID = d.ID; d.Redelivered {
			l.counts.Redelivered++
		}
	}
	if n > 0 {
		c.out.CountDeliveriesLocked(0) // confirms must not overtake transfers, because flows come with them
	}
	if l.settleMode == wire.SettleSettled {
		l.counts.NoAck += uint64(n)
	} else {
		l.counts.Delivered += uint64(n)
	}
	if l.settleMode == wire.SettleSettled || l.consumer.Queue().Remote() != nil {
		c.out.UnlockBuffered() // Flush follows
	} else {
		c.out.Unlock()
	}
	if c.broker.Tracing() {
		c.broker.TraceDeliveries(l.s.channel, l.consumer.Queue(), ds[:n])
	}
	return n
}

// mayDeliverLocked reports whether the link can take a delivery. If not, it arranges for the queue to be resumed.
func (l *consumerLink) mayDeliverLocked(outputLimit int) bool {
	switch w := l.s.conn.out; {
	case l.closed || l.failing || w.DiscardingLocked():
	case l.credit == 0:
		l.refused = true
	case !l.s.canSendLocked():
		l.refused = true
		l.s.refuseLocked(l)
	case w.SegmentLocked().Size() >= outputLimit:
		w.ResumeLaterLocked(l.consumer)
	default:
		return l.s.conn.faults == nil || l.injectDeliveryLocked()
	}
	return false
}

// refuseLocked makes the flow that opens the session's window resume l.
func (s *session) refuseLocked(l *consumerLink) {
	if !slices.Contains(s.refused, l) {
		s.refused = append(s.refused, l)
	}
}

func (s *session) forgetRefusalLocked(l *consumerLink) {
	s.refused = slices.DeleteFunc(s.refused, func(other *consumerLink) bool { return other == l })
}

// Flush implements queue.Flusher.
func (l *consumerLink) Flush(now bool) {
	if w := l.s.conn.out; l.consumer.Queue().Remote() != nil {
		w.FlushRemoteDeliveries()
	} else {
		w.FlushDeliveries(now)
	}
}

// Admit implements queue.Sink. AMQP 1.0 has no shared prefetch.
func (l *consumerLink) Admit() bool { return true }

// Cancelled implements queue.Sink.
func (l *consumerLink) Cancelled() {
	l.failLater(wire.Errorf(wire.ResourceDeleted, "queue '%s' in vhost '%s' was deleted or is unavailable",
		l.queueName, l.s.conn.peer.vhost))
}

func (l *consumerLink) closeLocked() {
	s := l.s
	if l.closed = true; l.consumer != nil {
		s.conn.consumers--
	}
	s.delivered.Add(&l.counts)
	s.forgetRefusalLocked(l)
	s.dropOutboxLocked(&l.link)
	if l.unsettled > 0 {
		for i, end := s.unsettled.Range(0, s.unsettled.LastTag()); i < end; i++ {
			if d := s.unsettled.At(i); d.IsOpen() && d.Slot() == l.handle {
				if l.detachedByClient { // releasing the consumer would always count towards the delivery limit
					l.settleLocked(&l.defaultOutcome, d.ID(), d.ID())
				}
				s.unsettled.Drop(d)
			}
		}
		s.unsettled.Trim()
	}
}

func (l *consumerLink) release() *queue.Consumer {
	if l.unregister != nil {
		l.unregister()
	}
	return l.consumer
}

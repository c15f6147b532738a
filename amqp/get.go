package amqp

import (
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// get handles basic.get. The reply is sent later if the message has to be read from disk.
func (ch *channel) get(m *wire.BasicGet) error {
	if ch.conn.out.Discarding() { // the client has gone, so a message taken with no-ack would be lost
		return nil
	}
	name, err := ch.resolveQueue(m.Queue)
	if err != nil {
		return err
	}
	q, err := ch.conn.session.Queue(name, broker.Read)
	if err != nil {
		return err
	}
	if err := q.CheckGet(); err != nil {
		return err
	}
	g := ch.getter(q)
	a := ch.reserveReply(m, false)
	var lost func(error)
	if q.Remote() != nil {
		lost = func(err error) { a.complete(nil, err) }
	}
	q.GetAsync(g.qc, m.NoAck, func(d queue.Delivery, remaining int, ok bool) {
		if ok {
			g.deliverGet(m.NoAck, &d, remaining)
			a.complete(nil, nil)
		} else {
			g.countGetEmpty()
			a.complete(&wire.BasicGetEmpty{}, nil)
		}
	}, lost)
	ch.sendReplies()
	// The reply to basic.get is not subject to the delivery limit.
	ch.conn.cycle.outputFull = ch.conn.out.Pending() > ch.conn.out.PendingLimit()
	return nil
}

// maxGetters is the number of getters above which a channel drops the unused ones.
const maxGetters = 64

// getter returns the consumer that represents the channel's basic.gets on q, creating it if needed.
func (ch *channel) getter(q *queue.Queue) *consumer {
	if g := ch.getters[q]; g != nil {
		if q.Remote() == nil || !g.qc.Finished() {
			return g
		}
		ch.endGetter(g) // the queue's node was down
	}
	if len(ch.getters) >= maxGetters {
		ch.dropIdleGetters()
	}
	if ch.getters == nil {
		ch.getters = make(map[*queue.Queue]*consumer)
	}
	g := &consumer{ch: ch, qc: queue.NewWorkerGetter(q, ch.conn.session.Worker()), isGetter: true, exempt: true}
	g.qc.OnTimeout(g.onTimeout)
	ch.mu.Lock()
	g.counts = ch.stats.counts.forQueue(q)
	ch.slots.add(g)
	ch.mu.Unlock()
	ch.getters[q] = g
	return g
}

// endGetter removes a finished getter as soon as the client has settled its deliveries.
func (ch *channel) endGetter(g *consumer) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if g.ended = true; g.unacked == 0 {
		ch.slots.remove(g)
	}
}

// dropIdleGetters releases the getters that have no unacked deliveries. No basic.get is in flight
// at this point, because each one waits for the earlier replies (see mustWait).
func (ch *channel) dropIdleGetters() {
	var idle []*consumer
	ch.mu.Lock()
	for q, g := range ch.getters {
		if g.unacked == 0 {
			ch.slots.remove(g)
			delete(ch.getters, q)
			idle = append(idle, g)
		}
	}
	ch.mu.Unlock()
	for _, g := range idle {
		g.qc.Release()
	}
}

// deliverGet sends basic.get-ok with the message. It is called with the queue's mutex
// held, because d is valid only then.
func (g *consumer) deliverGet(noAck bool, d *queue.Delivery, remaining int) {
	ch := g.ch
	ch.mu.Lock()
	defer ch.mu.Unlock()
	w := ch.conn.out
	s := w.Lock()
	defer w.Unlock()
	if ch.muted {
		return
	}
	var tag uint64
	if noAck {
		tag = ch.unacked.NextTag()
	} else {
		tag = ch.unacked.Push(g.slot, d.ID)
		g.unacked++
	}
	g.countGet(noAck, d.Redelivered)
	exchange, key := message.SplitRoute(d.Route)
	appendMethod(s, ch.id, &wire.BasicGetOk{
		DeliveryTag: tag, Redelivered: d.Redelivered,
		Exchange: string(exchange), RoutingKey: string(key), MessageCount: uint32(remaining),
	})
	appendContent(s, ch.id, &d.Content, ch.conn.frameMax)
	if ch.faults != nil {
		g.injectAfterGet()
	}
	if ch.conn.session.Tracing() {
		ch.conn.session.TraceDeliveries(ch.id, g.qc.Queue(), []queue.Delivery{*d})
	}
}

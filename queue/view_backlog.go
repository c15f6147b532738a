package queue

// Backlog describes the deliveries to a client's consumer or getter. It is valid only during the call that receives it.
type Backlog struct {
	Consumer *Consumer
	Sent     uint64 // the ID of the last delivery
	Settled  uint64 // the number of deliveries that were acknowledged, rejected or requeued
	state    *consumerState
}

// HasUnackedAfter reports whether a delivery with an ID above id is unacknowledged.
func (b Backlog) HasUnackedAfter(id uint64) bool { return b.state.firstSent(id+1, b.Sent) != 0 }

// VisitBacklogs calls visit for each consumer and getter of q whose client must acknowledge its deliveries. visit runs
// with the queue's mutex held, and must not call the queue.
func VisitBacklogs(q *Queue, visit func(Backlog)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	for _, c := range q.consumers {
		if c != nil && !c.opt.NoAck && c.servesClient() {
			cs := q.state.consumers[c.slot]
			visit(Backlog{c, cs.sent, cs.last - uint64(cs.outstanding), cs})
		}
	}
}

// servesClient is false for the broker's own consumers, which have no tag, and for its own getters, which forward.
func (c *Consumer) servesClient() bool {
	if c.opt.Sink == nil {
		return !c.opt.IsForwarding()
	}
	return c.opt.Tag != ""
}

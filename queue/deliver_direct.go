package queue

import "slices"

// directDelivery is the fast path for an empty queue with a single waiting no-ack consumer.
// Messages go in groups from the publisher straight to the consumer's sink, and the state machine
// only learns how many there were. Indexing, assigning and removing each message within the same
// pass would account for a third of the cost of a fan-out. Messages that the sink does not accept
// are enqueued normally.
type directDelivery struct {
	to       *Consumer
	messages []uint32 // indexes into workspace.msgs
	room     int      // the length at which messages is flushed: maxOfferMessages, or less with link credit
}

// canDeliverDirect reports whether m can go straight to a consumer. If so, q.direct.to is that
// consumer.
func (q *Queue) canDeliverDirect(m *Message) bool {
	if m.TTL >= 0 || !q.plain || q.countsRequeues {
		return false
	}
	if len(q.direct.messages) > 0 { // the queue has not changed since the previous direct message
		return true
	}
	cs := q.state.directConsumer()
	if cs == nil {
		return false
	}
	c := q.consumers[cs.slot]
	if c.nextSibling != nil || !c.canSend() {
		return false
	}
	q.direct.to, q.direct.room = c, maxOfferMessages
	if cs.hasCredit {
		q.direct.room = int(min(cs.remainingCredit(), maxOfferMessages))
	}
	return true
}

// addDirect adds w.msgs[n] to the pending direct deliveries and returns its sequence number.
func (q *Queue) addDirect(w *workspace, n uint64) uint64 {
	d := &q.direct
	if len(d.messages) == 0 {
		d.messages = w.directList()
		w.touch(d.to)
	}
	d.messages = append(d.messages, uint32(n))
	seq := q.state.index.tail + uint64(len(d.messages)) - 1
	if len(d.messages) == d.room {
		q.flushDirect(w)
	}
	return seq
}

// flushDirect offers the pending direct deliveries to the sink. It must run before any other
// operation on the queue.
func (q *Queue) flushDirect(w *workspace) {
	c, list := q.direct.to, q.direct.messages
	q.direct = directDelivery{}
	id := q.state.consumers[c.slot].last
	clear(w.out) // drop references to old bodies
	w.out = slices.Grow(w.out[:0], len(list))[:len(list)]
	for i, n := range list {
		id++
		d := &w.out[i] // a literal would be built separately and then copied
		d.Content = w.msgs[n].Content
		d.ID, d.Redelivered = id, false
	}
	taken := q.offer(w, c)
	q.counters.Published += uint64(taken)
	q.counters.Settled += uint64(taken)
	q.apply(w, &command{Kind: doSentDirect, Slot: c.slot, To: uint64(taken)})
	q.blockIfFull(w, c)
	for _, n := range list[taken:] {
		q.enqueue(w, uint64(n))
	}
	w.directLists = append(w.directLists, list[:0])
}

// directList returns an empty slice for directDelivery.messages, reusing one if possible.
func (w *workspace) directList() []uint32 {
	if n := len(w.directLists); n > 0 {
		l := w.directLists[n-1]
		w.directLists = w.directLists[:n-1]
		return l
	}
	return make([]uint32, 0, maxOfferMessages)
}

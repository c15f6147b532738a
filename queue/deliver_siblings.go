package queue

// Consumers of one queue on the same channel are siblings. The channel receives their deliveries in
// queue order, as if they were one consumer (AMQP 0-9-1 specification, section 4.7; RabbitMQ does
// the same). Siblings write to the same socket, so when one sink is full, all of them are.

// consumerSet holds the consumers and getters of a queue.
type consumerSet struct {
	consumers []*Consumer // indexed by slot, like state.consumers; nil if the slot is free
	// byChannel maps each channel to one of its consumers. It stays nil until the queue has
	// channelMapThreshold slots, because below that a linear search is cheaper than the map's
	// memory.
	byChannel map[any]*Consumer
	// awaitingReply lists the consumers that are draining, or whose Grant gets its reply in this pass.
	awaitingReply []*Consumer
}

const channelMapThreshold = 32

// findByChannel returns any one consumer of the channel, or nil.
func (a *consumerSet) findByChannel(channel any) *Consumer {
	if a.byChannel != nil {
		return a.byChannel[channel]
	}
	for _, k := range a.consumers {
		if k != nil && k.canHaveSiblings() && k.opt.Channel == channel {
			return k
		}
	}
	return nil
}

// canHaveSiblings reports whether c belongs in its channel's ring of siblings.
func (c *Consumer) canHaveSiblings() bool {
	return c.opt.Channel != nil && c.reader == nil && !c.cancelled
}

// linkSibling adds c to its channel's ring. c must not be in q.consumers yet.
func (q *Queue) linkSibling(c *Consumer) {
	if !c.canHaveSiblings() {
		return
	}
	if q.byChannel == nil && len(q.consumers) >= channelMapThreshold {
		q.byChannel = map[any]*Consumer{}
		for _, k := range q.consumers {
			if k != nil && k.canHaveSiblings() {
				q.byChannel[k.opt.Channel] = k
			}
		}
	}
	if k := q.findByChannel(c.opt.Channel); k != nil {
		if k.nextSibling == nil {
			k.nextSibling, k.prevSibling = k, k
			k.sender = &sender{c: k, heap: new(senderHeap), at: -1}
			q.rankSender(k.sender)
		}
		c.sender = &sender{c: c, heap: k.sender.heap, at: -1}
		c.nextSibling, c.prevSibling = k.nextSibling, k
		c.nextSibling.prevSibling, k.nextSibling = c, c
	} else if q.byChannel != nil {
		q.byChannel[c.opt.Channel] = c
	}
}

// unlinkSibling removes c from its ring. If c was full, its siblings are resumed, because the sink
// would have woken them through c.Resume and no longer will.
func (q *Queue) unlinkSibling(w *workspace, c *Consumer) {
	next := c.nextSibling
	if q.byChannel[c.opt.Channel] == c {
		if q.byChannel[c.opt.Channel] = next; next == nil {
			delete(q.byChannel, c.opt.Channel)
		}
	}
	if next == nil {
		return
	}
	next.prevSibling, c.prevSibling.nextSibling = c.prevSibling, next
	c.sender.leaveHeap()
	c.nextSibling, c.prevSibling, c.sender = nil, nil, nil
	if next.nextSibling == next {
		next.nextSibling, next.prevSibling, next.sender = nil, nil, nil
	}
	switch {
	case !c.full:
	case next.cancelled:
		next.full = true // next is leaving too; the last sibling to leave resumes the others
	default:
		q.resumeSiblings(w, next)
	}
}

// resumeSiblings reopens c and its siblings if they are full.
func (q *Queue) resumeSiblings(w *workspace, c *Consumer) {
	for k := c; k != nil; {
		if k.full && !k.cancelled {
			q.reopen(w, k, false)
		}
		if k = k.nextSibling; k == c {
			return
		}
	}
}

// pumpSiblings is pump for c and its siblings together. It sends their messages in queue order.
func (q *Queue) pumpSiblings(w *workspace, c *Consumer) {
	for {
		k, last := q.nextSiblingToSend(c)
		if k == nil || !k.canSend() || !q.send(w, k, last) {
			return
		}
		q.rankSender(k.sender) // its next message can be an older one that was requeued
		if k.full {
			q.blockSiblings(w, k)
			return
		}
	}
}

// nextSiblingToSend returns the member of c's ring whose next unsent message comes first in queue
// order, or nil if none has an unsent message. Its deliveries up to ID last precede those of all
// its siblings.
func (q *Queue) nextSiblingToSend(c *Consumer) (first *Consumer, last uint64) {
	first, bound := q.firstSender(c.sender.heap)
	if first == nil {
		return nil, 0
	}
	cs := q.state.consumers[first.slot]
	last = cs.sent + 1
	for last < cs.last && last-cs.sent < maxOfferMessages && q.state.rank(cs.seq(last+1)) < bound {
		last++
	}
	return first, last
}

// blockSiblings marks the siblings of c as full, because the sink of c is full.
func (q *Queue) blockSiblings(w *workspace, c *Consumer) {
	for k := c.nextSibling; k != c; k = k.nextSibling {
		if k.started && !k.full {
			k.full, k.fullAt = true, q.now(w)
			q.apply(w, &command{Kind: doBlock, Slot: k.slot})
		}
	}
}

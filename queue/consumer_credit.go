package queue

import "slices"

// GrantReply receives the result of Consumer.Grant. last is the ID of the last delivery that the sink has
// accepted. available is the number of ready messages or, for a stream, of those that the consumer has yet to
// read. Like the methods of Sink, a GrantReply runs with the queue's mutex held and must not call the queue.
type GrantReply = func(last uint64, available int)

// MaxPendingReplies limits the replies that wait for one consumer. Beyond it, the oldest reply runs immediately.
// A later Grant has superseded it by then.
const MaxPendingReplies = 64

// ActiveWatcher is optionally implemented by the Sink of a consumer with link credit. If the queue is a quorum
// queue with a single active consumer, SetActive reports whether that is this consumer: once after Start, and
// then after each change. It is called with the queue's mutex held.
type ActiveWatcher interface{ SetActive(active bool) }

// consumerCredit holds what a consumer with link credit needs outside the state machine.
type consumerCredit struct {
	draining  bool         // the last Grant was a drain, which has not ended
	replies   []GrantReply // oldest first; between passes, empty unless draining
	streamEnd uint64       // the drain of a stream ends at this offset, even if publishers continue
	// reportedActive is the last value passed to ActiveWatcher.SetActive, if hasReported is set.
	reportedActive, hasReported bool
}

// Grant sets the link credit of a consumer with ConsumerOptions.Credit: limit is the highest delivery ID that it
// may receive. The delivery IDs that its sink sees are consecutive, even across a failover. A lower limit
// requeues unsent messages, except those that have left for the consumer's node, which wait there for credit.
// Grant waits for no disk and no other node, and logs only the deliveries that it causes.
//
// If drain is set, the credit is used up: the drain ends when the limit is reached or nothing more is
// deliverable, and the limit then drops to the last delivery. A drain waits for Start, for a full sink, for disk
// reads and for a new leader's claims. A later Grant supersedes a drain.
//
// reply may be nil. It runs after the deliveries that the sink accepts immediately or, for a drain, when the drain
// ends. The reply to a superseded drain runs just before that to the later Grant would. Replies run exactly
// once and in the order of the Grants, unless the consumer is cancelled or released.
func (c *Consumer) Grant(limit uint64, drain bool, reply GrantReply) {
	if c.credit == nil {
		return
	}
	q := c.q
	defer q.leave()
	if remote := q.enter(); remote != nil {
		remote.Grant(c, limit, drain, reply)
		return
	}
	q.runPass(func(w *workspace) {
		if c.cancelled || c.released {
			return
		}
		cr := c.credit
		if len(cr.replies) == MaxPendingReplies {
			cr.replies[0](q.state.consumers[c.slot].sent, q.available(c))
			cr.replies = slices.Delete(cr.replies, 0, 1)
		}
		if !cr.draining && (drain || reply != nil) {
			q.awaitingReply = append(q.awaitingReply, c)
		}
		if reply != nil {
			cr.replies = append(cr.replies, reply)
		}
		if cr.draining = drain; drain && q.stream != nil {
			cr.streamEnd = q.stream.end
		}
		q.apply(w, &command{Kind: doGrant, Slot: c.slot, To: limit})
	})
}

// finishGrants ends the drains that are complete and runs the replies that are due. It must follow the
// deliveries of the pass.
func (q *Queue) finishGrants(w *workspace) {
	q.awaitingReply = slices.DeleteFunc(q.awaitingReply, func(c *Consumer) bool {
		cr := c.credit
		if !c.cancelled {
			cs := q.state.consumers[c.slot]
			if cr.draining {
				if !q.isDrained(c, cs) {
					return false
				}
				q.apply(w, &command{Kind: doEndDrain, Slot: c.slot})
			}
			for _, reply := range cr.replies {
				reply(cs.sent, q.available(c))
			}
			w.noteFlusher(c)
		}
		clear(cr.replies)
		cr.draining, cr.replies = false, cr.replies[:0]
		return true
	})
}

// isDrained reports whether the drain of c is complete.
func (q *Queue) isDrained(c *Consumer, cs *consumerState) bool {
	r := c.reader
	switch {
	case cs.sent >= cs.creditLimit:
		return true
	case r == nil:
		return q.state.hasDeliveredAll(cs)
	}
	return cs.open && !c.full && r.since == 0 && max(r.next, q.stream.store.Status().Start) >= c.credit.streamEnd
}

// available returns the second argument of a GrantReply.
func (q *Queue) available(c *Consumer) int {
	if c.reader == nil {
		return q.state.ready
	}
	_, lag := q.stream.position(c.reader)
	return int(lag)
}

// reportActive tells c whether it is the single active consumer. A new leader knows that only after all claims.
func (q *Queue) reportActive(w *workspace, c *Consumer) {
	s := q.state
	if c.credit != nil && c.started && !c.cancelled && s.config.Quorum && s.config.SingleActive && !s.awaitingClaims {
		cs := s.consumers[c.slot]
		c.setActive(!cs.passive || cs.yielding)
		w.noteFlusher(c)
	}
}

// setActive calls the consumer's ActiveWatcher unless it already knows the value. q.mu must be held.
func (c *Consumer) setActive(active bool) {
	watcher, ok := c.opt.Sink.(ActiveWatcher)
	if cr := c.credit; ok && (!cr.hasReported || cr.reportedActive != active) {
		cr.reportedActive, cr.hasReported = active, true
		watcher.SetActive(active)
	}
}

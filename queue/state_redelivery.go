package queue

// redelivery records how often a message has been requeued and where it now is in the ready order.
// Only queues that count requeues use it. Most messages are never requeued, so it is stored in a
// map instead of in the index entry.
type redelivery struct {
	count     uint32 // requeues that count towards the delivery limit
	uncounted uint32 // other requeues; see Rules43 and Batch.Return
	placement placement
	// The meaning of at depends on placement:
	//
	//	placeDelayed  the time at which the message becomes ready
	//	placeFront    its position in the front list; see readyLists.lastFront
	//	placeBack     it follows all messages with lower sequence numbers
	//	placeBySeq    during recovery only, its position in the order of sending
	at  int64
	tie uint16 // for placeBack, orders messages with equal at
	// requested is set, for placeDelayed, if a consumer has chosen the time; see requestDelay.
	requested bool
}

// redeliveryState holds a queue's information about requeued messages.
type redeliveryState struct {
	redeliveries map[uint64]redelivery // by sequence number, for messages with metaRequeued
	sentOrder    int64                 // during recovery, numbers the messages logged as sent
	// redeliveredBelow is set by recovery after a crash. Messages with lower sequence numbers may
	// have been sent before the crash and are flagged as redelivered.
	redeliveredBelow uint64
}

// placement is the position of a requeued message in the ready order.
type placement uint8

const (
	placeBySeq   placement = iota // by sequence number, within its priority
	placeDelayed                  // not ready; waiting for a delayed retry
	placeFront                    // quorum queues: before all fresh messages
	placeBack                     // quorum queues: after all messages queued when it was requeued
)

// isOutOfOrder reports whether a quorum queue's message is in the front or back list, and so is not
// delivered by sequence number and priority.
func (s *state) isOutOfOrder(seq uint64, e *entry) bool {
	return e.meta&metaRequeued != 0 && s.lists != nil && s.redeliveries[seq].placement >= placeFront
}

// setRedelivery stores st as the redelivery state of message seq.
func (s *state) setRedelivery(seq uint64, e *entry, st redelivery) {
	if s.redeliveries == nil {
		s.redeliveries = make(map[uint64]redelivery)
	}
	s.redeliveries[seq] = st
	e.meta |= metaRequeued
}

// requeueMessage requeues a message that was just removed from its consumer. The message becomes
// ready or is delayed, unless it has expired or exceeded the delivery limit. As in RabbitMQ, a
// limit of n allows n+1 deliveries.
func (s *state) requeueMessage(seq uint64, cause requeueCause, fx *effects) {
	e := s.index.entry(seq)
	s.unacked--
	if s.finishIfMarked(seq, e, fx) {
		return
	}
	at, requested := s.requestedDelay(seq)
	uncounted := cause == causeReturn || cause == causeLinkLost || cause == causeUnreceived ||
		s.config.Rules43 && (cause == causeNack || cause == causeRecover)
	if cause != causeUnsent && s.config.CountRequeues && !s.countRequeue(seq, e, uncounted) {
		s.deadLetterOrDrop(seq, e, reasonDeliveryLimit, fx)
		return
	}
	r := s.config.Retry
	if s.config.CountRequeues && cause != causeUnsent {
		s.noteRequeue(seq, e, fx)
	}
	delays := requested || r != nil && r.appliesTo(cause)
	switch {
	case (delays || s.config.ExpireAnywhere) && s.index.deadline(seq, e) <= s.now:
		s.deadLetterOrDrop(seq, e, reasonExpired, fx)
	case delays:
		s.delayRetry(seq, e, at, requested)
	default:
		s.makeReady(seq, e, cause)
	}
}

// releaseCause returns why the messages of cs are requeued when it is released.
func (cs *consumerState) releaseCause() requeueCause {
	if cs.forwarding {
		return causeLinkLost
	}
	return causeConsumerLost
}

// hidesDelivery reports whether the delivery of message seq to cs stays out of the log. The log does not name the
// consumer, so a crash counts every logged delivery. A link's deliveries are logged only while that would be the
// message's first count and within the limit. A replicated queue needs no such rule; see holdUnclaimed.
func (s *state) hidesDelivery(cs *consumerState, seq uint64) bool {
	limit := s.config.DeliveryLimit
	return cs.forwarding && (limit == 0 || limit > 0 && s.redeliveries[seq].count > 0)
}

// makeReady makes a message ready again. The caller must already have subtracted it from the counts
// of its old status.
func (s *state) makeReady(seq uint64, e *entry, cause requeueCause) {
	e.meta = e.meta&^(statusMask|metaRedelivered) | statusReady
	s.ready++
	s.readyBytes += e.bodySize()
	s.reinsert(seq, e, cause)
	s.regroup(seq, memberReady)
}

// countRequeue counts one requeue of a message. It returns false if the message has now exceeded
// the delivery limit, which an uncounted requeue never causes.
func (s *state) countRequeue(seq uint64, e *entry, uncounted bool) bool {
	st := s.redeliveries[seq]
	if uncounted {
		st.uncounted++
	} else {
		st.count++
	}
	if !uncounted && s.config.DeliveryLimit >= 0 && int64(st.count) > s.config.DeliveryLimit {
		return false
	}
	st.placement = placeBySeq
	s.setRedelivery(seq, e, st)
	return true
}

// noteRequeue asks the caller of Apply to log a ControlRequeue for the message. That record
// supersedes the ControlDelivered of its last delivery.
func (s *state) noteRequeue(seq uint64, e *entry, fx *effects) {
	if e.meta&metaRequeued == 0 {
		s.setRedelivery(seq, e, redelivery{})
	}
	e.meta &^= metaSentLogged
	fx.Requeued = append(fx.Requeued, seq)
}

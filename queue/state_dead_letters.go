package queue

// A dead letter stays in its queue until every target has accepted it. If one does not, it is parked (see
// state_parked.go), unless the user has chosen the at-most-once strategy and no target's node is down.

// DeadLetterStrategies lists the values of x-dead-letter-strategy as they appear in metrics.
// "disabled" denotes a queue without a dead-letter exchange. As in RabbitMQ, a queue without a strategy counts as
// "at_most_once". Callers must not modify it.
var DeadLetterStrategies = [...]string{"disabled", "at_most_once", "at_least_once"}

// DeadLetterCounts counts the messages that were dead-lettered or dropped. The first index is the
// queue's strategy, as in DeadLetterStrategies. The second is the reason: rejected, expired, maxlen
// or delivery_limit.
type DeadLetterCounts [len(DeadLetterStrategies)][reasonDeliveryLimit]uint64

// Rejected returns the number of messages that consumers rejected, across all strategies.
func (c *DeadLetterCounts) Rejected() (n uint64) {
	for _, byReason := range c {
		n += byReason[reasonRejected-1]
	}
	return n
}

func (c *DeadLetterCounts) add(o *DeadLetterCounts) {
	for i := range c {
		for k := range c[i] {
			c[i][k] += o[i][k]
		}
	}
}

// strategy returns the queue's index into DeadLetterStrategies.
func (c *config) strategy() int {
	switch {
	case c.AtLeastOnce:
		return 2
	case c.DeadLetter:
		return 1
	}
	return 0
}

// TargetSet is a Bloom filter of queue IDs: it has all that were added, and about one in a hundred others for each.
// The log stores it, so the hash must not change.
type TargetSet uint16

func targetSetOf(queueID uint64) TargetSet {
	h := queueID * 0x9e3779b97f4a7c15
	return 1<<(h>>60) | 1<<(h>>56&15) | 1<<(h>>52&15)
}

// With returns the set with a queue added.
func (s TargetSet) With(queueID uint64) TargetSet { return s | targetSetOf(queueID) }

// MayHave reports whether a queue may be in the set.
func (s TargetSet) MayHave(queueID uint64) bool { return targetSetOf(queueID)&^s == 0 }

// deadLetterOrDrop disposes of a message that will not be consumed. It marks the message for dead-lettering if the
// queue has a dead-letter exchange. Otherwise it removes it, unless the cause is the default delivery limit.
// The caller must already have subtracted it from the counts.
func (s *state) deadLetterOrDrop(seq uint64, e *entry, why deadLetterReason, fx *effects) {
	if !s.config.DeadLetter && why == reasonDeliveryLimit && s.config.DefaultLimit {
		s.markLeaving(seq, e, why)
		s.park(parkCommand(seq, why, ParkedDeliveryLimit), fx)
		return
	}
	s.needRemovals().DeadLettered[s.config.strategy()][why-1]++
	if !s.config.DeadLetter {
		s.finish(seq, e, result(why), fx)
		return
	}
	s.markLeaving(seq, e, why)
	fx.DeadLetters = append(fx.DeadLetters, deadLetter{Seq: seq, Reason: why})
}

// markLeaving counts a message as a dead letter. The caller must already have subtracted it from the counts.
func (s *state) markLeaving(seq uint64, e *entry, why deadLetterReason) {
	if s.work != nil && s.work.History {
		s.work.history.noteDeadLetter(seq, why)
	}
	s.regroup(seq, memberGone)
	e.meta = e.meta&^metaRedelivered | statusLeaving
	s.leaving++
	s.leavingBytes += e.bodySize()
}

// countedDeadLetters returns the dead letters that are on their first attempt or in parkedSet.counted, and the size of
// their bodies.
func (s *state) countedDeadLetters() (n int, bytes int64) {
	n, bytes = s.parked.hidden(&s.config)
	n, bytes = s.leaving-n, s.leavingBytes-bytes
	if w := s.work; w != nil {
		n, bytes = n-w.retained, bytes-w.retainedBytes
	}
	return n, bytes
}

// hasDeadLetters reports whether there are dead letters for which an auto-delete must wait.
func (s *state) hasDeadLetters() bool {
	n, _ := s.countedDeadLetters()
	return s.config.DeadLetter && (n > 0 || s.parked.with(ParkedTargetDown) > 0)
}

// finishDeadLetter removes a leaving message whose dead letter has been accepted or dropped.
func (s *state) finishDeadLetter(seq uint64, how Removal, fx *effects) {
	e := s.index.entry(seq)
	if e == nil || e.meta&(statusMask|metaDelayed) != statusLeaving || s.resultOf(seq) != 0 {
		return
	}
	// By default, a stream of dead letters to other targets must not cause a stream of retries.
	if s.parked != nil && (s.config.AtLeastOnce || s.parked.has(seq)) {
		s.parked.resetBackoff(s.now)
	}
	if s.leave(seq, e, how, fx); s.config.AtLeastOnce {
		s.removals.DeadLettersConfirmed++
	}
}

// leave finishes a dead letter, whether it is parked or not.
func (s *state) leave(seq uint64, e *entry, how Removal, fx *effects) {
	s.unpark(seq, e)
	s.uncount(statusLeaving, e)
	var r result
	if s.work != nil {
		r = s.work.history.deadLetters[seq]
	}
	s.finish(seq, e, r, fx)
	s.countRemoval(how, 1)
}

// noteCause records, during recovery, why a message has left: the reason of its dead letter, or its result.
func (s *state) noteCause(seq uint64, m parkedMessage) {
	isResult := m.cause > finishedReason && result(m.cause-finishedReason) <= resultCancelled
	if s.index.entry(seq) == nil || m.cause == 0 || m.cause > reasonDeliveryLimit && !isResult {
		return
	}
	if s.loggedCauses == nil {
		s.loggedCauses = map[uint64]parkedMessage{}
	}
	s.loggedCauses[seq] = m
}

// resumeLeaving takes a restored message out of the ready ones if it had left before, and reports whether it had.
func (s *state) resumeLeaving(seq uint64, e *entry, fx *effects) bool {
	m := s.loggedCauses[seq]
	if m.cause == 0 {
		return false
	}
	if s.uncount(statusReady, e); m.cause <= reasonDeliveryLimit {
		s.restoreParked(seq, e, m, fx)
		return true
	}
	r := result(m.cause - finishedReason)
	if r.isFailure() && (s.work == nil || !s.work.History) { // the history stream was removed in the meantime
		s.markLeaving(seq, e, deadLetterReason(r))
		s.park(parkCommand(seq, deadLetterReason(r), ParkedUncopied), fx)
		return true
	}
	// A marked message is cancelled only now. Any other was counted before it began to wait for its copy.
	if r == resultCancelled && (e.meta&metaSentLogged != 0 || !s.needWork().History) {
		s.needWork().counts.cancelled++
	}
	s.finish(seq, e, r, fx)
	return true
}

package queue

import "time"

// With x-dead-letter-strategy set to at-least-once, a dead letter stays in its queue until every
// target queue has confirmed it, as in RabbitMQ. RabbitMQ retries every three minutes, whereas here
// the first retry comes after one second.
//
// With at-most-once, a queue keeps a dead letter only if a target's node is down.

// DeadLetterStrategies lists the values of x-dead-letter-strategy as they appear in metrics.
// "disabled" denotes a queue without a dead-letter exchange. Callers must not modify it.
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

// DroppedAtDeliveryLimit returns the number of messages that exceeded that limit without a dead-letter exchange.
func (c *DeadLetterCounts) DroppedAtDeliveryLimit() uint64 { return c[0][reasonDeliveryLimit-1] }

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

// deadLetterTracker retries the dead letters that not every target has accepted,
// because a target is full, its node is down, or there is no target. It hands them to the broker
// again, oldest first.
type deadLetterTracker struct {
	pending   []deadLetter // dead letters that await a retry
	backoff   int64        // nanoseconds between retries; doubles while all attempts fail
	nextRetry int64        // time of the next retry; 0 if none is scheduled
	// reasons maps each dead letter that has failed at least once and is still in the queue to its
	// reason. The reason is also logged, so that after a restart the message is dead-lettered again
	// instead of being delivered.
	reasons map[uint64]deadLetterReason
}

const (
	minDeadLetterBackoff    = int64(time.Second)      // delay before the first retry
	maxDeadLetterBackoff    = int64(30 * time.Second) // longest delay between retries
	maxDeadLetterRetryBatch = 128                     // dead letters per retry
)

// hasDeadLetters reports whether dead letters are on their way to their targets, or wait for a retry.
func (s *state) hasDeadLetters() bool {
	return s.config.DeadLetter && s.leaving > 0 && (s.work == nil || s.leaving > s.work.retained)
}

// keepDeadLetter schedules a retry for a leaving message. It sets fx.N to 1 on the first failure,
// which the caller must log.
func (s *state) keepDeadLetter(c *command, fx *effects) {
	e := s.index.entry(c.From)
	if e == nil || e.meta&(statusMask|metaDelayed) != statusLeaving {
		return
	}
	t, why := &s.deadLetters, deadLetterReason(c.To)
	if t.reasons[c.From] == 0 {
		s.noteReason(c.From, why)
		fx.N = 1
	}
	t.pending = append(t.pending, deadLetter{Seq: c.From, Reason: why, isRetry: true})
	t.backoff = max(t.backoff, minDeadLetterBackoff)
	if t.nextRetry == 0 || t.nextRetry > c.Now+t.backoff {
		t.nextRetry = c.Now + t.backoff
	}
}

// finishDeadLetter removes a leaving message whose dead letter has been accepted or dropped.
func (s *state) finishDeadLetter(seq uint64, how Removal, fx *effects) {
	e := s.index.entry(seq)
	if e == nil || e.meta&(statusMask|metaDelayed) != statusLeaving || s.resultOf(seq) != 0 {
		return
	}
	s.uncount(statusLeaving, e)
	delete(s.deadLetters.reasons, seq)
	var r result
	if s.work != nil {
		r = s.work.history.deadLetters[seq]
	}
	s.finish(seq, e, r, fx)
	s.countRemoval(how, 1)
	if s.config.AtLeastOnce {
		s.removals.DeadLettersConfirmed++
	}
	s.deadLetters.resetBackoff(s.now)
}

// resetBackoff is called when a dead letter was accepted. The targets may now accept others too, so
// the next retry becomes due immediately.
func (t *deadLetterTracker) resetBackoff(now int64) {
	if t.backoff = 0; len(t.pending) > 0 {
		t.nextRetry = max(now, 1)
	}
}

// retry hands the oldest pending dead letters to the broker if a retry is due.
func (t *deadLetterTracker) retry(now int64, fx *effects) {
	if t.nextRetry == 0 || t.nextRetry > now {
		return
	}
	for len(t.pending) > 0 && t.reasons[t.pending[0].Seq] == 0 { // moved to another queue
		t.pending = t.pending[1:]
	}
	n := min(len(t.pending), maxDeadLetterRetryBatch)
	fx.DeadLetters = append(fx.DeadLetters, t.pending[:n]...)
	t.pending, t.nextRetry, t.backoff = t.pending[n:], 0, min(2*t.backoff, maxDeadLetterBackoff)
	if len(t.pending) > 0 {
		t.nextRetry = now + maxDeadLetterBackoff // the outcome of this attempt brings it forward
	}
}

// noteReason records the reason of a dead letter that has not been accepted yet or, during recovery,
// the result of a message that awaits its history copy.
func (s *state) noteReason(seq uint64, why deadLetterReason) {
	isResult := why > finishedReason && result(why-finishedReason) <= resultCancelled
	if s.index.entry(seq) == nil || why == 0 || why > reasonDeliveryLimit && !isResult {
		return
	}
	if s.deadLetters.reasons == nil {
		s.deadLetters.reasons = map[uint64]deadLetterReason{}
	}
	s.deadLetters.reasons[seq] = why
}

// resumeDeadLetter dead-letters a restored message again if it was a pending dead letter before the
// restart, and reports whether it was.
func (s *state) resumeDeadLetter(seq uint64, e *entry, fx *effects) bool {
	why := s.deadLetters.reasons[seq]
	if why == 0 {
		return false
	}
	s.uncount(statusReady, e)
	if why > finishedReason {
		// A marked message is cancelled only now. Any other was counted before it began to wait for its copy.
		if result(why-finishedReason) == resultCancelled && (e.meta&metaSentLogged != 0 || !s.needWork().History) {
			s.needWork().counts.cancelled++
		}
		s.finish(seq, e, result(why-finishedReason), fx)
		if s.index.entry(seq) == nil { // the queue no longer has a history stream
			delete(s.deadLetters.reasons, seq)
		}
	} else {
		s.deadLetterOrDrop(seq, e, why, fx)
	}
	return true
}

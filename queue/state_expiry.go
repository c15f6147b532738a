package queue

import "github.com/leveretmq/leveret/queue/due"

// maxExpireStep limits the number of messages that one command expires or drops.
const maxExpireStep = 4096

// expire expires the messages at the head whose deadlines have passed. As in RabbitMQ, an expired
// message behind an unexpired one stays until it reaches the head.
func (s *state) expire(now int64, fx *effects) {
	if s.config.ExpireAnywhere {
		s.expireAnywhere(now, fx)
		return
	}
	for s.ready > 0 && s.expireIfDue(s.head(), now, fx) {
	}
}

// expireIfDue expires seq, which must be the head of the queue or of its priority, if its deadline
// has passed. It returns false if the message is not due or the command has reached its step limit.
func (s *state) expireIfDue(seq uint64, now int64, fx *effects) bool {
	e := s.index.entry(seq)
	if s.index.deadline(seq, e) > now {
		return false
	}
	if len(fx.Removed)+len(fx.DeadLetters) >= maxExpireStep {
		fx.More = true
		return false
	}
	s.takeHead(seq, e, statusFree)
	s.deadLetterOrDrop(seq, e, reasonExpired, fx)
	return true
}

// expirePriorityHeads expires messages at the head of each priority, as quorum queues do in
// RabbitMQ 4.3.
func (s *state) expirePriorityHeads(now int64, fx *effects) {
	for p := range s.lists.priorities {
		l := &s.lists.priorities[p]
		for seq, ok := s.headOf(l); ok && !fx.More && s.expireIfDue(seq, now, fx); seq, ok = s.headOf(l) {
		}
	}
}

// expiresPerPriority reports whether expirePriorityHeads applies and may find something to expire.
func (s *state) expiresPerPriority() bool {
	return s.timed > 0 && s.ready > 0 && s.config.Rules43 && !s.config.ExpireAnywhere && s.lists.priorities != nil
}

// tick performs all work that is due at time now.
func (s *state) tick(now int64, fx *effects) {
	if s.resumeAt != 0 && s.resumeAt <= now {
		s.setPaused(false, fx)
	}
	if len(s.retries) > 0 {
		s.resumeDelayed(fx)
	}
	if s.work != nil {
		s.tickWork(fx)
	}
	if s.dedup.deadline() <= now {
		s.dedup.sweep(now)
	}
	if s.parked != nil {
		s.parked.tick(now, fx)
	}
	s.trimToLimit(now, fx)
	if s.timed > 0 {
		s.expire(now, fx)
	}
	if s.expiresPerPriority() {
		s.expirePriorityHeads(now, fx)
	}
	s.dispatch(now, fx)
	if s.checks.next != 0 && s.checks.next <= now {
		s.checkTimeouts(now, fx)
	}
	if s.queueDeadline() <= now {
		fx.QueueExpired = true
		s.idleSince = now // report once, and again after another period if the queue still exists
	}
}

// queueDeadline returns when the queue expires under x-expires, or noDeadline if it has consumers
// or messages that are on their way to a client or a target, or does not expire.
func (s *state) queueDeadline() int64 {
	if s.config.Expires <= 0 || s.consumerCount > 0 || s.delayed > 0 || s.parked.with(ParkedTargetDown) > 0 ||
		s.config.AtLeastOnce && s.hasDeadLetters() {
		return noDeadline
	}
	return s.idleSince + s.config.Expires
}

// Deadline returns when the next doTick is due, in nanoseconds since the queue's epoch, or
// noDeadline if nothing is scheduled.
func (s *state) Deadline() int64 {
	at := min(s.queueDeadline(), s.dedup.deadline(), s.parked.deadline())
	if s.work != nil {
		at = min(at, s.workDeadline())
	}
	if s.checks.next != 0 {
		at = min(at, s.checks.next)
	}
	if s.resumeAt != 0 {
		at = min(at, s.resumeAt)
	}
	if len(s.retries) > 0 {
		at = min(at, s.retries[0].At)
	}
	if s.timed > 0 && len(s.expiries) > 0 { // otherwise all entries are stale, and no tick removes them
		at = min(at, s.expiries[0].At)
	} else if s.timed > 0 && s.ready > 0 && !s.config.ExpireAnywhere {
		seq := s.head()
		at = min(at, s.index.deadline(seq, s.index.entry(seq)))
	}
	if s.expiresPerPriority() {
		for p := range s.lists.priorities {
			if seq, ok := s.headOf(&s.lists.priorities[p]); ok {
				at = min(at, s.index.deadline(seq, s.index.entry(seq)))
			}
		}
	}
	return at
}

// needsClock reports whether every command must carry the current time. A queue with no time-based
// state avoids reading the clock.
func (s *state) needsClock() bool {
	c := &s.config
	return s.timed > 0 || c.TTL >= 0 || c.Expires > 0 || c.Retry != nil || s.delayed > 0 || s.hasRequests ||
		s.parked != nil || s.dedup != nil && s.dedup.ttl > 0 || s.work != nil || s.resumeAt != 0
}

// expireAnywhere implements expire for a queue with x-expire-anywhere. It expires ready messages in
// deadline order, regardless of their position. Unacked messages do not expire, but requeueMessage
// expires one that is requeued after its deadline.
func (s *state) expireAnywhere(now int64, fx *effects) {
	for len(s.expiries) > 0 && s.expiries[0].At <= now {
		if len(fx.Removed)+len(fx.DeadLetters) >= maxExpireStep {
			fx.More = true
			return
		}
		seq := s.expiries[0].Seq
		s.expiries.Pop()
		if e := s.index.entry(seq); s.isReady(seq) && s.index.deadline(seq, e) <= now {
			s.takeAnywhere(e)
			s.deadLetterOrDrop(seq, e, reasonExpired, fx)
		}
	}
}

// trackExpiry adds a message's deadline to the expiry heap if the queue has x-expire-anywhere.
func (s *state) trackExpiry(seq uint64, deadline int64) {
	if !s.config.ExpireAnywhere || deadline == noDeadline {
		return
	}
	s.expiries.Push(due.Entry{At: deadline, Seq: seq})
	s.expiries.Compact(s.timed, func(seq uint64) bool { return s.index.entry(seq) != nil })
}

// rebuildExpiries rebuilds the expiry heap after recovery or a configuration change.
func (s *state) rebuildExpiries() {
	s.expiries = nil
	if !s.config.ExpireAnywhere || s.timed == 0 {
		return
	}
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		s.trackExpiry(seq, s.index.deadline(seq, e))
	}
}

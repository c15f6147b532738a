package queue

import "cmp"

// maxPurgeStep limits the number of entries that one doPurge, doDrop or doCut command examines.
const maxPurgeStep = 4096

// waiting returns the number of messages that are delayed or parked. With at-least-once, that includes first attempts,
// which the deletion of the queue would lose too.
func (s *state) waiting() int {
	n, _ := s.parked.hidden(&s.config)
	if s.config.AtLeastOnce {
		counted, _ := s.countedDeadLetters()
		n += counted
	}
	return s.delayed + n
}

// isWaiting reports whether message seq is delayed or parked. On its first attempt, a dead letter has left the queue as
// far as clients can tell, so a purge that follows a rejection does not take it back.
func (s *state) isWaiting(seq uint64, e *entry) bool {
	return e.meta&statusMask == statusLeaving && (e.meta&metaDelayed != 0 || s.parked.has(seq))
}

// purge removes the ready and waiting messages, or for doDrop all messages, starting at c.From.
// While fx.More is true, the caller must repeat the command from fx.Seq. fx.N leaves out hiddenParked.
func (s *state) purge(c *command, fx *effects) {
	hidden, _ := s.parked.hidden(&s.config)
	uncopied := s.parked.with(ParkedUncopied)
	seq, e := s.index.nextLive(c.From)
	for ; e != nil && seq-c.From < maxPurgeStep && len(fx.Removed) < maxPurgeStep; seq, e = s.index.nextLive(seq + 1) {
		status := e.meta & statusMask
		if status == statusReady || s.isWaiting(seq, e) && s.reserved[seq] != reservedForMove {
			fx.N++
			delete(s.reserved, seq)
			s.unpark(seq, e)
		} else if c.Kind == doPurge {
			continue
		}
		s.uncount(status, e)
		s.remove(seq, e, fx)
	}
	fx.Seq, fx.More = seq, e != nil
	if n := fx.N - (uncopied - s.parked.with(ParkedUncopied)); c.Kind == doPurge && n > 0 {
		s.countRemoval(removedByPurge, uint64(n))
	}
	left, _ := s.parked.hidden(&s.config)
	if fx.N -= hidden - left; !fx.More {
		s.readyOrder.reset(s.index.tail)
		s.retries = nil
	}
}

// withhold sets aside a message whose contents cannot be read from disk. The message is not
// settled, because repairing the log may recover it. If it is already assigned to a consumer, all
// of that consumer's unsent messages are recalled and dispatched again.
func (s *state) withhold(c *command, fx *effects) {
	e := s.index.entry(c.From)
	if e == nil {
		return
	}
	if e.meta&statusMask == statusUnacked {
		s.recallUnsentWith(c.From, fx)
	}
	if e.meta&statusMask == statusReady {
		s.uncount(statusReady, e)
		s.leaving++
		s.leavingBytes += e.bodySize()
		e.meta |= statusLeaving
		s.regroup(c.From, memberHidden)
	}
	s.dispatch(c.Now, fx)
}

// recallUnsentWith recalls all unsent messages of the consumer to which seq is assigned.
func (s *state) recallUnsentWith(seq uint64, fx *effects) {
	for _, cs := range s.consumers {
		if cs == nil {
			continue
		}
		for id := cs.sent + 1; id <= cs.last; id++ {
			if cs.seq(id) == seq {
				s.recallUnsent(cs, fx)
				return
			}
		}
	}
}

// applyMove implements Apply for the commands that move messages to other queues.
func (s *state) applyMove(c *command, fx *effects) {
	switch c.Kind {
	case doMove:
		if s.move(c.From, Removal(c.To), fx); s.work != nil { // the message may have blocked its group
			s.dispatchWork(c.Now, fx)
		}
	case doReserve:
		if s.isReady(c.From) {
			s.reserve(c.From)
			fx.Seq = c.From
		} else if s.parked.has(c.From) { // consumers cannot see it anyway
			fx.Seq = c.From
		}
	case doReserveDelayed:
		s.reserveDelayed(c.From, fx)
	case doUnreserve:
		s.unreserve(c.From, fx)
		s.trimAndDispatch(c.Now, fx)
	}
}

// move removes a ready or waiting message from any position in the queue.
func (s *state) move(seq uint64, how Removal, fx *effects) {
	e, isCounted := s.index.entry(seq), s.parked.get(seq).reason == ParkedUncopied
	switch {
	case s.isReady(seq):
		s.takeAnywhere(e)
	case e != nil && s.isWaiting(seq, e) && s.reserved[seq] != reservedForCancel:
		s.unpark(seq, e)
		s.clearReservation(seq, e)
		s.noteStale()
	default:
		return
	}
	if !isCounted {
		s.countRemoval(cmp.Or(how, removedByMove), 1)
	}
	s.remove(seq, e, fx)
	fx.Seq = seq
}

// reservation is the reason why a message is reserved.
type reservation uint8

const (
	reservedForMove reservation = iota + 1
	reservedForCancel
	reservedWhileDelayed // for a move; it becomes reservedForMove when the delay ends
)

func (s *state) isBeingMoved(seq uint64) bool {
	return s.reserved[seq] == reservedForMove || s.reserved[seq] == reservedWhileDelayed
}

// reserveDelayed reserves a message that is scheduled or waits for a retry. Its delay keeps running.
func (s *state) reserveDelayed(seq uint64, fx *effects) {
	e := s.index.entry(seq)
	if e == nil || e.meta&(statusMask|metaDelayed) != statusLeaving|metaDelayed || s.reserved[seq] != 0 ||
		s.mayBeCancelled(seq) || !s.canWaitElsewhere(seq, e) {
		return
	}
	if s.reserved == nil {
		s.reserved = map[uint64]reservation{}
	}
	s.reserved[seq], fx.Seq = reservedWhileDelayed, seq
}

// canWaitElsewhere reports whether a due time is all that another queue must know about a delayed message. That queue
// would revive a message that expires before it is due, and let an ordered group overtake its retry.
func (s *state) canWaitElsewhere(seq uint64, e *entry) bool {
	if s.isScheduled(seq) {
		return s.work.schedule.Get(seq)&expiresFirst == 0
	}
	isOrdered := s.work != nil && s.work.groups != nil && s.work.groups.Ordered
	return !isOrdered && s.redeliveries[seq].at < s.index.deadline(seq, e)
}

// staysReserved is called when the delay of a message ends, and reports whether a move keeps it from becoming ready.
func (s *state) staysReserved(seq uint64) bool {
	if s.reserved[seq] != reservedWhileDelayed {
		return false
	}
	s.reserved[seq] = reservedForMove
	s.regroup(seq, memberHidden)
	return true
}

// reserve hides a ready message until it is moved or unreserved. The message counts as delayed. Its
// number stays in the ready order unless head reaches and discards it.
func (s *state) reserve(seq uint64) {
	e := s.index.entry(seq)
	s.uncount(statusReady, e)
	s.markDelayed(e)
	if s.reserved == nil {
		s.reserved = map[uint64]reservation{}
	}
	s.reserved[seq] = reservedForMove
	s.regroup(seq, memberHidden)
}

// clearReservation ends a reservation and subtracts the message from the counts. The caller must
// give it a new status.
func (s *state) clearReservation(seq uint64, e *entry) {
	delete(s.reserved, seq)
	s.uncount(statusLeaving, e)
	e.meta &^= metaDelayed | statusMask
}

// unreserve makes a reserved message ready again, or expires it if its deadline has passed. A message
// whose delay has not ended keeps waiting.
func (s *state) unreserve(seq uint64, fx *effects) {
	if r := s.reserved[seq]; r == 0 || r == reservedWhileDelayed {
		delete(s.reserved, seq)
		return
	}
	e := s.index.entry(seq)
	s.clearReservation(seq, e)
	if s.index.deadline(seq, e) <= s.now {
		s.deadLetterOrDrop(seq, e, reasonExpired, fx)
	} else {
		s.makeReady(seq, e, causeUnsent)
		s.fellDue++
	}
}

// Removal is a way in which a message leaves a queue without a consumer's acknowledgement. Each such message is
// counted once, when its fate is decided: a dead letter only after its targets have accepted it or it was dropped.
type Removal uint8

// The first four values are the deadLetterReasons, for dead letters that their targets have accepted.
const (
	removedByMove Removal = Removal(reasonDeliveryLimit) + 1 + iota
	removedByPurge
	removedByRetention
	removedWithQueue
	deadLetterUnroutable
	DeadLetterRefused    // a target was full
	DeadLetterCycle      // every target would have closed a cycle
	DeadLetterUnreadable // the message could not be decoded
	removalEnd
)

// RemovalCounters is the part of Counters that the state machine keeps; see Counters.Removals.
type RemovalCounters struct {
	DeadLettered         DeadLetterCounts // counted when dead-lettering starts, as in RabbitMQ
	DeadLettersConfirmed uint64           // at-least-once dead letters that their targets accepted
	removed              [removalEnd]uint64
	times                *TimeHistograms // nil if they were never on; immutable outside the state machine
}

// Removed returns the number of messages that have left in one way.
func (c *RemovalCounters) Removed(how Removal) uint64 { return c.removed[how] }

func (c *RemovalCounters) add(o *RemovalCounters) {
	c.addTimes(o.times)
	c.DeadLettered.add(&o.DeadLettered)
	c.DeadLettersConfirmed += o.DeadLettersConfirmed
	for i, n := range o.removed {
		c.removed[i] += n
	}
}

// needRemovals returns the counters, and creates them on first use, which most queues never reach.
func (s *state) needRemovals() *RemovalCounters {
	if s.removals == nil {
		s.removals = new(RemovalCounters)
	}
	return s.removals
}

func (s *state) countRemoval(how Removal, n uint64) { s.needRemovals().removed[how] += n }

package queue

// maxPurgeStep limits the number of entries that one doPurge, doDrop or doCut command examines.
const maxPurgeStep = 4096

// purge removes the ready and scheduled messages, or for doDrop all messages, starting at c.From.
// While fx.More is true, the caller must repeat the command from fx.Seq.
func (s *state) purge(c *command, fx *effects) {
	seq, e := s.index.nextLive(c.From)
	for ; e != nil && seq-c.From < maxPurgeStep && len(fx.Removed) < maxPurgeStep; seq, e = s.index.nextLive(seq + 1) {
		status := e.meta & statusMask
		isWaiting := status == statusReady || s.isScheduled(seq) || s.reserved[seq] == reservedForCancel
		if c.Kind == doPurge && !isWaiting {
			continue
		}
		if isWaiting {
			fx.N++
			delete(s.reserved, seq)
		}
		s.uncount(status, e)
		s.remove(seq, e, fx)
	}
	fx.Seq, fx.More = seq, e != nil
	if !fx.More {
		s.readyOrder.reset(s.index.tail)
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
		if s.move(c.From, fx); s.work != nil { // the message may have blocked its group
			s.dispatchWork(c.Now, fx)
		}
	case doReserve:
		if s.isReady(c.From) {
			s.reserve(c.From)
			fx.Seq = c.From
		}
	case doReserveDelayed:
		s.reserveDelayed(c.From, fx)
	case doUnreserve:
		s.unreserve(c.From, fx)
		s.trimAndDispatch(c.Now, fx)
	}
}

// move removes a ready or reserved message from any position in the queue.
func (s *state) move(seq uint64, fx *effects) {
	e := s.index.entry(seq)
	if s.isBeingMoved(seq) {
		s.clearReservation(seq, e)
		e.meta |= statusReady
		s.ready++
		s.readyBytes += e.bodySize()
	} else if !s.isReady(seq) {
		return
	}
	s.takeAnywhere(e)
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
	e.meta |= statusLeaving | metaDelayed
	s.delayed++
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
	}
}

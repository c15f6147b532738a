package queue

// After a failover, consumers keep their unacknowledged messages. Until they claim them, a
// placeholder getter holds all such messages, using each message's sequence number as its delivery
// ID. The old leader may never have sent a message that stays unclaimed, so its requeue is not counted.

// holdUnclaimed adds the placeholder, assigns the messages seqs to it, and returns its slot. It
// must be called before recover.
func (s *state) holdUnclaimed(seqs []uint64) uint32 {
	cs := &consumerState{slot: s.allocSlot(), placeholder: true, unreceived: 1, passive: s.config.Stream}
	s.consumers[cs.slot], s.awaitingClaims = cs, true
	for _, seq := range seqs {
		e := s.index.entry(seq)
		if s.loggedCauses[seq].cause == markReason { // its worker may be running it, and can still acknowledge it
			delete(s.loggedCauses, seq)
			s.mark(seq)
		}
		if e == nil || e.meta&statusMask != statusReady || s.loggedCauses[seq].cause != 0 {
			continue // already removed or dead-lettered
		}
		s.uncount(statusReady, e)
		e.meta = e.meta&^statusMask | statusUnacked | metaDelivered | metaSentLogged
		s.unacked++
		cs.unacked.set(seq, seq)
		cs.outstanding++
		cs.last = max(cs.last, seq)
	}
	cs.sent = cs.last
	return cs.slot
}

// claim transfers message c.To from the placeholder to a returning consumer under its original
// delivery ID c.From, and makes the consumer's later IDs higher than that. If c.To is 0, it only
// advances the IDs. A refused claim leaves the IDs alone, because link credit counts them.
func (s *state) claim(c *command, fx *effects) {
	cs := s.consumers[c.Slot]
	if c.To != 0 {
		from := s.consumers[c.Size]
		if from == nil || from.seq(c.To) == 0 || cs.seq(c.From) != 0 {
			return
		}
		from.remove(c.To)
		cs.unacked.set(c.From, c.To)
		cs.outstanding++
		fx.N = 1
		if s.work != nil && s.work.History {
			s.work.history.noteDelivery(c.To, lastDelivery{to: cs.receiver})
		}
	}
	cs.last = max(cs.last, c.From)
	cs.sent = cs.last
}

// finishClaims runs when the placeholder is released. Until then there is no single active
// consumer, because new deliveries would overtake the unclaimed messages. The consumer in slot
// next-1 now becomes active. If next is 0, no returning consumer had received a message, so the
// first to attach becomes active, as in a new queue.
func (s *state) finishClaims(next uint64) {
	s.awaitingClaims = false
	if !s.config.SingleActive {
		return
	}
	var cs *consumerState
	if next > 0 {
		cs = s.consumers[next-1]
	} else if cs = s.firstAttached(); cs == nil {
		return
	}
	cs.passive, s.activeChanged = false, true
	s.rotation.relist(cs)
	if s.config.Rules43 {
		s.updateYielding()
	}
}

// firstAttached returns the consumer that attached first, or nil if there is none.
func (s *state) firstAttached() (first *consumerState) {
	for _, cs := range s.consumers {
		if cs != nil && cs.level != nil && (first == nil || cs.attachOrder < first.attachOrder) {
			first = cs
		}
	}
	return first
}

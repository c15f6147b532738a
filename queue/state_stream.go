package queue

// In a stream, every consumer can read every message. Settling a delivery only returns prefetch
// credit. The state machine does not track read positions; doRead tells it how many messages were
// sent. The index stays empty, because the messages are in a stream.Store.

// applyStream executes the commands that streams handle differently, and returns false for all
// others.
func (s *state) applyStream(c *command, fx *effects) bool {
	switch c.Kind {
	case doAttach:
		s.attachReader(c, fx)
	case doOpen, doBlock:
		cs := s.consumers[c.Slot]
		cs.open = c.Kind == doOpen
		fx.touch(cs.slot)
	case doGrant:
		s.consumers[c.Slot].creditLimit = c.To
		fx.touch(c.Slot)
	case doRead:
		s.markRead(s.consumers[c.Slot], c.To)
	case doClaim: // a delivery belongs to one consumer only, so every claim succeeds
		cs := s.consumers[c.Slot]
		cs.last = max(cs.last, c.From)
		if cs.sent = cs.last; c.To != 0 && cs.seq(c.From) == 0 {
			cs.unacked.set(c.From, c.To)
			cs.outstanding++
			s.unacked++
			fx.N = 1
		}
	case Settle, Discard, Requeue, Nack, Reject, Return, Park:
		cs := s.consumers[c.Slot]
		s.settleStream(cs, c.From, c.To)
		fx.touch(cs.slot)
	case doDetach:
		s.detachReader(s.consumers[c.Slot])
	case doRelease:
		cs := s.consumers[c.Slot]
		s.detachReader(cs)
		s.settleStream(cs, 1, cs.last)
		s.consumers[cs.slot] = nil
		s.freeSlots = append(s.freeSlots, cs.slot)
	default:
		return false
	}
	return true
}

// markRead records that the next n deliveries of a stream consumer were sent. The caller has put them into
// cs.unacked. With link credit nothing depends on their settlement, and nothing would limit their number, so
// they are forgotten immediately.
func (s *state) markRead(cs *consumerState, n uint64) {
	cs.last += n
	cs.sent, cs.outstanding = cs.last, cs.outstanding+int(n)
	s.unacked += int(n)
	if cs.hasCredit {
		s.settleStream(cs, cs.last-n+1, cs.last)
	}
}

// attachReader adds a stream consumer. As in RabbitMQ, the exclusive flag is ignored. A getter also
// gets a slot, but never uses it because streams refuse basic.get.
func (s *state) attachReader(c *command, fx *effects) {
	cs := &consumerState{slot: s.allocSlot(), passive: true}
	s.consumers[cs.slot] = cs
	fx.Slot = cs.slot
	if spec := c.Consumer; spec != nil {
		cs.prefetch, cs.ownTimeout, cs.passive = int32(spec.Prefetch), spec.Timeout, false
		cs.hasCredit, cs.noAck = spec.Credit, spec.NoAck
		s.consumerCount++
	}
	s.setTimeout(cs)
}

// detachReader stops deliveries to a stream consumer. In a stream, passive means detached.
func (s *state) detachReader(cs *consumerState) {
	if !cs.passive {
		cs.passive = true
		s.consumerCount--
	}
}

// settleStream settles deliveries, which returns their prefetch credit.
func (s *state) settleStream(cs *consumerState, from, to uint64) {
	for id := cs.firstSent(from, to); id != 0; id = cs.firstSent(id+1, to) {
		cs.remove(id)
		s.unacked--
	}
}

// credit returns how many more deliveries a stream consumer may be sent.
func (cs *consumerState) credit() int {
	if !cs.open || cs.passive {
		return 0
	}
	if cs.hasCredit {
		return int(min(cs.remainingCredit(), maxUnsent))
	}
	return int(cs.prefetch) - cs.outstanding
}

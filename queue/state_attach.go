package queue

// attach adds a consumer or getter. As in RabbitMQ, an exclusive consumer is refused if the queue
// has another consumer, and then keeps other consumers out; getters are unaffected. With a single
// active consumer, the first consumer to attach is active regardless of priority, but from RabbitMQ
// 4.0 on a quorum queue's active consumer yields to a higher priority.
func (s *state) attach(c *command, fx *effects) {
	spec := c.Consumer
	if spec != nil && (s.exclusive || spec.Exclusive && (s.consumerCount > 0 || s.config.SingleActive)) {
		fx.Refused = true
		return
	}
	cs := &consumerState{slot: s.allocSlot()}
	s.consumers[cs.slot] = cs
	fx.Slot = cs.slot
	if spec == nil {
		s.setTimeout(cs)
		return
	}
	cs.noAck, cs.shared.enabled = spec.NoAck, spec.Shared
	cs.prefetch, cs.ownTimeout = int32(spec.Prefetch), spec.Timeout
	cs.receiver, cs.hasCredit, cs.forwarding = spec.Receiver, spec.Credit, spec.Forwarding
	s.setTimeout(cs)
	cs.passive = s.config.SingleActive && (s.consumerCount > 0 || s.awaitingClaims)
	s.rotation.attach(cs, spec.Priority)
	s.consumerCount++
	s.exclusive = spec.Exclusive
	if cs.passive && s.config.Rules43 {
		s.updateYielding()
	}
}

// updateYielding makes the single active consumer yield, or stop yielding, after a consumer with a
// higher priority has attached or detached. As in RabbitMQ, the successor takes over once the
// yielding consumer has no unacknowledged messages.
func (s *state) updateYielding() {
	next := s.nextActive()
	for _, cs := range s.consumers {
		if cs == nil || cs.level == nil || cs.passive && !cs.yielding {
			continue
		}
		if outranked := next.level.priority > cs.level.priority; outranked != cs.yielding {
			cs.passive, cs.yielding = outranked, outranked
			s.refreshConsumer(cs)
		}
		return
	}
}

// allocSlot returns a free consumer slot.
func (s *state) allocSlot() uint32 {
	if n := len(s.freeSlots); n > 0 {
		slot := s.freeSlots[n-1]
		s.freeSlots = s.freeSlots[:n-1]
		return slot
	}
	s.consumers = append(s.consumers, nil)
	return uint32(len(s.consumers) - 1)
}

// detach stops deliveries to a consumer. It can still settle the messages that it was sent.
func (s *state) detach(cs *consumerState, now int64, fx *effects) {
	s.recallUnsent(cs, fx)
	if cs.level == nil {
		return
	}
	s.rotation.detach(cs)
	s.consumerCount--
	if s.config.SingleActive && (!cs.passive || cs.yielding) {
		cs.yielding = false
		s.promoteNext()
	} else if cs.passive && s.config.Rules43 {
		s.updateYielding()
	}
	s.exclusive = false
	if s.consumerCount == 0 {
		s.idleSince, s.unusedSince = now, now
		fx.AutoDelete = s.config.AutoDelete
	}
}

// promoteNext makes the next candidate the single active consumer.
func (s *state) promoteNext() {
	if next := s.nextActive(); next != nil {
		next.passive, s.activeChanged = false, true
		s.rotation.relist(next)
	}
}

// nextActive returns the next single active consumer, or nil if there is no consumer. As observed
// in RabbitMQ, this is the earliest attached among those with the highest priority.
func (s *state) nextActive() (next *consumerState) {
	for _, cs := range s.consumers {
		if cs == nil || cs.level == nil {
			continue
		}
		if next == nil || cs.level.priority > next.level.priority ||
			cs.level == next.level && cs.attachOrder < next.attachOrder {
			next = cs
		}
	}
	return next
}

// setPaused pauses or resumes the queue. Pausing recalls unsent messages, except from consumers
// with a channel-wide prefetch, whose channel has already granted a credit for each.
func (s *state) setPaused(on bool, fx *effects) {
	s.rotation.paused, s.resumeAt = on, 0
	for _, cs := range s.consumers {
		if on && cs != nil && cs.level != nil && !cs.shared.enabled {
			s.recallUnsent(cs, fx)
		}
	}
}

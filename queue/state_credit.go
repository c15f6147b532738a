package queue

// Link credit is the flow control of an AMQP 1.0 consumer. Unlike a prefetch, it is not renewed by settling. Its
// limit is an absolute delivery ID, so repeating a grant changes nothing.

// remainingCredit returns how many more messages the consumer's link credit allows.
func (cs *consumerState) remainingCredit() uint64 { return max(cs.creditLimit, cs.last) - cs.last }

// grant sets the limit of cs and recalls the unsent messages beyond it.
func (s *state) grant(cs *consumerState, limit uint64, fx *effects) {
	cs.creditLimit = limit
	for ; cs.last > max(cs.sent, limit); cs.last-- {
		s.requeueMessage(cs.remove(cs.last), causeUnsent, fx)
	}
	s.refreshConsumer(cs)
}

// hasDeliveredAll reports whether cs, which has credit left, has been sent everything that the queue can
// deliver to it now. A pause, a limit, group order or another active consumer can hold messages back for any
// length of time, so those messages do not count. Messages that wait for claims or for a cancellation do.
func (s *state) hasDeliveredAll(cs *consumerState) bool {
	// An open consumer with credit is assigned every deliverable message; see the invariants of state.
	return cs.open && cs.sent == cs.last && !s.awaitingClaims && (s.work == nil || len(s.work.ids.requests) == 0)
}

package queue

// consumerState is the state machine's view of a consumer or getter: its credit and its
// unacknowledged messages. Each assigned message gets the next delivery ID, starting at 1. The sink
// has accepted the IDs up to sent, and the client may settle them. IDs from sent+1 to last are
// unsent.
type consumerState struct {
	slot        uint32         // index in state.consumers
	prefetch    int32          // limit on outstanding; 0 means unlimited
	level       *priorityLevel // nil for a getter or a detached consumer
	prev        *consumerState
	next        *consumerState
	listed      bool // linked into its level's list through prev and next
	open        bool // started, and its sink has capacity
	passive     bool // not the single active consumer
	yielding    bool // passive, but its successor waits until it has settled everything
	noAck       bool
	hasCredit   bool
	forwarding  bool   // see ForwardingArgument
	placeholder bool   // holds unclaimed messages after a failover; see holdUnclaimed
	unreceived  uint64 // if not 0, the client may lack the deliveries from this ID on
	attachOrder uint64 // order of attachment, starting at 1
	shared      sharedPrefetch
	receiver    *receiver // for history copies; nil if there is nothing to say

	// Link credit replaces the prefetch if hasCredit is set.
	creditLimit uint64 // highest delivery ID that may be assigned

	ackTimeout

	unacked     window[uint64] // sequence numbers by delivery ID
	outstanding int            // number of IDs in unacked and revoked
	// revoked holds the IDs of deliveries that timed out and were requeued. They count towards the
	// prefetch until the client settles them.
	revoked map[uint64]bool
	last    uint64 // last delivery ID assigned
	sent    uint64 // last delivery ID that the sink accepted
}

// sharedPrefetch is a consumer's share of the channel-wide prefetch.
type sharedPrefetch struct {
	enabled      bool  // the channel has a prefetch; see state.admit
	spareCredits int32 // credits taken for messages that were later recalled
}

// canReceive reports whether another message can be assigned to the consumer. As in RabbitMQ, the
// prefetch does not limit a no-ack consumer. maxUnsent limits every consumer, so that none is
// assigned a whole backlog before its socket can accept it.
func (cs *consumerState) canReceive() bool {
	if !cs.open || cs.passive || cs.level == nil || cs.last-cs.sent >= maxUnsent {
		return false
	}
	if cs.hasCredit {
		return cs.last < cs.creditLimit
	}
	return cs.noAck || cs.prefetch == 0 || cs.outstanding < int(cs.prefetch)
}

// maxUnsent limits the messages that are assigned to a consumer but not yet accepted by its sink.
const maxUnsent = 1024

// assign records message seq under the next delivery ID.
func (cs *consumerState) assign(seq uint64) {
	cs.last++
	cs.outstanding++
	cs.unacked.set(cs.last, seq)
}

// unassign undoes assign if message seq is unsent, and reports whether it is. The later messages move up, because
// delivery IDs have no gaps.
func (cs *consumerState) unassign(seq uint64) bool {
	id := cs.sent + 1
	for id <= cs.last && cs.seq(id) != seq {
		id++
	}
	if id > cs.last {
		return false
	}
	for ; id < cs.last; id++ {
		*cs.unacked.at(id) = cs.seq(id + 1)
	}
	cs.remove(cs.last)
	cs.last--
	return true
}

// seq returns the sequence number of the unacked message with the given delivery ID, or 0.
func (cs *consumerState) seq(id uint64) uint64 {
	if p := cs.unacked.at(id); p != nil {
		return *p
	}
	return 0
}

// firstSent returns the lowest delivery ID in [from, to] that was sent and is still unacknowledged,
// or 0 if there is none.
func (cs *consumerState) firstSent(from, to uint64) uint64 {
	to = min(to, cs.sent)
	if from > to {
		return 0
	}
	if id, ok := cs.unacked.next(from); ok && id <= to {
		return id
	}
	return 0
}

// remove removes an unacked delivery and returns its sequence number.
func (cs *consumerState) remove(id uint64) uint64 {
	seq := *cs.unacked.at(id)
	cs.unacked.drop(id)
	cs.outstanding--
	return seq
}

// revoke is like remove, but the delivery keeps counting towards the prefetch.
func (cs *consumerState) revoke(id uint64) uint64 {
	seq := cs.remove(id)
	cs.outstanding++
	if cs.revoked == nil {
		cs.revoked = map[uint64]bool{}
	}
	cs.revoked[id] = true
	return seq
}

// settleRevoked frees the prefetch credit of the revoked IDs in [from, to], which the client has
// now settled.
func (cs *consumerState) settleRevoked(from, to uint64) {
	for id := range cs.revoked { // map order does not affect the result
		if id >= from && id <= to {
			delete(cs.revoked, id)
			cs.outstanding--
		}
	}
}

// priorityLevel groups the consumers of one priority. Every consumer that can receive a message is
// in its linked list, in serving order. A consumer that can no longer receive is removed lazily,
// when it reaches the head.
type priorityLevel struct {
	priority  int32
	consumers int // attached consumers, whether listed or not
	head      *consumerState
	tail      *consumerState
}

func (l *priorityLevel) push(cs *consumerState) {
	cs.listed, cs.prev, cs.next = true, l.tail, nil
	if l.tail == nil {
		l.head = cs
	} else {
		l.tail.next = cs
	}
	l.tail = cs
}

func (l *priorityLevel) remove(cs *consumerState) {
	if cs.prev == nil {
		l.head = cs.next
	} else {
		cs.prev.next = cs.next
	}
	if cs.next == nil {
		l.tail = cs.prev
	} else {
		cs.next.prev = cs.prev
	}
	cs.listed, cs.prev, cs.next = false, nil, nil
}

// consumerRotation selects the consumer for the next message. It serves the highest priority that
// has a consumer able to receive, round-robin within that priority.
type consumerRotation struct {
	levels   []*priorityLevel // in descending priority order
	attached uint64           // number of consumers ever attached
	paused   bool             // no consumer is served
}

// front returns the consumer that should get the next message, or nil if none can receive it.
// Consumers that cannot receive lose their position, so call it only when there is a message to
// deliver.
func (r *consumerRotation) front() *consumerState {
	if r.paused {
		return nil
	}
	for _, l := range r.levels {
		for l.head != nil {
			if l.head.canReceive() {
				return l.head
			}
			l.remove(l.head)
		}
	}
	return nil
}

// hasWaitingConsumer reports whether a consumer of priority 0 or more can receive a message. Unlike
// consumerRotation.front, it changes nothing.
func (s *state) hasWaitingConsumer() bool {
	for _, l := range s.rotation.levels {
		for cs := l.head; cs != nil && l.priority >= 0 && !s.rotation.paused; cs = cs.next {
			if cs.canReceive() {
				return true
			}
		}
	}
	return false
}

func (r *consumerRotation) attach(cs *consumerState, priority int32) {
	i := 0
	for i < len(r.levels) && r.levels[i].priority > priority {
		i++
	}
	if i == len(r.levels) || r.levels[i].priority != priority {
		r.levels = append(r.levels, nil)
		copy(r.levels[i+1:], r.levels[i:])
		r.levels[i] = &priorityLevel{priority: priority}
	}
	r.attached++
	cs.level, cs.attachOrder = r.levels[i], r.attached
	cs.level.consumers++
}

func (r *consumerRotation) detach(cs *consumerState) {
	l := cs.level
	if cs.listed {
		l.remove(cs)
	}
	cs.level = nil
	l.consumers--
	if l.consumers > 0 {
		return
	}
	for i, have := range r.levels {
		if have == l {
			r.levels = append(r.levels[:i], r.levels[i+1:]...)
			return
		}
	}
}

// relist appends cs to its level's list if it is unlisted and can receive messages again.
func (r *consumerRotation) relist(cs *consumerState) {
	if !cs.listed && cs.canReceive() {
		cs.level.push(cs)
	}
}

// rotate moves a consumer that was just assigned a message to the end of its list. As in RabbitMQ,
// a classic queue's consumer whose prefetch is now exhausted keeps that position if it acknowledges
// before it reaches the head. In a quorum queue it leaves the list and later rejoins at the end.
func (r *consumerRotation) rotate(cs *consumerState, quorum bool) {
	stays := !quorum || cs.canReceive()
	if cs.listed && (cs.next != nil || !stays) {
		cs.level.remove(cs)
		if stays {
			cs.level.push(cs)
		}
	}
}

// directConsumer returns the consumer that may receive messages directly, bypassing the index, or
// nil. The queue must be empty and have no length limit or time-based state. The consumer must use
// no-ack and be the only one of its priority in the rotation.
func (s *state) directConsumer() *consumerState {
	if s.ready > 0 || s.config.Limit != nil || s.needsClock() {
		return nil
	}
	cs := s.rotation.front()
	if cs == nil || !cs.noAck || cs.shared.enabled || cs.next != nil || cs.sent < cs.last {
		return nil
	}
	return cs
}

// markSentDirect advances the delivery IDs and sequence numbers past c.To direct deliveries.
func (s *state) markSentDirect(c *command) {
	cs := s.consumers[c.Slot]
	cs.last += c.To
	cs.sent = cs.last
	s.index.raiseTail(s.index.tail + c.To)
	s.next = s.index.tail
}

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

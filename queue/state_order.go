package queue

import "math"

// readyOrder determines the order in which ready messages are delivered.
//
// A plain queue delivers in sequence number order. Messages below next have been assigned at least
// once, and those that were requeued are in the requeued heap. Messages from next on are "fresh":
// they have never been assigned, so they can be found in the index and need no list. Priority
// queues and quorum queues additionally use readyLists.
//
// Removing a message from the middle of the queue leaves a stale number in the lists. head skips
// such numbers, and filter removes them once there are many.
type readyOrder struct {
	next     uint64                 // no message at or after this number has been assigned
	requeued seqHeap                // ready messages below next
	lists    *readyLists            // nil except for priority and quorum queues
	stale    int                    // messages removed from the middle since the last filter
	reserved map[uint64]reservation // see state.reserve
}

// requeueCause is the reason why a message is requeued.
type requeueCause uint8

const (
	causeUnsent       requeueCause = iota // the message was never sent to the client
	causeConsumerLost                     // the channel was closed, or the delivery timed out
	causeLinkLost                         // like causeConsumerLost, for a consumer with ForwardingArgument
	causeUnreceived                       // the message was sent, but may not have reached the client
	causeRecover                          // the client sent basic.recover
	causeNack                             // the client sent basic.nack with requeue
	causeReject                           // the client sent basic.reject with requeue
	causeReturn                           // an AMQP 1.0 client released the message
)

// readyLists holds the extra lists of a priority queue or quorum queue.
type readyLists struct {
	// priorities has one list per priority, starting at 0. If it is nil, fresh messages are
	// delivered starting at readyOrder.next.
	priorities []priorityList

	// A quorum queue keeps requeued messages in the order in which they were requeued, as observed
	// in RabbitMQ.
	front     deque[uint64]    // delivered before all other messages
	back      deque[backEntry] // requeued without a delivery limit; follow all messages queued at that time
	lastFront int64            // redelivery.at of the newest message in front; increasing
	lastBack  redelivery       // redelivery of the newest message in back
}

// priorityList holds the ready messages of one priority. Requeued messages are delivered first.
type priorityList struct {
	fresh    deque[uint64] // never assigned, in publish order
	requeued seqHeap
}

// backEntry is a requeued message that is delivered after all messages with sequence numbers below
// after.
type backEntry struct{ seq, after uint64 }

// init creates the lists that the queue type needs.
func (o *readyOrder) init(c *config) {
	o.next = 1
	if c.Work != nil && c.Work.Groups.Fingerprint != 0 {
		return
	}
	if c.MaxPriority > 0 {
		o.lists = &readyLists{priorities: make([]priorityList, int(c.MaxPriority)+1)}
	} else if c.Quorum {
		o.lists = new(readyLists)
	}
}

// reset empties all lists. Delivery continues at sequence number tail.
func (o *readyOrder) reset(tail uint64) {
	o.next = tail
	o.requeued.reset()
	o.stale = 0
	if o.lists != nil {
		clear(o.lists.priorities)
		o.lists.front, o.lists.back = deque[uint64]{}, deque[backEntry]{}
	}
}

// filter removes from all lists the sequence numbers for which keep returns false.
func (o *readyOrder) filter(keep func(seq uint64) bool) {
	o.requeued.filter(keep)
	if o.lists == nil {
		return
	}
	for i := range o.lists.priorities {
		o.lists.priorities[i].requeued.filter(keep)
		o.lists.priorities[i].fresh.filter(keep)
	}
	o.lists.front.filter(keep)
	o.lists.back.filter(func(r backEntry) bool { return keep(r.seq) })
}

// isReady reports whether message seq is in the queue and ready.
func (s *state) isReady(seq uint64) bool {
	e := s.index.entry(seq)
	return e != nil && e.meta&statusMask == statusReady
}

// head returns the next message to deliver. At least one message must be ready.
func (s *state) head() uint64 {
	if s.lists != nil {
		return s.headOfLists()
	}
	for len(s.requeued) > 0 {
		if s.isReady(s.requeued[0]) {
			return s.requeued[0]
		}
		s.requeued.pop()
	}
	seq, ok := s.nextFresh()
	if !ok {
		panic("queue: ready count is positive but no message is ready")
	}
	return seq
}

// nextFresh advances s.next to the first ready message that is not in the front or back list, and
// returns it. ok is false if there is none.
func (s *state) nextFresh() (seq uint64, ok bool) {
	for s.next < s.index.tail {
		if e := s.index.entry(s.next); e != nil && e.meta&statusMask == statusReady && !s.isOutOfOrder(s.next, e) {
			return s.next, true
		}
		s.next, _ = s.index.nextCandidate(s.next + 1)
	}
	s.next = s.index.tail
	return 0, false
}

// headOfLists implements head for a priority or quorum queue. The front list comes first, and the
// back list is interleaved with the fresh messages.
func (s *state) headOfLists() uint64 {
	l := s.lists
	for ; l.front.n > 0; l.front.pop() {
		if seq := *l.front.front(); s.isReady(seq) {
			return seq
		}
	}
	if l.priorities != nil {
		return s.headOfPriorities()
	}
	for l.back.n > 0 && !s.isReady(l.back.front().seq) {
		l.back.pop()
	}
	seq, ok := s.nextFresh()
	// In a quorum queue, this heap holds only unsent messages and scheduled messages that became due.
	for ; len(s.requeued) > 0; s.requeued.pop() {
		if due := s.requeued[0]; s.isReady(due) && !s.isOutOfOrder(due, s.index.entry(due)) {
			seq, ok = due, true
			break
		}
	}
	if l.back.n > 0 && (!ok || l.back.front().after <= seq) {
		return l.back.front().seq
	}
	return seq
}

// headOfPriorities returns the head of the highest priority that has a ready message.
func (s *state) headOfPriorities() uint64 {
	for p := len(s.lists.priorities) - 1; p >= 0; p-- {
		if seq, ok := s.headOf(&s.lists.priorities[p]); ok {
			return seq
		}
	}
	panic("queue: ready count is positive but no message is ready")
}

// headOf returns the first ready message of one priority. ok is false if there is none.
func (s *state) headOf(l *priorityList) (seq uint64, ok bool) {
	for ; len(l.requeued) > 0; l.requeued.pop() {
		if s.isReady(l.requeued[0]) {
			return l.requeued[0], true
		}
	}
	for ; l.fresh.n > 0; l.fresh.pop() {
		seq := *l.fresh.front()
		if e := s.index.entry(seq); e != nil && e.meta&statusMask == statusReady && !s.isOutOfOrder(seq, e) {
			return seq, true
		}
	}
	return 0, false
}

// takeAnywhere takes a ready message out of any position in the queue. Its number stays in the
// lists as a stale entry until there are enough of those to filter. The caller must call
// deadLetterOrDrop or remove next.
func (s *state) takeAnywhere(e *entry) {
	s.uncount(statusReady, e)
	e.meta &^= statusMask
	s.noteStale()
}

// noteStale records that the lists may have one more stale entry, and filters them if there are many.
func (s *state) noteStale() {
	if s.stale++; s.stale > s.ready+s.delayed+maxIdleRingSize {
		s.stale = 0
		s.filter(func(seq uint64) bool {
			e := s.index.entry(seq)
			// Delayed messages keep their list entries; see reinsert.
			return e != nil && (e.meta&statusMask == statusReady ||
				e.meta&(statusMask|metaDelayed) == statusLeaving|metaDelayed)
		})
	}
}

// removeFromOrder removes seq, which must be the head, from the list that holds it.
func (s *state) removeFromOrder(seq uint64, e *entry) {
	if s.lists != nil && s.lists.removeHead(seq, e) {
		return
	}
	if len(s.requeued) > 0 && s.requeued[0] == seq {
		s.requeued.pop()
	} else if seq == s.next {
		s.next++
	}
}

// removeHead removes seq, which must be the head of the queue or of its priority, from the lists.
// It returns false if seq is in none of them, as with a fresh message of a quorum queue.
func (l *readyLists) removeHead(seq uint64, e *entry) bool {
	switch {
	case l.front.n > 0 && *l.front.front() == seq:
		l.front.pop()
	case l.priorities != nil:
		if p := &l.priorities[e.priority()]; len(p.requeued) > 0 && p.requeued[0] == seq {
			p.requeued.pop()
		} else {
			p.fresh.pop()
		}
	case l.back.n > 0 && l.back.front().seq == seq:
		l.back.pop()
	default:
		return false
	}
	return true
}

// reinsert puts a requeued message back into the ready order. After a restart, a message whose
// delayed retry is due may still be among the fresh messages, and then nothing needs to be done.
func (s *state) reinsert(seq uint64, e *entry, cause requeueCause) {
	switch l := s.lists; {
	case l == nil && seq >= s.next: // still among the fresh messages
	case s.work != nil && s.work.groups != nil: // deliveries would never remove it from the heap
		s.next = seq
	case l == nil:
		s.requeued.push(seq)
	case l.priorities != nil && (!s.config.Quorum || cause == causeUnsent && !s.isOutOfOrder(seq, e)):
		p := &l.priorities[e.priority()]
		if p.fresh.n == 0 || *p.fresh.front() > seq { // otherwise it is still in fresh
			p.requeued.push(seq)
		}
	case cause == causeUnsent && !s.isOutOfOrder(seq, e): // must not overtake the front list
		if seq < s.next {
			s.requeued.push(seq)
		}
	case cause == causeUnsent:
		l.front.pushFront(seq)
	case cause >= causeRecover && s.config.DeliveryLimit < 0 && l.priorities == nil:
		s.requeueAtBack(seq, e)
	default:
		s.requeueAtFront(seq, e)
	}
}

// requeueAtFront appends a message to the front list.
func (s *state) requeueAtFront(seq uint64, e *entry) {
	l := s.lists
	l.lastFront++
	l.front.push(seq)
	old := s.redeliveries[seq]
	s.setRedelivery(seq, e, redelivery{count: old.count, uncounted: old.uncounted, placement: placeFront,
		at: l.lastFront})
}

// requeueAtBack places a message after all messages that are currently in the queue.
func (s *state) requeueAtBack(seq uint64, e *entry) {
	l, at := s.lists, int64(s.index.tail)
	switch {
	case l.lastBack.at != at:
		l.lastBack = redelivery{placement: placeBack, at: at}
	case l.lastBack.tie < math.MaxUint16:
		l.lastBack.tie++
	}
	l.back.push(backEntry{seq, s.index.tail})
	st := l.lastBack
	old := s.redeliveries[seq]
	st.count, st.uncounted = old.count, old.uncounted
	s.setRedelivery(seq, e, st)
}

// add appends a new message to the list for its priority. A queue without priorities needs no list
// of fresh messages.
func (l *readyLists) add(seq uint64, meta uint32) {
	if l.priorities != nil {
		l.priorities[uint8(meta>>priorityShift)].fresh.push(seq)
	}
}

// rank returns a sort key that orders fresh messages as head would deliver them.
func (s *state) rank(seq uint64) uint64 {
	if s.lists == nil || s.lists.priorities == nil {
		return seq
	}
	return uint64(255-s.index.entry(seq).priority())<<56 | seq
}

// visitUpcoming visits the messages that will be delivered soon, roughly in delivery order, until
// visit returns false. At least one message must be ready. It may also visit messages that are not
// ready or have been removed.
func (s *state) visitUpcoming(visit func(seq uint64) bool) {
	if s.lists != nil && s.lists.priorities != nil {
		s.lists.visitUpcoming(visit)
		return
	}
	for seq, e := s.index.nextLive(s.head()); e != nil && visit(seq); seq, e = s.index.nextLive(seq + 1) {
	}
}

func (ls *readyLists) visitUpcoming(visit func(seq uint64) bool) {
	for i := range ls.front.n {
		if !visit(*ls.front.at(i)) {
			return
		}
	}
	for p := len(ls.priorities) - 1; p >= 0; p-- {
		l := &ls.priorities[p]
		for _, seq := range l.requeued {
			if !visit(seq) {
				return
			}
		}
		for i := range l.fresh.n {
			if !visit(*l.fresh.at(i)) {
				return
			}
		}
	}
}

// seqHeap is a min-heap of the sequence numbers of requeued messages. It may contain numbers of
// removed messages, which its users must skip.
type seqHeap []uint64

func (r *seqHeap) push(seq uint64) {
	heap := append(*r, seq)
	i := len(heap) - 1
	for i > 0 {
		parent := (i - 1) / 2
		if heap[parent] <= seq {
			break
		}
		heap[i] = heap[parent]
		i = parent
	}
	heap[i] = seq
	*r = heap
}

// pop removes the lowest number, which is at index 0.
func (r *seqHeap) pop() {
	heap := *r
	last := heap[len(heap)-1]
	heap = heap[:len(heap)-1]
	if len(heap) == 0 {
		r.reset()
		return
	}
	i := 0
	for {
		child := 2*i + 1
		if child >= len(heap) {
			break
		}
		if child+1 < len(heap) && heap[child+1] < heap[child] {
			child++
		}
		if heap[child] >= last {
			break
		}
		heap[i] = heap[child]
		i = child
	}
	heap[i] = last
	*r = heap
}

// reset empties the heap and frees its memory if it is large.
func (r *seqHeap) reset() {
	if cap(*r) > maxIdleRingSize {
		*r = nil
		return
	}
	*r = (*r)[:0]
}

// filter removes the numbers for which keep returns false.
func (r *seqHeap) filter(keep func(seq uint64) bool) {
	old := *r
	*r = old[:0]
	for _, seq := range old {
		if keep(seq) {
			r.push(seq)
		}
	}
}

// PriorityCount is the number of ready messages with one priority. The count may be slightly too
// high.
type PriorityCount struct{ Priority, Ready int }

// priorityCounts returns the length of each non-empty priority list, highest priority first. The
// lengths may include stale entries.
func (s *state) priorityCounts() (out []PriorityCount) {
	if s.lists == nil {
		return nil
	}
	atFrontCount := make([]int, len(s.lists.priorities)) // messages in the front list, by priority
	for i := range s.lists.front.n {
		if e := s.index.entry(*s.lists.front.at(i)); e != nil && len(atFrontCount) > 0 {
			atFrontCount[e.priority()]++
		}
	}
	for p := len(s.lists.priorities) - 1; p >= 0; p-- {
		l := &s.lists.priorities[p]
		if n := atFrontCount[p] + len(l.requeued) + l.fresh.n; n > 0 {
			out = append(out, PriorityCount{p, n})
		}
	}
	return out
}

// oldest returns the sequence numbers of the oldest message and of the oldest sent but
// unacknowledged message. Each is 0 if there is no such message.
func (s *state) oldest() (oldest, unacked uint64) {
	if seq, e := s.firstUnparked(); e != nil {
		oldest = seq
	}
	for _, cs := range s.consumers {
		if cs == nil || s.unacked == 0 {
			continue
		}
		if id := cs.firstSent(1, cs.sent); id != 0 && (unacked == 0 || cs.seq(id) < unacked) {
			unacked = cs.seq(id)
		}
	}
	return oldest, unacked
}

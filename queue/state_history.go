package queue

import "slices"

// With x-history-stream, a finished message stays in the index until the broker has copied it to
// the stream. It no longer counts towards any limit, and blocks neither its group nor its
// deduplication key. Its result is logged like the reason of a dead letter, so that recovery does
// not deliver it again.

// result is the way in which a message finished. The dead-letter reasons are results too.
type result uint8

const (
	resultAcked result = result(reasonDeliveryLimit) + 1 + iota
	resultCancelled
)

// finishedReason is added to a result to make the reason of a ControlDeadLettered record.
const finishedReason deadLetterReason = 16

func (r result) String() string {
	switch r {
	case resultAcked:
		return "acked"
	case resultCancelled:
		return "cancelled"
	}
	return deadLetterReason(r).String()
}

// endsDelivery reports whether the result is that of a delivery which did not count as a requeue.
func (r result) endsDelivery() bool {
	return r == resultAcked || r == result(reasonRejected) || r == result(reasonDeliveryLimit)
}

// resultOf returns the result of a message that awaits its copy, and 0 for any other message.
func (s *state) resultOf(seq uint64) result {
	if s.work == nil {
		return 0
	}
	return result(s.work.history.results.get(seq))
}

// loggedResult returns the cause of the ControlDeadLettered record that recovery needs for a
// message that is not parked, or 0 if it needs none.
func (s *state) loggedResult(seq uint64) deadLetterReason {
	if r := s.resultOf(seq); r != 0 {
		return finishedReason + deadLetterReason(r)
	}
	if s.isMarked(seq) {
		return markReason
	}
	return 0
}

// Limits on the finished messages that a queue keeps for its history stream. Beyond them the oldest
// are given up, so that an unavailable stream never stops the work.
const (
	MaxPendingHistory      = 100_000
	maxPendingHistoryBytes = 1 << 30 // more than the largest message
)

// history holds the finished messages, and what their copies will say about unfinished ones.
type history struct {
	pending          deque[finishedMessage] // oldest first
	bytes            int64                  // stored size of the messages in pending
	results          column                 // the result of each message in pending
	deliveries       map[uint64]lastDelivery
	deadLetters      map[uint64]result // messages that finish when their dead letter is accepted
	hasEndedDelivery bool              // a message has finished in the hands of a client
}

// Worker identifies the client of a consumer in history copies. It is immutable.
type Worker struct {
	Connection string // the name that the client has given its connection, or else its address and port
	Host, User string
}

// receiver is a consumer or getter as history copies name it. It is immutable.
type receiver struct {
	tag    string  // "" for basic.get
	worker *Worker // nil if unknown
}

// MaxEarlierAttempts is the number of deliveries before the last one that a history copy describes.
const MaxEarlierAttempts = 5

// lastDelivery describes the latest delivery of a message.
type lastDelivery struct {
	to      *receiver // nil if unknown
	at      int64
	hasTime bool     // false if the previous leader made the delivery
	mishaps *mishaps // nil for most deliveries
}

// mishaps is the part of a lastDelivery that only a failing message needs. It is immutable.
type mishaps struct {
	err     string         // what the consumer has reported
	earlier []lastDelivery // oldest first; their own mishaps have no earlier deliveries
}

// finishedMessage is a message that awaits its copy.
type finishedMessage struct {
	seq              uint64
	at               int64
	result           result
	besideDeadLetter bool // another message was being dead-lettered, or was parked
	attempts         uint32
	delivery         lastDelivery
}

func (h *history) noteDelivery(seq uint64, d lastDelivery) {
	if h.deliveries == nil {
		h.deliveries = map[uint64]lastDelivery{}
	}
	if before, ok := h.deliveries[seq]; ok && d.hasTime {
		var earlier []lastDelivery
		if m := before.mishaps; m != nil {
			earlier, before.mishaps = m.earlier[max(0, len(m.earlier)+1-MaxEarlierAttempts):], &mishaps{err: m.err}
		}
		d.mishaps = &mishaps{earlier: append(slices.Clip(earlier), before)}
	}
	h.deliveries[seq] = d
}

// noteError records why the consumer has given up the latest delivery of a message.
func (h *history) noteError(seq uint64, err string) {
	if d, ok := h.deliveries[seq]; ok {
		m := mishaps{err: err}
		if d.mishaps != nil {
			m.earlier = d.mishaps.earlier
		}
		d.mishaps = &m
		h.deliveries[seq] = d
	}
}

func (h *history) noteDeadLetter(seq uint64, why deadLetterReason) {
	if h.deadLetters == nil {
		h.deadLetters = map[uint64]result{}
	}
	h.deadLetters[seq] = result(why)
}

func (h *history) forget(seq uint64) {
	delete(h.deliveries, seq)
	delete(h.deadLetters, seq)
}

// finish disposes of a message that has the given result, or 0 if it gets no copy. The caller must
// already have subtracted it from the counts.
func (s *state) finish(seq uint64, e *entry, r result, fx *effects) {
	if s.work == nil || !s.work.History || r == 0 {
		s.remove(seq, e, fx)
		return
	}
	h, st := &s.work.history, s.redeliveries[seq]
	m := finishedMessage{seq: seq, at: s.now, result: r, attempts: st.count + st.uncounted, delivery: h.deliveries[seq]}
	if r.endsDelivery() {
		m.attempts++
		h.hasEndedDelivery = true
	}
	h.forget(seq)
	m.besideDeadLetter = len(h.deadLetters) > 0
	isLogged := s.loggedCauses[seq].cause == finishedReason+deadLetterReason(r) // true during recovery
	h.results.set(seq, uint32(r))
	s.unschedule(seq, e)
	s.regroup(seq, memberGone)
	if s.dedup != nil {
		s.dedup.forget(seq)
	}
	s.retain(e)
	if !isLogged {
		fx.Finished = append(fx.Finished, seq)
	}
	h.pending.push(m)
	h.bytes += int64(e.size)
	for h.exceedsLimits(0, 0) {
		s.giveUpCopies(h.pending.front().seq, fx)
	}
}

// exceedsLimits reports whether the pending copies exceed their limits with n more, which have the given size.
func (h *history) exceedsLimits(n int, bytes int64) bool {
	return h.pending.n+n > MaxPendingHistory || h.bytes+bytes > maxPendingHistoryBytes
}

// isFailure reports whether the task of a message with this result has not been done, although it was wanted.
func (r result) isFailure() bool { return r <= result(reasonDeliveryLimit) }

// popFinished takes the oldest message out of the pending copies. It stays retained.
func (s *state) popFinished() (seq uint64, r result) {
	h := &s.work.history
	seq, r = h.pending.front().seq, h.pending.front().result
	*h.pending.front() = finishedMessage{}
	h.pending.pop()
	h.results.remove(seq)
	h.bytes -= int64(s.index.entry(seq).size)
	return seq, r
}

// giveUpCopies ends the wait of the oldest finished messages, up to and including message last. It parks the failed
// ones, because a replay may be the only way to get their tasks done, and drops the others.
func (s *state) giveUpCopies(last uint64, fx *effects) {
	for w := s.work; w.history.results.get(last) != 0; {
		seq, r := s.popFinished()
		if !r.isFailure() {
			w.counts.historyDropped++
			s.removeRetained(seq, fx)
			continue
		}
		w.retained--
		w.retainedBytes -= s.index.entry(seq).bodySize()
		s.park(parkCommand(seq, deadLetterReason(r), ParkedUncopied), fx)
	}
}

// hasCopiesToResume reports whether resumeCopies may find a message.
func (s *state) hasCopiesToResume() bool {
	return s.parked != nil && len(s.parked.uncopied) > 0 && s.work != nil && s.work.History
}

// resumeCopies makes up to limit of the messages that giveUpCopies has parked wait for their copies again.
func (s *state) resumeCopies(limit int, fx *effects) {
	for h := &s.work.history; h.pending.n < limit && h.bytes < maxResumedBytes && s.hasCopiesToResume(); {
		seq := s.parked.uncopied[0]
		s.parked.uncopied = s.parked.uncopied[1:]
		if m := s.parked.get(seq); m.reason == ParkedUncopied && !m.needsRedrive(s.now) {
			e := s.index.entry(seq)
			s.unpark(seq, e)
			s.uncount(statusLeaving, e)
			s.finish(seq, e, result(m.cause), fx)
		}
	}
}

// maxResumedBytes is about what the broker copies at a time.
const maxResumedBytes = 512 << 10

// removeFinished removes the oldest finished messages up to and including message last, and
// returns their number. If last has already been dropped, so have all before it.
func (s *state) removeFinished(last uint64, fx *effects) (n uint64) {
	for s.work.history.results.get(last) != 0 {
		seq, _ := s.popFinished()
		s.removeRetained(seq, fx)
		n++
	}
	return n
}

// stopHistory gives up the pending copies because the queue no longer has a history stream.
func (s *state) stopHistory(fx *effects) {
	h := &s.work.history
	if h.pending.n > 0 {
		s.giveUpCopies(h.pending.at(h.pending.n-1).seq, fx)
	}
	h.deliveries, h.deadLetters = nil, nil
}

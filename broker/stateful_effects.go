package broker

import (
	"slices"

	"github.com/leveretmq/leveret/queue"
)

// applyStateful lets the behaviours of a stateful exchange intercept a message. It returns false if
// the exchange stores the message or drops it as a duplicate; the message is then not routed from
// here. Broker.mu must be held for reading.
func (rt *router) applyStateful(x *exchangeRef, m routingInput, msg *queue.Message) bool {
	if rt.effects == nil {
		rt.effects = new(sideEffects)
	}
	for _, s := range x.stateful() {
		if !s.intercept(rt, x, m, *msg) {
			return false
		}
		// With a state queue, routeUnique marks the messages that the leader checks, and unroutable ones get no mark.
		if s.kind() == dedupState && (x.stateQueue(dedupState) == nil || isRetriedDeadLetter(rt.top.meta, msg, x)) {
			markPassed(&msg.Content, x)
		}
	}
	return true
}

// sideEffects collects the writes that stateful exchanges request for a message, in addition to its
// publish to the target queues.
type sideEffects struct {
	accepted  bool          // the message counts as routed even if no queue gets it now
	records   []stateRecord // records to publish in the message's batch
	acks      []stateAck    // records to remove in the message's batch
	marks     []dedupMark   // deduplication keys of all messages since the last commit
	firstMark int           // index in marks of the current message's first mark
}

// stateRecord is a record for a backing queue or a state queue.
type stateRecord struct {
	queue.Message
	queue  *queue.Queue
	always bool // store the record even if the message is unroutable
	isKey  bool // a deduplication key, which must not outlive a refused message
}

// stateAck identifies a delivery from a backing queue that is to be acknowledged.
type stateAck struct {
	consumer *queue.Consumer
	id       uint64
}

// nextMessage resets the side effects of the last message, except for its marks.
func (s *sideEffects) nextMessage() {
	clear(s.records)
	s.accepted, s.records, s.acks, s.firstMark = false, s.records[:0], s.acks[:0], len(s.marks)
}

// send adds m to the batch for its target queues, together with the side effects of stateful
// exchanges. It returns false if neither a queue nor an exchange accepted m; the caller must then
// release its body.
func (rt *router) send(batch *queue.Batch, m *queue.Message, targets []*queue.Queue) bool {
	if rt.sequence.Number == 0 { // saves a copy of the message
		batch.Publish(*m, targets)
	} else {
		batch.PublishOnce(*m, rt.sequence, targets)
	}
	s := rt.effects
	if s == nil {
		return len(targets) > 0
	}
	accepted := len(targets) > 0 || s.accepted
	if s.accepted && len(targets) == 0 {
		m.Shared.Release()
	}
	if !accepted {
		dropMarks(s.marks[s.firstMark:])
		s.marks = s.marks[:s.firstMark]
		s.records = slices.DeleteFunc(s.records, func(x stateRecord) bool { return !x.always })
	}
	for _, x := range s.records {
		x.Tag = m.Tag // if a state queue refuses its record, the message counts as refused
		if x.isKey {
			batch.PublishIfAccepted(x.Message, x.queue)
		} else {
			batch.PublishOnce(x.Message, rt.sequence, []*queue.Queue{x.queue})
		}
	}
	for i := s.firstMark; i < len(s.marks); i++ {
		s.marks[i].tag = m.Tag
	}
	for _, x := range s.acks {
		batch.Settle(x.consumer, x.id, x.id)
	}
	s.nextMessage()
	return accepted
}

// hasMarks reports whether deduplication keys are waiting for the batch to be committed. If so, the
// caller should commit soon, because other publishers may be waiting for the same keys.
func (rt *router) hasMarks() bool { return rt.effects != nil && len(rt.effects.marks) > 0 }

// awaitsOriginal reports whether the batch drops a duplicate of a message that another publisher has not stored.
func (rt *router) awaitsOriginal() bool {
	if !rt.hasMarks() {
		return false
	}
	own := map[*dedupEntry]bool{}
	return slices.ContainsFunc(rt.effects.marks, func(m dedupMark) bool {
		own[m.entry] = own[m.entry] || m.fresh
		return !own[m.entry] && !m.d.isStored(m.entry)
	})
}

// committed records that the batch was committed at log position pos.
func (rt *router) committed(batch *queue.Batch, pos uint64) {
	if rt.hasMarks() {
		commitMarks(rt.effects.marks, batch, pos)
		rt.effects.clearMarks()
	}
}

// confirmPosition is like committed, for a publisher that has marks. It returns the results of awaitMarks. It may wait
// for another publisher's commit, so the caller must hold no lock.
func (rt *router) confirmPosition(batch *queue.Batch, pos uint64) (_ uint64, nacked []uint32) {
	defer rt.effects.clearMarks()
	commitMarks(rt.effects.marks, batch, pos)
	return awaitMarks(rt.effects.marks, pos)
}

// clearMarks removes all marks.
func (s *sideEffects) clearMarks() {
	clear(s.marks)
	s.marks = s.marks[:0]
	s.nextMessage()
}

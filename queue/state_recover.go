package queue

import (
	"cmp"
	"slices"
)

// restore adds a ready message with the given sequence number during recovery.
func (s *state) restore(seq uint64, e entry, deadline int64) {
	s.index.raiseTail(seq + 1)
	s.index.put(seq, e, deadline)
	if n := seq >> blockShift; n != s.restoredBlock { // or a restart would need more memory than the queue had before
		s.index.thinOut(s.restoredBlock)
		s.restoredBlock = n
	}
	s.ready++
	s.readyBytes += e.bodySize()
}

// restoreNext is restore for the next sequence number and a message without a deadline.
func (s *state) restoreNext(e entry) {
	s.index.push(e, noDeadline)
	s.ready++
	s.readyBytes += e.bodySize()
}

// setHeadSize corrects the byte counts for a message that was restored without the size of its head.
func (s *state) setHeadSize(seq uint64, e *entry, size int) {
	if m := s.parked.get(seq); m.reason != 0 {
		s.parked.count(-1, m, e)
		defer s.parked.count(1, m, e)
	}
	e.meta |= headMeta(size)
	head := int64(e.meta >> headShift)
	switch {
	case e.meta&statusMask == statusUnacked:
	case e.meta&statusMask == statusReady:
		s.readyBytes -= head
	case e.meta&metaDelayed != 0:
		if s.delayedBytes -= head; s.isScheduled(seq) {
			s.work.schedule.bytes -= head
		}
	default:
		if s.leavingBytes -= head; s.work == nil {
			return
		}
		if _, isRequest := s.work.ids.request(seq); isRequest || s.resultOf(seq) != 0 {
			s.work.retainedBytes -= head
		}
	}
}

// recover builds the ready order from the restored messages. If the queue counts requeues, a
// message that was unacknowledged when the node stopped counts as requeued once more.
func (s *state) recover(fx *effects) {
	s.rebuildExpiries()
	// Without priorities, a message that was never delivered or dead-lettered is in no list.
	if (s.lists == nil || s.lists.priorities == nil) && len(s.redeliveries)+len(s.loggedCauses) == 0 {
		return
	}
	var requeued []uint64 // quorum queues only
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		if s.resumeLeaving(seq, e, fx) {
			continue
		}
		if s.lists != nil {
			s.lists.add(seq, e.meta)
		}
		// held by the placeholder, scheduled, a cancellation request, or still delayed
		if e.meta&statusMask != statusReady || s.restoreDelay(seq, e) {
			continue
		}
		wasUnacked := e.meta&metaSentLogged != 0 && s.config.CountRequeues
		switch {
		case wasUnacked && !s.countRequeue(seq, e, false):
			s.uncount(statusReady, e)
			s.deadLetterOrDrop(seq, e, reasonDeliveryLimit, fx)
		case s.lists != nil && s.config.Quorum:
			if wasUnacked || s.redeliveries[seq].placement != placeBySeq {
				requeued = append(requeued, seq)
			}
		case wasUnacked:
			s.noteRequeue(seq, e, fx)
		}
	}
	s.restoreOrder(requeued, fx)
}

// restoreOrder inserts a quorum queue's requeued messages into its lists. The front list gets, in
// this order, the messages that were in it before, those whose delayed retry fell due while the
// node was down, and those that were unacknowledged, in the order in which they were sent.
func (s *state) restoreOrder(seqs []uint64, fx *effects) {
	rank := [...]int{placeFront: 0, placeDelayed: 1, placeBySeq: 2, placeBack: 3}
	slices.SortFunc(seqs, func(a, b uint64) int {
		x, y := s.redeliveries[a], s.redeliveries[b]
		return cmp.Or(cmp.Compare(rank[x.placement], rank[y.placement]),
			cmp.Compare(x.at, y.at), cmp.Compare(x.tie, y.tie), cmp.Compare(a, b))
	})
	l := s.lists
	for _, seq := range seqs {
		switch st := s.redeliveries[seq]; st.placement {
		case placeFront:
			l.front.push(seq)
			l.lastFront = st.at
		case placeBack:
			l.back.push(backEntry{seq, uint64(st.at)})
			l.lastBack = st
			s.index.raiseTail(uint64(st.at))
		default:
			e := s.index.entry(seq)
			s.requeueAtFront(seq, e)
			s.noteRequeue(seq, e, fx)
		}
	}
}

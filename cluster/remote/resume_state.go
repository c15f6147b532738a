package remote

import (
	"encoding/binary"
	"slices"
	"sort"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// resumeState is the state of a consumer that a LeaderClient replays to a new leader. Client.mu
// guards it.
type resumeState struct {
	claims             []unackedDelivery // sorted by id; seq is 0 in a removed claim
	live               int               // number of claims that are not removed
	lastID             uint64            // the highest delivery ID received
	acceptedID         uint64            // the highest delivery ID that the consumer has accepted
	lastIndex          uint64            // Raft index of the last delivery
	nextSeq            uint64            // where a stream's consumer continues; 0 if it is not known
	bufferedBytes      int64             // bytes received that the consumer has not accepted yet
	pendingSettlements int               // settlements that the leader has not acknowledged

	window receiveWindow

	// renumbers is set if the last msgReattach has the claims after renumberAfter renumbered; see link_credit.go.
	renumbers     bool
	renumberAfter uint64

	started, shared, detached bool // see queue.ConsumerEvent

	since time.Duration // when the consumer attached; see Clock
}

// unackedDelivery is a delivery that the client has not settled, or whose settlement the leader has
// not acknowledged.
type unackedDelivery struct {
	id    uint64
	seq   uint64 // the message's sequence number in the queue
	index uint64 // Raft index of the entry that recorded the delivery
}

// recordEvent records a state change of the consumer.
func (s *resumeState) recordEvent(event queue.ConsumerEvent) {
	switch event {
	case queue.ConsumerOpen:
		s.started = true
	case queue.ConsumerSharePrefetch:
		s.shared = true
	case queue.ConsumerDetach:
		s.detached = true
	}
}

// addClaim records a delivery.
func (s *resumeState) addClaim(c unackedDelivery) {
	s.claims = append(s.claims, c)
	s.live++
	s.advance(c)
}

// advance records the consumer's position after a delivery.
func (s *resumeState) advance(c unackedDelivery) {
	s.lastID, s.lastIndex, s.nextSeq = c.id, c.index, c.seq+1
}

// removeClaims removes the claims with IDs between from and to, both inclusive.
func (s *resumeState) removeClaims(from, to uint64) {
	first := sort.Search(len(s.claims), func(i int) bool { return s.claims[i].id >= from })
	for i := first; i < len(s.claims) && s.claims[i].id <= to; i++ {
		if s.claims[i].seq != 0 {
			s.claims[i].seq = 0
			s.live--
		}
	}
	for len(s.claims) > 0 && s.claims[0].seq == 0 {
		s.claims = s.claims[1:]
	}
	if len(s.claims) > 2*s.live+64 {
		s.claims = slices.DeleteFunc(s.claims, func(c unackedDelivery) bool { return c.seq == 0 })
	}
}

// hasEnded reports whether the consumer is cancelled or released. Client.mu must be held.
func (cp *consumerProxy) hasEnded() bool {
	return cp.resume.detached || cp.remote.consumers[cp.consumer.RemoteID()] != cp
}

// appendReattach appends the body of msgReattach: an attachRequest and the consumer's claims. A
// consumer that must get no further deliveries is reattached as a getter.
func (cp *consumerProxy) appendReattach(dst []byte) []byte {
	a, s := cp.attachRequest(), cp.resume
	a.opt.Shared = a.opt.Shared || s.shared
	if cp.hasEnded() {
		a.getter, a.channelID, a.opt.Credit = true, 0, false
	}
	last := s.lastID
	if s.renumbers = a.opt.Credit && !cp.isUntracked(); s.renumbers {
		last, s.renumberAfter = s.acceptedID, s.acceptedID
	}
	dst = a.append(dst)
	lastServed := s.lastIndex // see queue.ConsumerOptions
	if cp.consumer.Queue().IsStream() {
		lastServed = s.nextSeq
	}
	for _, n := range []uint64{lastServed, last, uint64(max(s.bufferedBytes, 0))} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, c := range s.claims {
		if c.seq != 0 {
			dst = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, c.id), c.seq), c.index)
		}
	}
	return dst
}

func appendReattachResult(dst []byte, number uint32, err error, lost []uint64) []byte {
	dst = appendAttachResult(dst, number, err)
	for _, id := range lost {
		dst = binary.AppendUvarint(dst, id)
	}
	return dst
}

// handleReattachResult drops the claims that the new leader refused, because another consumer may
// have those messages by now, and resumes deliveries.
func (cp *consumerProxy) handleReattachResult(p *parser) {
	err := p.error()
	lost := map[uint64]bool{}
	for p.More() {
		lost[p.Uvarint()] = true
	}
	if p.err() != nil {
		return
	}
	cp.remote.mu.Lock()
	if err != nil {
		cp.remote.removeLocked(cp.consumer.RemoteID(), cp)
	}
	for id := range lost {
		cp.resume.removeClaims(id, id)
	}
	var newIDs map[uint64]uint64
	if cp.resume.renumbers {
		newIDs = cp.resume.renumberClaims()
	}
	cp.remote.mu.Unlock()
	if err != nil { // the queue has an exclusive consumer now
		cp.cancel()
		return
	}
	cp.mu.Lock()
	defer cp.mu.Unlock()
	freed := int64(0)
	cp.buffered = slices.DeleteFunc(cp.buffered, func(d queue.Delivery) bool {
		isLost := lost[d.ID] || newIDs != nil && newIDs[d.ID] == 0
		if isLost {
			freed += windowCost(&d)
		}
		return isLost
	})
	for i := 0; newIDs != nil && i < len(cp.buffered); i++ {
		cp.buffered[i].ID = newIDs[cp.buffered[i].ID]
	}
	if freed > 0 {
		cp.sendWindowUpdate(freed, 0)
	}
	cp.claimsPending = false
	if len(cp.buffered) > 0 {
		cp.deliver(cp.buffered, true)
	}
	cp.grantCredit()
}

// pause is called when the leader is lost. It holds back the buffered deliveries, because the next
// leader may give their messages to other consumers, and returns the credits that were in flight.
func (cp *consumerProxy) pause() {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	cp.claimsPending, cp.needsCredit = len(cp.buffered) > 0, false
	if cp.link != nil { // the next leader may have more to deliver
		cp.link.queueDrained = false
	}
	for ; cp.credits > len(cp.buffered); cp.credits-- {
		cp.consumer.ReturnCredit()
	}
}

package remote

import (
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Both nodes apply the link credit of a consumer; see queue.Consumer.Grant. The queue's node sends nothing beyond
// the limit that it knows, and the consumer's node buffers the deliveries that crossed a lower limit. A
// msgGrantReply follows the deliveries that the queue made before it, also through the commit barrier. The
// consumer's node runs the replies, because only it knows what the sink has accepted.
//
// The limit is absolute, so it is in no log: after a failover or a conversion, the consumer's node sends it again,
// with an unfinished drain. If a new leader refuses the claim on a buffered delivery, both nodes renumber the later
// ones, because a gap in the IDs would use up credit.
//
// An echo waits for no buffered delivery. A drain ends when the limit is reached or nothing is deliverable. It waits
// for disk reads, for a stream reader to reach the end that the stream had, and for a new leader's claims, but not
// for messages that a pause, a limit, group order, a due time or another active consumer holds back.

// grant is the body of msgGrant.
type grant struct {
	consumerID uint32
	limit      uint64
	number     uint64 // identifies the grant in msgGrantReply; 0 if no response is wanted
	drain      bool
}

func (g grant) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(g.consumerID)), g.limit)
	return message.AppendBits(binary.AppendUvarint(dst, g.number), g.drain)
}

func (p *parser) grant() (g grant) {
	g.consumerID, g.limit, g.number = uint32(p.Uvarint()), p.Uvarint(), p.Uvarint()
	p.bools(&g.drain)
	return g
}

// handleGrant processes msgGrant.
func (s *Server) handleGrant(p *parser) {
	g := p.grant()
	rc := s.consumer(uint64(g.consumerID))
	if rc == nil || p.err() != nil {
		return
	}
	var reply queue.GrantReply
	if number, drain := g.number, g.drain; number != 0 {
		reply = func(_ uint64, available int) {
			_ = s.sender.Send(msgGrantReply, func(dst []byte) []byte {
				dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(rc.id)), number)
				return message.AppendBits(binary.AppendUvarint(dst, uint64(available)), drain)
			})
		}
	}
	rc.consumer.Grant(g.limit, g.drain, reply)
}

// SetActive implements queue.ActiveWatcher. The queue calls it only for a consumer with link credit.
func (rc *remoteConsumer) SetActive(active bool) {
	if active {
		rc.notify(eventActive, 1)
	} else {
		rc.notify(eventActive, 0)
	}
}

// linkCredit is the link credit of a consumerProxy.
type linkCredit struct {
	// A LeaderClient replays these fields. Changing them needs both consumerProxy.mu and Client.mu.
	limit    uint64
	number   uint64 // of the last Grant
	draining bool   // the last Grant is a drain that has not ended
	// awaitedPlain is the number of the last Grant without a drain, while replies wait for its response.
	awaitedPlain uint64

	// consumerProxy.mu guards the fields below.
	accepted     uint64 // ID of the last delivery that the sink accepted
	available    int    // from the last msgGrantReply
	queueDrained bool   // the drain has ended at the queue, and waits only for the buffered deliveries
	replies      []pendingReply
}

// pendingReply is the reply to the Grant with that number.
type pendingReply struct {
	number uint64
	reply  queue.GrantReply
}

// Grant sets the link credit of a consumer.
func (rq *remoteQueue) Grant(c *queue.Consumer, limit uint64, drain bool, reply queue.GrantReply) {
	rq.mu.Lock()
	cp := rq.consumers[c.RemoteID()]
	rq.mu.Unlock()
	if cp == nil || cp.consumer != c {
		return
	}
	cp.mu.Lock()
	defer cp.mu.Unlock()
	l := cp.link
	if len(l.replies) == queue.MaxPendingReplies {
		cp.runReplies(l.replies[0].number)
	}
	if reply != nil {
		l.replies = append(l.replies, pendingReply{l.number + 1, reply})
	}
	rq.mu.Lock()
	l.limit, l.number, l.draining, l.queueDrained = limit, l.number+1, drain, false
	g := grant{consumerID: c.RemoteID(), limit: limit, drain: drain}
	if drain || len(l.replies) > 0 {
		if g.number = l.number; !drain {
			l.awaitedPlain = l.number
		}
	}
	_ = rq.sender.Send(msgGrant, g.append)
	rq.mu.Unlock()
	if len(cp.buffered) > 0 && !cp.claimsPending {
		cp.deliver(cp.buffered, true)
	}
}

// replayGrantLocked repeats the consumer's link credit for a new leader. A drain can wait for the sink
// indefinitely, so earlier replies get a response of their own. Client.mu must be held.
func (cp *consumerProxy) replayGrantLocked() {
	l, id := cp.link, cp.consumer.RemoteID()
	_ = cp.remote.sender.Send(msgGrant, grant{id, l.limit, l.awaitedPlain, false}.append)
	if l.draining {
		_ = cp.remote.sender.Send(msgGrant, grant{id, l.limit, l.number, true}.append)
	}
}

// handleGrantReply processes msgGrantReply.
func (cp *consumerProxy) handleGrantReply(p *parser) {
	var drain bool
	number, available := p.Uvarint(), int(p.Uvarint())
	if p.bools(&drain); cp.link == nil || available < 0 {
		p.Fail()
	}
	if p.err() != nil {
		return
	}
	cp.mu.Lock()
	defer cp.mu.Unlock()
	l := cp.link
	l.available = available
	if drain { // the reply to a superseded drain waits for the response to a later Grant
		l.queueDrained = l.queueDrained || l.draining && number == l.number
		cp.finishDrain()
		return
	}
	cp.remote.mu.Lock()
	if l.awaitedPlain == number {
		l.awaitedPlain = 0
	}
	cp.remote.mu.Unlock()
	cp.runReplies(number)
}

// finishDrain ends a drain that has ended at the queue, unless the sink has yet to accept deliveries within the
// limit. cp.mu must be held.
func (cp *consumerProxy) finishDrain() {
	l := cp.link
	if !l.queueDrained || len(cp.buffered) > 0 && l.accepted < l.limit {
		return
	}
	cp.remote.mu.Lock()
	l.limit, l.draining, l.queueDrained = l.accepted, false, false
	cp.remote.mu.Unlock()
	cp.runReplies(l.number)
}

// runReplies runs the replies to the Grants up to number. cp.mu must be held.
func (cp *consumerProxy) runReplies(number uint64) {
	l, n := cp.link, 0
	for ; n < len(l.replies) && l.replies[n].number <= number; n++ {
		cp.consumer.ReplyRemote(l.replies[n].reply, l.accepted, l.available+len(cp.buffered))
	}
	l.replies = slices.Delete(l.replies, 0, n)
}

// allowed returns how many of the next n deliveries are within the limit.
func (l *linkCredit) allowed(n int) int {
	return int(min(uint64(n), max(l.limit, l.accepted)-l.accepted))
}

// adoptedCredit returns the link credit of a consumer that moves from a local queue to a LeaderClient.
func adoptedCredit(t *queue.ConsumerTransfer) *linkCredit {
	l := &linkCredit{limit: t.Limit, number: uint64(len(t.Replies)) + 1, draining: t.Draining, accepted: t.LastID}
	for i, reply := range t.Replies {
		l.replies = append(l.replies, pendingReply{uint64(i) + 1, reply})
	}
	return l
}

// Link credit counts delivery IDs, so a refused claim on a buffered delivery must leave no gap. The last ID in
// msgReattach is therefore that of the last accepted delivery, and both nodes give the following IDs to the
// later claims that succeed, in order. No settlement depends on the old IDs, which the sink has never seen.

// renumberClaims closes the gaps among the claims after s.renumberAfter, and returns their new IDs by the old
// ones. Client.mu must be held.
func (s *resumeState) renumberClaims() map[uint64]uint64 {
	s.claims = slices.DeleteFunc(s.claims, func(c unackedDelivery) bool { return c.seq == 0 })
	ids := map[uint64]uint64{}
	s.lastID = s.renumberAfter
	for i := range s.claims {
		if c := &s.claims[i]; c.id > s.renumberAfter {
			s.lastID++
			ids[c.id], c.id = s.lastID, s.lastID
		}
	}
	return ids
}

package remote

import "github.com/leveretmq/leveret/queue"

// LeaderBackend is the Backend of one replicated queue while this node is its leader. It serves one
// client node, and its methods follow the rules of Backend.
type LeaderBackend interface {
	Backend
	// IsNewBatch records a batch number and reports whether the queue has not seen it before.
	IsNewBatch(number uint64) bool
	// HasNewerIncarnation reports whether the queue has had batches from a higher incarnation of
	// the client's node. The queue then cannot tell a new batch from a duplicate.
	HasNewerIncarnation() bool
	// StoreBatch is like Store, but stores the batch number atomically with the batch's effects. If
	// the batch is deferrable, its settlements may become durable slightly later, and without its number.
	StoreBatch(number uint64, b *queue.Batch, deferrable bool, stored func(refused []uint32, ok bool))
	// ConfirmDuplicate handles a batch that the queue has already seen, given the tags of its messages.
	// When all operations so far are durable, it calls stored with the original outcome. ok is false
	// if there is no evidence of that outcome.
	ConfirmDuplicate(number uint64, tags []uint32, stored func(refused []uint32, ok bool))
	// Claim restores an unacknowledged delivery to a consumer or getter that was just reattached;
	// see queue.Queue.Claim. index is the Raft index of the entry that recorded the delivery. Claim
	// returns false if the message no longer belongs to the consumer.
	Claim(c *queue.Consumer, id, seq, index uint64) bool
	// ClaimsComplete reports that the client's node has claimed all its unacknowledged deliveries.
	ClaimsComplete()
	// Ready reports whether new consumers may attach. If they may not, retry is called once they
	// may, on a goroutine that holds no locks.
	Ready(retry func()) bool
}

// NewLeaderServer returns a Server for one replicated queue and one node, whose LeaderClient is
// reached through to.
func NewLeaderServer(backend LeaderBackend, to Sender) *Server {
	s := NewServer(backend, to)
	s.leader = backend
	return s
}

// handleReattach processes msgReattach, which restores a consumer and its unacknowledged deliveries
// after a failover, and msgReattachDone.
func (s *Server) handleReattach(kind byte, p *parser) {
	if kind == msgReattachDone {
		if p.err() == nil {
			s.leader.ClaimsComplete()
		}
		return
	}
	a := p.attachRequest()
	lastIndex, last, bufferedBytes := p.Uvarint(), p.Uvarint(), int64(p.Uvarint())
	var claims []unackedDelivery
	for p.More() {
		c := unackedDelivery{p.Uvarint(), p.Uvarint(), p.Uvarint()}
		if claims = append(claims, c); c.id > last && !a.opt.Credit {
			p.Fail()
		}
	}
	if last >= 1<<63 || bufferedBytes < 0 {
		p.Fail()
	}
	if p.err() != nil {
		return
	}
	a.opt.LastServed = lastIndex
	s.mu.Lock()
	rc, err := s.attachLocked(s.backend.LocalQueue(a.queueID), &a)
	s.mu.Unlock()
	var lost []uint64
	if err == nil {
		rc.window.Add(-bufferedBytes)
		rc.consumer.ResumeAfterID(last)
		for _, c := range claims {
			id := min(c.id, last+1) // the claims after last are renumbered; see link_credit.go
			if s.leader.Claim(rc.consumer, id, c.seq, c.index) {
				last = max(last, id)
			} else {
				lost = append(lost, c.id)
			}
		}
	}
	_ = s.sender.Send(msgReattachResult, func(dst []byte) []byte {
		return appendReattachResult(dst, a.consumerID, err, lost)
	})
}

// rejectStaleBatch fails a batch from an outdated incarnation. Its settlements are applied, because
// repeating a settlement does no harm.
func (s *Server) rejectStaleBatch(r batchAck, p *parser) error {
	b := queue.NewBatch()
	detached, _ := s.decodeBatch(p, b, func(uint64) {})
	if p.Failed() {
		return errMalformed
	}
	s.backend.Store(b, func([]uint32, bool) { r.send(nil, false) })
	for _, rc := range detached {
		s.removeIfFinished(rc)
	}
	return nil
}

// handleDuplicateBatch acknowledges a batch that the queue has already seen. If its outcome is no
// longer known, the batch fails: a duplicate publish is better than a lost one.
func (s *Server) handleDuplicateBatch(r batchAck, p *parser) error {
	var tags []uint32
	for p.More() {
		switch p.Byte() {
		case opPublish:
			m, _ := p.publish(func(uint64) {})
			tags = append(tags, m.Tag)
		case opSettle:
			p.settlement()
		case opAnnotate:
			p.annotation()
		case opDeferrable:
		default:
			p.Fail()
		}
	}
	if p.Failed() {
		return errMalformed
	}
	s.leader.ConfirmDuplicate(r.number, tags, r.send)
	return nil
}

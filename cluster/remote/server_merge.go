package remote

import (
	"cmp"
	"iter"
	"slices"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/queue"
)

// mergedBatch describes consecutive batches of one node that the leader applies as one. Tags are unique only within a
// batch, so the queue sees each message's position in tags instead.
type mergedBatch struct {
	parts []mergedPart
	tags  []uint32
}

type mergedPart struct {
	number uint64
	end    int // the length of tags after the batch
}

// split yields the number of each batch with its own refused tags, given those of the merged batch in their order.
func (m *mergedBatch) split(refused []uint32) iter.Seq2[uint64, []uint32] {
	return func(yield func(uint64, []uint32) bool) {
		for _, part := range m.parts {
			var own []uint32
			for ; len(refused) > 0 && int(refused[0]) < part.end; refused = refused[1:] {
				own = append(own, m.tags[refused[0]])
			}
			if !yield(part.number, slices.Compact(own)) {
				return
			}
		}
	}
}

// Outcomes yields the number and the refused tags of each batch that b consists of, after b was applied. Only
// LeaderBackend.StoreBatch may call it, with its own arguments.
func (s *Server) Outcomes(number uint64, b *queue.Batch) iter.Seq2[uint64, []uint32] {
	if s.merging != nil {
		return s.merging.split(b.Refused())
	}
	return func(yield func(uint64, []uint32) bool) { yield(number, b.Refused()) }
}

// HandleBatches is Handle for consecutive msgBatch frames to a leader, whose bodies are each prefixed with their
// length. The new ones are stored together under the last one's number, and each gets its own acknowledgement.
func (s *Server) HandleBatches(bodies []byte) (err error) {
	s.inbox.mu.Lock()
	defer s.inbox.mu.Unlock()
	publishes := false
	for in := codec.NewReader(bodies); in.More() && !publishes; {
		publishes = hasPublish(in.Bytes())
	}
	mayWait := s.inbox.noSpace != nil || publishes && s.lacksSpace(len(bodies))
	for in := codec.NewReader(bodies); in.More(); {
		if mayWait {
			err = cmp.Or(s.admitBatch(in.Bytes()), err)
		} else {
			err = cmp.Or(s.mergeBatches(&in), err)
		}
	}
	return err
}

// mergeBatches handles the batches of in, up to and including the first that is not new.
func (s *Server) mergeBatches(in *codec.Reader) (err error) {
	m, b, to := &mergedBatch{}, getBatch(), s.session
	s.merging = m
	var detached []*remoteConsumer
	var p parser
	var ack batchAck
	deferrable, complete, isNew := true, true, true
	for isNew && in.More() {
		p = *newParser(in.Bytes())
		ack = batchAck{sender: to, number: p.Uvarint()}
		if isNew = !p.Failed() && s.leader.IsNewBatch(ack.number); isNew {
			cancelled, mayWait := s.decodeBatch(&p, b, s.addTarget)
			detached, deferrable = append(detached, cancelled...), deferrable && mayWait
			complete = complete && s.batchState != queueUnavailable
			m.parts = append(m.parts, mergedPart{ack.number, len(m.tags)})
		}
		if p.Failed() { // the earlier batches are recorded as accepted, so they are stored, but not confirmed
			complete, err = false, errMalformed
			break
		}
	}
	if ok := complete; len(m.parts) > 0 {
		s.leader.StoreBatch(m.parts[len(m.parts)-1].number, b, deferrable, func(refused []uint32, stored bool) {
			for number, own := range m.split(refused) {
				batchAck{sender: to, number: number}.send(own, stored && ok)
			}
		})
	}
	s.merging = nil
	batchPool.Put(b)
	for _, rc := range detached {
		s.removeIfFinished(rc)
	}
	if err != nil || isNew {
		return err
	}
	return s.handleOldBatch(ack, &p)
}

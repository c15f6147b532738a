package quorum

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/leveretmq/leveret/queue"
	pb "go.etcd.io/raft/v3/raftpb"
)

// refusals records which publishes the queue has refused among one node's recent batches, so that any
// later leader responds to a resent batch as the first one did. It is part of the batchID, and so of
// every entry, trailer and snapshot that has the node's last batch.
//
// It consists of varints: the number of the first batch that it covers, and then the batch, first tag
// and length of each run of refused tags, oldest first. The empty value covers no batch.
type refusals string

// Every trailer repeats the refusals, so the oldest are dropped, and with them the coverage of their batch.
const (
	maxRefusalBytes = 256
	maxRefusalAge   = 4096 // batches of the same node
)

// refusalsFrom returns the value that covers the batches from first on, and has no refusal yet.
func refusalsFrom(first uint64) refusals { return refusals(binary.AppendUvarint(nil, first)) }

// add returns rs with the refused tags of the newest batch.
func (rs refusals) add(batch uint64, tags []uint32) refusals {
	if rs == "" || len(tags) == 0 {
		return rs
	}
	b := []byte(rs)
	for len(tags) > 0 {
		n := 1
		for n < len(tags) && tags[n] == tags[0]+uint32(n) {
			n++
		}
		b = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, batch), uint64(tags[0])), uint64(n))
		tags = tags[n:]
	}
	return refusals(b).trim(batch)
}

// trim enforces the limits, given the number of the newest batch.
func (rs refusals) trim(newest uint64) refusals {
	r := newReader([]byte(rs))
	first := r.Uvarint()
	before, kept := len(r.Rest()), r.Rest()
	for r.More() {
		batch, _, _ := r.Uvarint(), r.Uvarint(), r.Uvarint()
		if batch >= first && len(kept) <= maxRefusalBytes && newest-batch < maxRefusalAge {
			break
		}
		first, kept = max(first, batch+1), r.Rest()
	}
	if len(kept) == before {
		return rs
	}
	return refusalsFrom(first) + refusals(kept)
}

// of returns those of a batch's tags that were refused. covered is false if rs does not know.
func (rs refusals) of(batch uint64, tags []uint32) (refused []uint32, covered bool) {
	r := newReader([]byte(rs))
	if first := r.Uvarint(); r.Failed() || batch < first {
		return nil, false
	}
	for r.More() {
		number, from, n := r.Uvarint(), uint32(r.Uvarint()), r.Uvarint()
		for i := 0; number == batch && i < len(tags); i++ {
			if uint64(tags[i]-from) < n {
				refused = append(refused, tags[i])
			}
		}
	}
	return refused, !r.Failed()
}

// refusalsAfter returns the refusals of the session's current batch, after the queue has applied it as b.
func (s *peerClients) refusalsAfter(b *queue.Batch) refusals {
	rs := s.current.refusals
	for number, tags := range s.server.Outcomes(s.current.number, b) {
		rs = rs.add(number, tags)
	}
	return rs
}

// storedMessages returns how many of the messages with these tags the applied entry of a batch has stored, or 0 if that
// entry is no longer in memory. It is the only evidence about a batch that the latest refusals do not cover.
func (r *replica) storedMessages(id batchID, tags []uint32) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lead == nil {
		return 0
	}
	first, err := r.storage.FirstIndex()
	if err != nil || first > r.applied {
		return 0
	}
	es, _ := r.storage.Entries(first, r.applied+1, math.MaxInt64) // an error leaves no evidence
	for _, e := range slices.Backward(es) {
		from := newReader(e.GetData()).batchID()
		if id.refusals = from.refusals; e.GetType() != pb.EntryNormal || from != id {
			continue
		}
		// The entry may also have the messages of earlier batches.
		if refused, covered := from.refusals.of(id.number, tags); covered {
			return len(tags) - len(refused)
		}
		break
	}
	return 0
}

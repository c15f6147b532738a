package queue

import (
	"cmp"
	"slices"
)

// With x-id-by, the state machine keeps 32 bits of the hash of each message's ID. A search scans
// these hashes, and the Queue verifies each candidate against its payload; see find.go.
//
// With x-cancel-by-publish, a message with the header x-cancel-id is a cancellation request. It is
// stored like any message, so its confirm means that it survives a crash, but it is never
// delivered. Until the Queue has carried it out, earlier messages with the same hash are held back
// when their turn comes.

// noID is the hash of a message that was indexed and has no ID. No ID has this hash.
const noID = 1

// idHash shortens the hash of an ID, which is 0 if the message has none.
func idHash(hash uint64) uint32 {
	if hash == 0 {
		return noID
	}
	return max(uint32(hash), noID+1)
}

// MaxPendingCancellations is the number of cancellation requests that a queue holds. Further
// requests are refused.
const MaxPendingCancellations = 1000

// idIndex holds the ID hashes and the pending cancellation requests.
type idIndex struct {
	hashes   column
	marked   column            // see markCancelled
	requests []cancellation    // oldest first
	newest   map[uint32]uint64 // sequence number of the newest request, by hash
	held     []uint64          // messages reserved by holdIfCancelling
}

// cancellation is a pending request to cancel the messages before seq that have the given hash.
type cancellation struct {
	seq  uint64
	hash uint32
}

// enqueueCancellation implements enqueue for a cancellation request.
func (s *state) enqueueCancellation(c *command, hash uint32, fx *effects) {
	x := &s.work.ids
	if fx.Refused = len(x.requests) >= MaxPendingCancellations; fx.Refused {
		return
	}
	seq, e := s.index.push(entry{c.Loc, c.Size, c.Meta | statusLeaving}, noDeadline)
	s.retain(e)
	x.addRequest(cancellation{seq, hash})
	fx.Seq = seq
}

func (x *idIndex) addRequest(r cancellation) {
	if x.newest == nil {
		x.newest = map[uint32]uint64{}
	}
	x.requests = append(x.requests, r)
	x.newest[r.hash] = r.seq
}

// request returns the pending request with sequence number seq.
func (x *idIndex) request(seq uint64) (r cancellation, ok bool) {
	i, ok := slices.BinarySearchFunc(x.requests, seq, func(r cancellation, seq uint64) int {
		return cmp.Compare(r.seq, seq)
	})
	if ok {
		r = x.requests[i]
	}
	return r, ok
}

// unindexed returns the number of messages that were published before x-id-by had its present value.
func (s *state) unindexed() int {
	if s.work.IDs == 0 {
		return 0
	}
	return s.ready + s.unacked + s.delayed + s.leaving - len(s.work.ids.requests) - s.work.ids.hashes.n
}

// recoverCancellations makes the restored requests pending again.
func (s *state) recoverCancellations() {
	x := &s.work.ids
	restored := x.requests
	x.requests = nil
	slices.SortFunc(restored, func(a, b cancellation) int { return cmp.Compare(a.seq, b.seq) })
	for _, r := range restored {
		if e := s.index.entry(r.seq); e != nil && s.isReady(r.seq) {
			s.uncount(statusReady, e)
			s.retain(e)
			x.addRequest(r)
		}
	}
}

// mayBeCancelled reports whether a pending request has the hash of message seq.
func (s *state) mayBeCancelled(seq uint64) bool {
	return s.work != nil && s.work.ids.newest[s.work.ids.hashes.get(seq)] > seq
}

// readyAfterCancellations estimates the number and size of the ready messages if each pending request
// cancels one. drop-head must not drop a live message in favour of one that is about to be cancelled.
func (s *state) readyAfterCancellations() (n int, bytes int64) {
	if s.work == nil || len(s.work.ids.requests) == 0 {
		return s.ready, s.readyBytes
	}
	n = max(s.ready-len(s.work.ids.requests), 0)
	return n, s.readyBytes / int64(s.ready) * int64(n)
}

// holdIfCancelling reserves a ready message if a pending request may cancel it, and reports whether
// it did.
func (s *state) holdIfCancelling(seq uint64) bool {
	if !s.mayBeCancelled(seq) {
		return false
	}
	s.reserve(seq)
	s.work.ids.held = append(s.work.ids.held, seq)
	s.reserved[seq] = reservedForCancel
	return true
}

// cancel removes a message unless it is unacked, being moved or already leaving, and reports whether
// it did.
func (s *state) cancel(seq uint64, fx *effects) bool {
	e := s.index.entry(seq)
	switch {
	case e == nil || s.isBeingMoved(seq):
		return false
	case e.meta&statusMask == statusReady:
		s.takeAnywhere(e)
	case e.meta&(statusMask|metaDelayed) == statusLeaving|metaDelayed:
		s.clearReservation(seq, e) // also right for a message that is scheduled or waits for a retry
		s.noteStale()
	case s.parked.get(seq).reason == ParkedInvalidDueTime: // it has not run yet, and a redrive would run it
		s.unpark(seq, e)
		s.uncount(statusLeaving, e)
	default:
		return false
	}
	s.work.counts.cancelled++
	s.finish(seq, e, resultCancelled, fx)
	return true
}

// cancelUnsent removes a message that is assigned to a consumer or getter but not sent yet, and reports whether it
// did. A mark would not keep it from being sent. The caller must return the channel credit of fx.Slot.
func (s *state) cancelUnsent(seq uint64, fx *effects) bool {
	for _, cs := range s.consumers {
		if cs != nil && cs.unassign(seq) {
			s.unacked--
			s.work.counts.cancelled++
			s.work.history.forget(seq)
			s.finish(seq, s.index.entry(seq), resultCancelled, fx)
			s.refreshConsumer(cs)
			fx.touch(cs.slot)
			fx.Slot = cs.slot
			return true
		}
	}
	return false
}

// markCancelled marks a message if it is unacknowledged, and reports whether it is. The mark is logged as the message's
// result, so recovery finishes the message, unless its consumer may still claim it; see holdUnclaimed.
func (s *state) markCancelled(seq uint64, fx *effects) bool {
	if e := s.index.entry(seq); e == nil || e.meta&statusMask != statusUnacked {
		return false
	}
	s.mark(seq)
	fx.Finished = append(fx.Finished, seq)
	return true
}

// markReason is the reason of the ControlDeadLettered record that stores a mark.
const markReason = finishedReason + deadLetterReason(resultCancelled)

func (s *state) mark(seq uint64) {
	s.needWork().ids.marked.set(seq, 1)
	if s.dedup != nil { // a replacement is no duplicate
		s.dedup.forget(seq)
	}
}

func (s *state) isMarked(seq uint64) bool { return s.work != nil && s.work.ids.marked.get(seq) != 0 }

// finishIfMarked cancels a marked message whose consumer has given it up, and reports whether it did. The caller must
// already have subtracted it from the counts.
func (s *state) finishIfMarked(seq uint64, e *entry, fx *effects) bool {
	if !s.isMarked(seq) {
		return false
	}
	s.countRequeue(seq, e, true) // for the attempts in its history copy
	s.work.counts.cancelled++
	s.finish(seq, e, resultCancelled, fx)
	return true
}

// finishCancellations removes the requests up to sequence number last, which have been carried out,
// and releases the messages that were held back for them.
func (s *state) finishCancellations(last uint64, fx *effects) {
	x := &s.work.ids
	for ; len(x.requests) > 0 && x.requests[0].seq <= last; x.requests = x.requests[1:] {
		r := x.requests[0]
		if x.newest[r.hash] == r.seq {
			delete(x.newest, r.hash)
		}
		s.removeRetained(r.seq, fx)
	}
	for _, seq := range slices.Backward(x.held) { // a quorum queue puts each at the front
		if s.reserved[seq] == reservedForCancel {
			s.unreserve(seq, fx)
		}
	}
	x.held = nil
}

// hashFilter is a Bloom filter with one hash function. It lets a scan skip nearly all messages
// without a map lookup.
type hashFilter [1 << 10]uint64

func (f *hashFilter) add(hash uint32)      { f[hash>>6%uint32(len(f))] |= 1 << (hash % 64) }
func (f *hashFilter) has(hash uint32) bool { return f[hash>>6%uint32(len(f))]&(1<<(hash%64)) != 0 }

// Limits on one call to idIndex.scan.
const (
	maxIDScanBlocks = 1024
	maxIDScanHits   = 256
)

// scan appends to hits the messages at or after from whose hashes are in wanted. filter must contain
// those hashes. scan returns the sequence number at which to continue, or 0 at the end.
func (x *idIndex) scan(from uint64, filter *hashFilter, wanted map[uint32]bool, hits []uint64) ([]uint64, uint64) {
	n := from >> blockShift // from is 0 or a result of scan, so it starts a block
	for range maxIDScanBlocks {
		var ok bool
		if n, ok = x.hashes.blocks.next(n); !ok {
			return hits, 0
		}
		for i, hash := range x.hashes.blocks.at(n).values {
			if filter.has(hash) && wanted[hash] {
				hits = append(hits, n<<blockShift+uint64(i))
			}
		}
		if n++; len(hits) >= maxIDScanHits {
			break
		}
	}
	return hits, n << blockShift
}

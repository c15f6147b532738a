package quorum

import (
	"math"

	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/queue"
)

// Adoption turns an unreplicated queue into the first replica of a new Raft group while its node
// starts. The queue's records stay where they are in the message store. The replica appends one
// trailer after them, the origin, which marks all of them as committed. From then on it is an
// ordinary replica.
//
// The definition lists the replica before the origin is written, so if the node crashes before the
// origin is durable, the next startup repeats the adoption. convert.go writes the same origin for a
// running queue.

// isOrigin reports whether r is the replica that starts from the data of an unreplicated queue. No
// other replica ever has the ID of its queue.
func (q *Queue) isOrigin(r Replica) bool { return r.ID == q.ID && !r.Added }

// originIndex is the Raft index at which a new group holds all messages that it adopted.
const originIndex = remote.OriginIndex

// adopt builds the applied state of a queue that has no trailer, by treating all its records as one
// committed entry at originIndex.
func (rec *recovery) adopt() {
	rec.applyEntry(&recoveredEntry{trailer: trailer{index: originIndex}, trailerPos: math.MaxUint64,
		ops: rec.pending, locations: rec.locations})
	for i := range rec.pending {
		rec.state.advance(&rec.pending[i])
	}
	rec.trailers = nil
}

// adopt initializes the replica from the records of an unreplicated queue. start writes the origin
// later, because nothing may be appended during RestoreReplicas.
func (r *replica) adopt(q *Queue, rec *recovery) error {
	rec.finish()
	if rec.err != nil {
		return rec.err
	}
	r.state, r.needsOrigin = rec.state, true
	return r.initEmpty(q)
}

// writeOrigin appends the trailer that marks all earlier records of the queue as committed. After a
// crash any message may have been delivered without a record of it, so writeOrigin then also flags
// all messages as delivered. r.mu must be held.
func (r *replica) writeOrigin() {
	a := r.n.log.Begin()
	if !r.n.log.CleanShutdown() {
		all := op{kind: queue.ControlRequeue, x: r.state.nextSeq - 1}
		a.Control(all.kind, r.id, all.x, all.y)
		r.state.setDeliveredFlag(&all)
	}
	t := r.newTrailer(trailerOrigin, r.state.watermarks)
	rel := r.appendTrailer(a, &t)
	r.trackTrailer(a.Commit(), rel, 0)
	r.needsOrigin = false
}

// setDeliveredFlag applies the form of queue.ControlRequeue that an unreplicated queue writes to
// flag messages as delivered: message o.x if o.y is 1, or all messages up to o.x if o.y is 0.
func (s *appliedState) setDeliveredFlag(o *op) {
	setFlag := func(b *block, k int) {
		if b.has(k) {
			b.flags.set(b.place(k), uint64(b.get(k).flags|queue.FlagDelivered))
		}
	}
	if o.y != 0 {
		if b := s.blocks[o.x/blockLen]; b != nil {
			setFlag(b, int(o.x%blockLen))
		}
		return
	}
	for i, b := range s.blocks {
		for k := range blockLen {
			if i*blockLen+uint64(k) <= o.x {
				setFlag(b, k)
			}
		}
	}
}

// relocateShared implements Relocate for a record that several queues have shared since before they
// were replicated. Each replicated queue gets its own copy, and the broker relocates the record for
// the other queues.
func (n *Node) relocateShared(pos uint64, refs []uint64, move func([]uint64) uint64) {
	var rest []uint64
	for ; len(refs) > 0; refs = refs[2:] {
		if r := n.replica(refs[0]); r != nil {
			r.lockAndRelocate(pos, refs[:2:2], move)
		} else {
			rest = append(rest, refs[:2]...)
		}
	}
	if len(rest) > 0 {
		n.broker.Relocate(pos, rest, move)
	}
}

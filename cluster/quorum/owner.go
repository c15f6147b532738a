package quorum

import (
	"math"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/persistence"
)

var _ persistence.Owner = (*Node)(nil)

// VisitLive implements persistence.Owner.
func (n *Node) VisitLive(visit func(pos uint64, size uint32)) {
	n.broker.VisitLive(visit)
	n.generation.visitLive(visit)
	n.mu.Lock()
	replicas, recoveries := n.ownersLocked()
	n.mu.Unlock()
	for _, r := range replicas {
		r.mu.Lock()
		r.visitLive(visit)
		r.mu.Unlock()
	}
	for _, rec := range recoveries {
		rec.visitLive(visit)
	}
}

// ownersLocked returns all replicas, and the recoveries that RestoreReplicas has not consumed yet.
// n.mu must be held.
func (n *Node) ownersLocked() (replicas []*replica, recoveries []*recovery) {
	for _, r := range n.replicas {
		replicas = append(replicas, r)
	}
	for _, rec := range n.recoveries {
		recoveries = append(recoveries, rec)
	}
	return replicas, recoveries
}

// Relocate implements persistence.Owner. The cleaner calls it for each record of a segment that it
// wants to reclaim.
func (n *Node) Relocate(pos uint64, refs []uint64, move func([]uint64) uint64) {
	if refs[0] == generationGroup {
		n.generation.relocate(pos, refs, move)
		return
	}
	n.convertMu.RLock()
	defer n.convertMu.RUnlock()
	if len(refs) > 2 {
		n.relocateShared(pos, refs, move)
		return
	}
	if r := n.replica(refs[0]); r != nil {
		r.lockAndRelocate(pos, refs, move)
	} else {
		n.broker.Relocate(pos, refs, move)
	}
}

// lockAndRelocate calls relocate with the locks that it needs. The caller must hold neither r.mu
// nor the queue's mutex.
func (r *replica) lockAndRelocate(pos uint64, refs []uint64, move func([]uint64) uint64) {
	// The queue's mutex must be taken before r.mu. Retry if the leadership changes in between.
	for done := false; !done; {
		r.mu.Lock()
		l := r.lead
		if l == nil || l.q == nil {
			r.relocate(pos, refs, move)
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()
		l.q.WithLock(func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if done = r.lead == l; done {
				r.relocate(pos, refs, move)
			}
		})
	}
}

// AnnotateCopy implements persistence.CopyAnnotator. It makes the copy of a replicated message a
// detached record that carries the message's delivery state. The message store calls it from inside
// the move function of Relocate, so the replica's mu is held.
func (n *Node) AnnotateCopy(refs []uint64, flags uint8, attr []byte, readErr error) (uint8, []byte) {
	r := n.replica(refs[0])
	if r == nil {
		return flags, attr
	}
	_ = r.checkReadError(readErr)
	return flags | flagDetached | r.state.find(refs[1]).flags, r.state.copiedAttr(refs[1])
}

// relocate moves a record of this replica out of a segment that the cleaner wants to reclaim; see
// persistence.Owner. A live applied message is copied as a detached record. A record of an
// unapplied entry is rewritten with its entry instead, because recovery would treat a copy as
// committed. Any other record is garbage.
//
// r.mu must be held, and also the queue's mutex if this node has the queue open.
func (r *replica) relocate(pos uint64, refs []uint64, move func([]uint64) uint64) {
	seq := refs[1]
	if seq == 0 {
		r.relocateTrailer(pos)
		return
	}
	if r.state.find(seq).pos == pos {
		if to := move(refs); to != pos {
			r.state.move(seq, to)
			r.updateQueuePosition(seq, pos, to)
		}
		return
	}
	for _, u := range r.unappliedByIndex {
		// The cleaner asks about every record of a segment, and nearly all of them precede the entry.
		if len(u.stores) > 0 && pos >= u.stores[0].pos &&
			slices.ContainsFunc(u.stores, func(p location) bool { return p.pos == pos }) {
			r.rewriteUnapplied()
			return
		}
	}
}

// relocateTrailer replaces the trailer at pos with a new one if it is still needed.
func (r *replica) relocateTrailer(pos uint64) {
	for _, t := range r.trailers {
		switch {
		case t.pos != pos:
		case t.index > r.applied:
			r.rewriteUnapplied()
			return
		default:
			r.writeState()
			return
		}
	}
}

// rewriteUnapplied writes all unapplied entries again at the end of the message store, and releases
// their old records. Rewriting only one would put it after its successors, and recovery needs
// entries in index order. r.mu must be held.
func (r *replica) rewriteUnapplied() {
	es := r.unapplied()
	old := map[uint64][]location{}
	for i, u := range r.unappliedByIndex {
		old[i] = u.stores
	}
	r.truncateFrom(r.applied + 1)
	for _, e := range es {
		r.writeEntry(e)
		for i, p := range r.unappliedByIndex[e.GetIndex()].stores {
			r.updateQueuePosition(p.seq, old[e.GetIndex()][i].pos, p.pos)
		}
	}
}

// unapplied returns the entries after the applied index, including staged ones. r.mu must be held.
func (r *replica) unapplied() []*pb.Entry {
	last, err := r.storage.LastIndex()
	if err != nil {
		panic(err)
	}
	if last <= r.applied {
		return r.staged
	}
	es, err := r.storage.Entries(r.applied+1, last+1, math.MaxInt64)
	if err != nil {
		panic(err)
	}
	return slices.Concat(es, r.staged)
}

// visitLive calls visit for each record that the message store must keep. r.mu must be held.
func (r *replica) visitLive(visit func(pos uint64, size uint32)) {
	r.state.each(func(_ uint64, at record) { visit(at.pos, at.size) })
	for _, t := range r.trailers {
		visit(t.pos, trailerSize)
	}
	for _, u := range r.unappliedByIndex {
		for _, p := range u.stores {
			visit(p.pos, p.size)
		}
	}
}

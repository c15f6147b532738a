package quorum

import (
	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/persistence"
	pb "go.etcd.io/raft/v3/raftpb"
)

// logState tracks a replica's records in the message store, other than the messages in its applied
// state. replica.mu guards it.
type logState struct {
	unappliedByIndex map[uint64]*unappliedEntry // the written entries that are not applied
	trailers         []trailerRef               // the live trailers, in position order
	last             lastEntry
	writtenHard      hardState // the hard state in the newest trailer
	toRestate        []op      // for start: see appliedState.applyControl
	stale            bool      // for start: the records belong to a replaced replica
	needsOrigin      bool      // for start: the records were adopted; see adopt.go

	membersPos uint64 // position of the trailer with the last membership change; see membersDurable

	releaseCleaner func() // nil unless the replica has entries that it could not load; see newReplica

	awaitsDefinition bool // the node has not stored the replica's definition yet; see definition.go
	membersReplayed  bool // for start: the newest trailer lacks committed membership changes
}

// lastEntry has the index and term of the last written entry, which may be a staged one, and the
// position of the replica's last append of any kind.
type lastEntry struct{ index, term, pos uint64 }

// trailerRef locates a live trailer. index is that of its entry, or 0 if it ends no entry.
type trailerRef struct{ pos, index uint64 }

// trailerSize is the payload size of a trailer's record: only the length of its empty properties.
const trailerSize = 4

// unappliedEntry locates the records of an entry that is written but not applied.
type unappliedEntry struct {
	trailerPos   uint64
	stores       []location // the entry's messages, in order
	controlBytes int64      // the size of its control records, in the segment and in the footer
	watermarks              // the values after the entry
}

// location is the record of the message seq.
type location struct {
	seq uint64
	record
}

// put adds an op to the append a, with the additional record flags in flags. For a message it
// returns the position relative to the append, which is also what u.stores holds until the append
// is written.
func (u *unappliedEntry) put(a *persistence.Append, group uint64, o *op, flags uint8) (rel uint64) {
	u.advance(o)
	if o.kind == opMetadataIndex { // stored in the trailer
		return 0
	}
	if o.kind != opStore {
		a.Control(o.kind, group, o.x, o.y)
		u.controlBytes += 2 * controlSize
		return 0
	}
	refs := [2]uint64{group, o.x}
	rel = a.Store(refs[:], o.flags|flags, o.attr, o.route, o.props, o.body)
	u.stores = append(u.stores, location{o.x, record{rel, o.size(), o.flags}})
	return rel
}

// controlSize is the approximate size of a control record in the message store.
const controlSize = 12

// writeEntry decodes a Raft entry and writes it to the message store as one append. r.mu must be
// held.
func (r *replica) writeEntry(e *pb.Entry) {
	a, u := r.n.log.Begin(), &unappliedEntry{}
	var from batchID
	if e.GetType() == pb.EntryNormal {
		var err error
		if from, err = eachOp(e.GetData(), func(o *op) { u.put(a, r.id, o, 0) }); err != nil {
			panic(err)
		}
	}
	r.finishEntry(a, u, e, from)
}

// finishEntry ends the append of entry e with its trailer, commits the append to the message store,
// and tracks the entry as unapplied. It returns the position of the append, and does not wait for
// an fsync. r.mu must be held.
func (r *replica) finishEntry(a *persistence.Append, u *unappliedEntry, e *pb.Entry, from batchID) (base uint64) {
	index := e.GetIndex()
	t := r.newTrailer(trailerEntry, r.watermarksAfter(index-1))
	t.index, t.term, t.prev, t.change, t.batchID = index, e.GetTerm(), r.termAt(index-1), encodeChange(e), from
	t.newMetadataIndex = u.metadataIndex
	rel := r.appendTrailer(a, &t)
	u.nextSeq, u.metadataIndex = max(u.nextSeq, t.nextSeq), max(u.metadataIndex, t.metadataIndex)
	u.lastBatches = t.lastBatches
	u.recordBatch(from)
	base = a.Commit()
	u.trailerPos = base + rel
	for i := range u.stores {
		u.stores[i].pos += base
	}
	r.unappliedByIndex[index] = u
	r.n.log.AddLiveBytes(u.controlBytes)
	r.last.index, r.last.term = index, e.GetTerm()
	r.trackTrailer(base, rel, index)
	return base
}

// newTrailer returns a trailer with the replica's current Raft state.
func (r *replica) newTrailer(kind trailerKind, w watermarks) trailer {
	t := trailer{kind: kind, replica: r.self, index: r.last.index, term: r.last.term,
		hardState: r.hard, conf: r.confBytes, watermarks: w}
	if r.stream != nil {
		t.copiedStart = r.stream.copiedStart
		t.mixedUntil = r.stream.mixedUntil
		t.copiedClean = r.stream.copiedClean
	}
	return t
}

// appendTrailer adds t to a, and returns its position relative to the append.
func (r *replica) appendTrailer(a *persistence.Append, t *trailer) (rel uint64) {
	refs := [2]uint64{r.id, 0}
	return a.Store(refs[:], 0, t.append(make([]byte, 0, 256)), nil, nil, nil)
}

// trackTrailer records a trailer that was written at base+rel, and releases those that it
// supersedes. index is that of its entry, or 0. r.mu must be held.
func (r *replica) trackTrailer(base, rel, index uint64) {
	r.trailers = append(r.trailers, trailerRef{base + rel, index})
	r.writtenHard = r.hard
	r.noteAppend(base)
	r.releaseTrailers()
}

// writeState writes a trailer without an entry, to save the hard state and the configuration. r.mu
// must be held.
func (r *replica) writeState() {
	a, t := r.n.log.Begin(), r.newTrailer(trailerState, r.watermarksAfter(r.last.index))
	rel := r.appendTrailer(a, &t)
	r.trackTrailer(a.Commit(), rel, 0)
}

// watermarksAfter returns the watermarks after the entry at index, which must not be below the
// applied index. r.mu must be held.
func (r *replica) watermarksAfter(index uint64) watermarks {
	if u := r.unappliedByIndex[index]; u != nil {
		return u.watermarks
	}
	return r.state.watermarks
}

// dropUnapplied stops tracking an entry that was applied or discarded. Until then its control
// records count as live bytes, so that the cleaner does not take them for garbage and rewrite the
// entry endlessly. r.mu must be held.
func (r *replica) dropUnapplied(index uint64) {
	if u := r.unappliedByIndex[index]; u != nil {
		delete(r.unappliedByIndex, index)
		r.n.log.AddLiveBytes(-u.controlBytes)
	}
}

// releaseTrailers releases the trailers that are no longer needed: their entry, if any, is applied,
// and a newer trailer exists. r.mu must be held.
func (r *replica) releaseTrailers() {
	if len(r.trailers) < 2 || r.trailers[0].index > r.applied {
		return
	}
	a := r.n.log.Begin()
	for len(r.trailers) > 1 && r.trailers[0].index <= r.applied {
		a.Release(r.trailers[0].pos, trailerSize)
		r.trailers = dropFront(r.trailers, 1)
	}
	a.Commit()
}

// truncateFrom releases the records of the unapplied entries from index on. It writes nothing:
// recovery infers the truncation from the trailer that the caller writes next. r.mu must be held.
func (r *replica) truncateFrom(index uint64) {
	if index > r.last.index {
		return
	}
	a := r.n.log.Begin()
	for i := index; i <= r.last.index; i++ {
		if u := r.unappliedByIndex[i]; u != nil {
			for _, p := range u.stores {
				a.Release(p.pos, p.size)
			}
			r.dropUnapplied(i)
		}
	}
	kept := r.trailers[:0:0]
	for _, t := range r.trailers {
		if t.index >= index {
			a.Release(t.pos, trailerSize)
		} else {
			kept = append(kept, t)
		}
	}
	r.trailers = kept
	a.Commit()
}

// detachedBit is set in the group of a detached control record, that is, one that is committed and
// belongs to no entry.
const detachedBit = 1 << 55

// flagDetached marks a detached message record, that is, one that is committed and belongs to no
// entry. Its attribute has the format of copiedAttr.
const flagDetached = 1 << 7

// restate writes ops as detached control records, so that they follow the copies of their messages;
// see appliedState.applyControl. r.mu must be held.
func (r *replica) restate(ops []op) {
	if len(ops) == 0 {
		return
	}
	a := r.n.log.Begin()
	for _, o := range ops {
		a.Control(o.kind, detachedBit|r.id, o.x, o.y)
	}
	r.noteAppend(a.Commit())
}

// noteAppend records the position of an append of this replica. r.mu must be held.
func (r *replica) noteAppend(pos uint64) {
	r.last.pos = max(r.last.pos, pos)
	storeMax(&r.n.generation.written, pos)
}

// copiedAttr returns the attribute for a detached record of the message seq: the queue's own
// attribute with a length prefix, followed by the delivery state if there is one. It returns nil if
// the message has neither.
func (s *appliedState) copiedAttr(seq uint64) []byte {
	d, attr := s.delivery(seq), s.attr(seq)
	has := d != deliveryState{}
	if !has && len(attr) == 0 {
		return nil
	}
	b := codec.AppendBytes(nil, attr)
	if has {
		b = d.append(b)
	}
	return b
}

// parseCopiedAttr decodes the result of copiedAttr.
func parseCopiedAttr(b []byte) (attr []byte, d deliveryState) {
	if len(b) == 0 {
		return nil, d
	}
	r := newReader(b)
	if attr = r.Bytes(); r.More() {
		d = r.deliveryState()
	}
	return attr, d
}

package quorum

import (
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/queue"
	pb "go.etcd.io/raft/v3/raftpb"
)

// recovery collects the records of one queue while persistence.Open replays the message store, and
// rebuilds the replica's state from them. Records arrive in the order in which they were written,
// so each trailer follows the records that it describes. Startup uses a recovery from one
// goroutine; it has no lock.
type recovery struct {
	pending        []op                       // ops of the append whose trailer has not been read yet
	locations      []location                 // of the messages in pending
	copies         map[uint64]*copiedRecord   // detached messages, by sequence number
	entries        map[uint64]*recoveredEntry // the Raft log, by index
	beforeSnapshot []*recoveredEntry          // the origin, and entries applied before a snapshot
	detachedOps    []op                       // detached control records
	changes        []memberChange             // membership changes that trailer.conf may lack, in order
	lastIndex      uint64                     // index of the last entry
	base           [2]uint64                  // index and term of the entry before the first
	trailer        trailer                    // the newest trailer
	trailerPos     uint64                     // its position; 0 means that there is no trailer
	err            error                      // why the replica cannot start

	hasMarkedID bool // see old_format.go

	// finish sets the fields below.
	state *appliedState
	// commit is the recovered commit index, which is also the applied index.
	commit    uint64
	trailers  []trailerRef
	toRestate []op // see appliedState.applyControl
	// deliveries is the result of detachedDeliveries.
	deliveries map[uint64]deliveryState
}

func newRecovery() recovery {
	return recovery{copies: map[uint64]*copiedRecord{}, entries: map[uint64]*recoveredEntry{}}
}

// copiedRecord is a detached message record. attr has the format of appliedState.copiedAttr.
type copiedRecord struct {
	record
	attr []byte
}

// recoveredEntry is a Raft entry read from the message store. Its ops have no message payloads;
// locations has the place of each opStore, in order.
type recoveredEntry struct {
	trailer
	trailerPos uint64
	ops        []op
	locations  []location
}

// ReplayRecord implements persistence.Owner. It passes records of unreplicated queues to the
// broker.
func (n *Node) ReplayRecord(pos uint64, size uint32, flags uint8, group, index uint64, attr []byte) bool {
	if group == generationGroup {
		n.generation.replay(pos, attr)
		return true
	}
	rec := n.recoveryOf(group)
	if rec == nil {
		return n.broker.ReplayRecord(pos, size, flags, group, index, attr)
	}
	switch {
	case index == 0:
		rec.replayTrailer(pos, attr)
	case flags&flagDetached != 0:
		rec.copies[index] = &copiedRecord{record{pos, size, flags &^ flagDetached}, slices.Clone(attr)}
	default:
		rec.pending = append(rec.pending,
			op{kind: opStore, x: index, content: content{flags: flags, attr: slices.Clone(attr)}})
		rec.locations = append(rec.locations, location{index, record{pos, size, flags}})
	}
	return true
}

// ReplaySettle implements persistence.Owner.
func (n *Node) ReplaySettle(group, from, to uint64) {
	if !n.replayControl(group, op{kind: queue.ControlSettle, x: from, y: to}) {
		n.broker.ReplaySettle(group, from, to)
	}
}

// Control implements persistence.Owner.
func (n *Node) Control(kind uint8, group, x, y uint64) {
	if !n.replayControl(group, op{kind: kind, x: x, y: y}) {
		n.broker.Control(kind, group, x, y)
	}
}

// replayControl collects a control record during recovery. It returns false if the record belongs
// to the broker.
func (n *Node) replayControl(group uint64, o op) bool {
	rec, detached := n.recoveryOf(group&^detachedBit), group&detachedBit != 0
	switch {
	case detached && n.replayMarkedID(group, o, rec):
	case rec == nil:
		return false
	case detached:
		rec.detachedOps = append(rec.detachedOps, o)
	case o.kind == queue.ControlTombstone: // the records so far belong to a removed replica
		*rec = newRecovery()
	default:
		rec.pending = append(rec.pending, o)
	}
	return true
}

// recoveryOf returns the recovery of a queue, creating it if necessary. It returns nil if the queue
// is not replicated.
func (n *Node) recoveryOf(id uint64) *recovery {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.queues[id] == nil {
		return nil
	}
	rec := n.recoveries[id]
	if rec == nil {
		rec = new(newRecovery())
		n.recoveries[id] = rec
	}
	return rec
}

// replayTrailer processes the trailer at pos together with the pending ops that precede it. An
// entry replaces all entries from its index on, as in Raft, unless it has the same term as the
// entry at that index: then it is the same entry, rewritten for the cleaner.
func (rec *recovery) replayTrailer(pos uint64, attr []byte) {
	t, err := parseTrailer(slices.Clone(attr))
	if err != nil {
		// The replica cannot know its term and vote, so it must not start.
		rec.err = fmt.Errorf("cannot decode the replica's Raft state, which a later version may have written: %w", err)
		return
	}
	rec.trailer, rec.trailerPos = t, pos
	rec.trackChanges(&t)
	if t.kind == trailerSnapshot || t.kind == trailerState {
		rec.detachMarkedOps()
	}
	switch t.kind {
	case trailerEntry:
		if old := rec.entries[t.index]; old == nil || old.term != t.term {
			for i := t.index; i <= rec.lastIndex; i++ {
				delete(rec.entries, i)
			}
			rec.lastIndex = t.index
		}
		rec.entries[t.index] = &recoveredEntry{t, pos, rec.pending, rec.locations}
	case trailerOrigin: // see adopt.go
		rec.beforeSnapshot = append(rec.beforeSnapshot, &recoveredEntry{t, pos, rec.pending, rec.locations})
		rec.lastIndex, rec.base = t.index, [2]uint64{t.index, t.term}
	case trailerSnapshot:
		for i := rec.firstIndex(); i <= rec.lastIndex; i++ {
			if i <= t.prev { // applied before the snapshot; later entries were discarded
				rec.beforeSnapshot = append(rec.beforeSnapshot, rec.entries[i])
			}
			delete(rec.entries, i)
		}
		rec.lastIndex, rec.base = t.index, [2]uint64{t.index, t.term}
	case trailerState:
		if rec.entries[t.index] == nil { // all entries up to this index were applied and reclaimed
			rec.lastIndex, rec.base = t.index, [2]uint64{t.index, t.term}
		}
	}
	rec.pending, rec.locations = nil, nil
}

// firstIndex returns the index of the first entry in the contiguous sequence that ends at
// lastIndex, or lastIndex+1 if there is no entry.
func (rec *recovery) firstIndex() uint64 {
	first := rec.lastIndex + 1
	for rec.entries[first-1] != nil {
		first--
	}
	return first
}

// finish builds the applied state once the replay is complete. It applies the detached messages,
// then the committed entries in index order, then the detached settlements. Entries after the
// commit index are left to uncommittedEntries. Later calls do nothing.
func (rec *recovery) finish() {
	if rec.state != nil {
		return
	}
	if rec.trailerPos != 0 {
		rec.detachMarkedOps()
	}
	first := rec.firstIndex()
	rec.state = newAppliedState()
	rec.deliveries = rec.detachedDeliveries()
	for seq, c := range rec.copies {
		attr, d := parseCopiedAttr(c.attr)
		rec.state.store(seq, c.record, attr)
		rec.state.mergeDelivery(seq, d)
		rec.state.mergeDelivery(seq, rec.deliveries[seq])
	}
	for _, e := range rec.beforeSnapshot {
		rec.applyEntry(e)
	}
	if rec.trailerPos != 0 {
		rec.state.watermarks = rec.trailer.watermarks
		rec.state.metadataIndex = max(rec.state.metadataIndex, rec.trailer.newMetadataIndex)
	} else {
		rec.adopt()
	}
	if first <= rec.lastIndex { // earlier entries were applied, and their segments reclaimed
		rec.base = [2]uint64{first - 1, rec.entries[first].prev}
		rec.state.watermarks = rec.entries[first].watermarks
	}
	rec.commit = max(min(rec.trailer.commit, rec.lastIndex), rec.base[0])
	for i := first; i <= rec.commit; i++ {
		e := rec.entries[i]
		rec.applyEntry(e)
		for k := range e.ops {
			rec.state.advance(&e.ops[k])
		}
		rec.state.metadataIndex = max(rec.state.metadataIndex, e.newMetadataIndex)
		rec.state.recordBatch(e.batchID)
	}
	rec.applyDetachedSettlements()
	for i := rec.commit + 1; i <= rec.lastIndex; i++ {
		rec.trailers = append(rec.trailers, trailerRef{rec.entries[i].trailerPos, i})
	}
	if n := len(rec.trailers); rec.trailerPos != 0 && (n == 0 || rec.trailers[n-1].pos != rec.trailerPos) {
		rec.trailers = append(rec.trailers, trailerRef{rec.trailerPos, 0})
	}
}

// applyEntry applies the ops of a committed entry to the state. The entry's trailer stays live
// until replica.start has restated the control records that precede a copy of their message,
// because the node may have crashed before it restated them.
func (rec *recovery) applyEntry(e *recoveredEntry) {
	rec.trailers = append(rec.trailers, trailerRef{e.trailerPos, e.index})
	for i, next := 0, 0; i < len(e.ops); i++ {
		if o := &e.ops[i]; o.kind == opStore {
			rec.state.store(o.x, e.locations[next].record, o.attr)
			rec.state.mergeDelivery(o.x, rec.deliveries[o.x])
			next++
		} else {
			rec.toRestate = append(rec.toRestate, rec.state.applyControl(o, e.index, e.trailerPos, func(record) {})...)
		}
	}
}

// detachedDeliveries returns the newest delivery state of each message in the detached control
// records; see deliveryState.ops. A message must get that state before later entries are applied,
// because an entry changes only some of its fields.
func (rec *recovery) detachedDeliveries() map[uint64]deliveryState {
	newest := map[uint64]deliveryState{}
	var d deliveryState
	for i := range rec.detachedOps {
		o := &rec.detachedOps[i]
		var done bool
		if d, done = d.decodeOp(o); done {
			if d.index >= newest[o.x].index {
				newest[o.x] = d
			}
			d = deliveryState{}
		}
	}
	return newest
}

// applyDetachedSettlements removes the messages that the detached control records settle.
func (rec *recovery) applyDetachedSettlements() {
	for i := range rec.detachedOps {
		if o := &rec.detachedOps[i]; o.kind == queue.ControlSettle {
			rec.state.settle(o.x, o.y, func(uint64, record) {})
		}
	}
}

// uncommittedEntries rebuilds the Raft entries after the commit index, loading message payloads
// with read, and returns them with their locations. The locations are complete even if it returns a
// read error.
func (rec *recovery) uncommittedEntries(
	read func(at record, attr []byte) (content, error),
) (es []*pb.Entry, unapplied map[uint64]*unappliedEntry, err error) {
	unapplied = map[uint64]*unappliedEntry{}
	before := rec.state.watermarks
	for i := rec.commit + 1; i <= rec.lastIndex; i++ {
		e := rec.entries[i]
		u := &unappliedEntry{trailerPos: e.trailerPos, stores: e.locations}
		data, next := e.batchID.append(nil), 0
		if e.newMetadataIndex != 0 {
			o := op{kind: opMetadataIndex, x: e.newMetadataIndex}
			u.advance(&o)
			data = o.append(data)
		}
		for k := range e.ops {
			o := e.ops[k]
			u.advance(&o)
			if o.kind == opStore {
				c, readErr := read(e.locations[next].record, o.attr)
				if readErr != nil { // continue: the message store needs the locations of all live records
					err = readErr
				}
				o.route, o.props, o.body = c.route, c.props, c.body
				next++
			} else {
				u.controlBytes += 2 * controlSize
			}
			data = o.append(data)
		}
		u.nextSeq, u.metadataIndex = max(u.nextSeq, before.nextSeq), max(u.metadataIndex, before.metadataIndex)
		u.lastBatches = before.lastBatches
		u.recordBatch(e.batchID)
		before = u.watermarks
		unapplied[i] = u
		es = append(es, entryOf(&e.trailer, data))
	}
	return es, unapplied, err
}

// visitLive calls visit for each record that the message store must keep.
func (rec *recovery) visitLive(visit func(pos uint64, size uint32)) {
	rec.finish()
	rec.state.each(func(_ uint64, at record) { visit(at.pos, at.size) })
	for _, t := range rec.trailers {
		visit(t.pos, trailerSize)
	}
	for i := rec.commit + 1; i <= rec.lastIndex; i++ {
		for _, p := range rec.entries[i].locations {
			visit(p.pos, p.size)
		}
	}
}

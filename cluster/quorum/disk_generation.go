package quorum

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"
)

// Raft is safe only if a node never forgets a vote or an acknowledged entry. To detect that it has,
// a node keeps a rising disk generation in its message store, renews it for as long as its replicas
// write, and reports it to the other nodes. A node that restarts with a lower generation than it
// has reported has lost data: its directory was replaced by an old copy, or the end of its message
// store is missing. Package cluster does the reporting and the comparison.

// generationGroup is the group of the generation record in the message store. No queue has that ID.
const generationGroup = 1 << 54

// diskGeneration tracks the newest generation record.
type diskGeneration struct {
	written   atomic.Uint64 // the position of the last append of any replica
	mu        sync.Mutex    // guards the next three fields; taken before the message store's lock
	pos       uint64        // position of the record; 0 means that there is none
	value     uint64        // the generation: a Unix time in milliseconds, forced to rise
	walSynced uint64        // see WriteDiskGeneration

	synced atomic.Uint64 // the highest generation that has been fsynced
}

// DiskGeneration returns the highest generation that has been fsynced, and the walSynced value of
// the newest generation record.
func (n *Node) DiskGeneration() (generation, walSynced uint64) {
	n.generation.mu.Lock()
	defer n.generation.mu.Unlock()
	return n.generation.synced.Load(), n.generation.walSynced
}

// WriteDiskGeneration writes a new generation record if a replica has written since the last one,
// if walSynced has changed, or if the generation is not above floor. walSynced is the position up
// to which the metadata WAL is fsynced; storing it lets a startup detect that the WAL has lost
// data. WriteDiskGeneration returns the newest generation, which is above floor and may not be
// durable yet.
func (n *Node) WriteDiskGeneration(floor, walSynced uint64) (generation uint64) {
	s := &n.generation
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.written.Load() <= s.pos && walSynced == s.walSynced && floor < s.value {
		return s.value
	}
	s.value, s.walSynced = max(s.value+1, floor+1, uint64(time.Now().UnixMilli())), walSynced
	a := n.log.Begin()
	refs := [2]uint64{generationGroup, 0}
	rel := a.Store(refs[:], 0, binary.AppendUvarint(binary.AppendUvarint(nil, s.value), s.walSynced), nil, nil, nil)
	if s.pos != 0 {
		a.Release(s.pos, trailerSize)
	}
	s.pos = a.Commit() + rel
	generation = s.value
	markSynced := func() { storeMax(&s.synced, generation) }
	if n.log.Notify(s.pos, durableFunc(markSynced)) {
		markSynced()
	}
	return generation
}

// storeMax raises v to at least n.
func storeMax(v *atomic.Uint64, n uint64) {
	for old := v.Load(); old < n && !v.CompareAndSwap(old, n); {
		old = v.Load()
	}
}

// durableFunc adapts a function to the callback of persistence.Log.Notify.
type durableFunc func()

// OnDurable calls f.
func (f durableFunc) OnDurable(uint64) { f() }

// replay loads a generation record during recovery. Records are replayed in order, so the newest
// wins.
func (s *diskGeneration) replay(pos uint64, attr []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := newReader(attr)
	s.pos, s.value, s.walSynced = pos, r.Uvarint(), r.Uvarint()
	s.synced.Store(s.value)
}

// visitLive calls visit for the newest generation record, the only one that must be kept.
func (s *diskGeneration) visitLive(visit func(pos uint64, size uint32)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pos != 0 {
		visit(s.pos, trailerSize)
	}
}

// relocate moves the record at pos if it is the newest generation record.
func (s *diskGeneration) relocate(pos uint64, refs []uint64, move func([]uint64) uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pos == pos {
		s.pos = move(refs)
	}
}

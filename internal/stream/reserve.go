package stream

import (
	"time"

	"github.com/leveretmq/leveret/internal/iolock"
)

// Compaction writes a new file before it can delete the old one, so a node keeps enough space in reserve to rewrite the
// largest segment of its compacted streams.

const (
	// reserveSlack covers the framing of a file, and the rounding to the disk's blocks.
	reserveSlack = 128 << 10
	// reserveGrace is how long the reserve of the last run stays whole, because the streams open one by one.
	reserveGrace = time.Minute
)

// Reserver is a Directory that can set disk space aside. A Replacement uses that space when it finds no other.
type Reserver interface {
	// Reserve sets the size of the reserve, as far as the disk has space.
	Reserve(bytes int64)
	// Reserved returns its size.
	Reserved() int64
	// Borrow frees up to the given part of it until the next Reserve, and returns how much that was.
	Borrow(bytes int64) int64
	// IsNoSpace reports whether an error of the Directory or its files means that the disk is full.
	IsNoSpace(error) bool
}

// reserve decides on the size of a node's reserve.
type reserve struct {
	disk  Reserver    // nil if the Directory has none
	grace *time.Timer // nil unless the last run has left a reserve

	mu      iolock.Mutex // guards the fields below; taken after Store.ioMu, and held during the calls of disk
	needs   map[*Store]int64
	largest int64 // of needs
	least   int64 // the size at the start, during reserveGrace
}

func (r *reserve) open(d Directory) {
	r.needs = map[*Store]int64{}
	if r.disk, _ = d.(Reserver); r.disk == nil {
		return
	}
	if r.least = r.disk.Reserved(); r.least > 0 {
		r.grace = time.AfterFunc(reserveGrace, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.least = 0; r.disk != nil {
				r.disk.Reserve(r.largest)
			}
		})
	}
}

func (r *reserve) close() {
	if r.grace != nil {
		r.grace.Stop()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.disk = nil
}

func (r *reserve) set(s *Store, need int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.needs[s]
	if r.needs[s] = need; need == 0 {
		delete(r.needs, s)
	}
	if need < old && old == r.largest {
		r.largest = 0
		for _, n := range r.needs {
			r.largest = max(r.largest, n)
		}
	}
	if r.largest = max(r.largest, need); r.disk != nil {
		r.disk.Reserve(max(r.largest, r.least))
	}
}

// borrow frees nothing unless the reserve has all the bytes. A flush of current messages never repays them, so only a
// complete reserve lends its second half, which suffices for any segment that is mostly superseded.
func (r *reserve) borrow(bytes int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.disk == nil {
		return false
	}
	have := r.disk.Reserved()
	return have >= bytes && (have >= r.largest || have-bytes >= r.largest/2) && r.disk.Borrow(bytes) > 0
}

// updateReserve is called when the files or the limits may have changed. s.ioMu must be held.
func (s *Store) updateReserve() {
	need := int64(0)
	s.mu.Lock()
	for i := 0; s.limits.Compacted && !s.deleted && i < len(s.segments) && s.segments[i].Start < s.flushed; i++ {
		need = max(need, s.segments[i].Bytes+s.segments[i].Bytes/64+reserveSlack)
	}
	s.mu.Unlock()
	if need > 0 || s.hasReserve {
		s.hasReserve = need > 0
		s.stores.reserve.set(s, need)
	}
}

// IsNoSpace reports whether an error of s or of a Rewrite means that the disk is full.
func (s *Store) IsNoSpace(err error) bool {
	if s.stores == nil {
		return false
	}
	disk, ok := s.stores.opt.Directory.(Reserver)
	return ok && disk.IsNoSpace(err)
}

// BorrowForFlush frees as much of the node's reserve as the next Flush needs, and reports whether it could.
func (s *Store) BorrowForFlush() bool {
	size := int64(reserveSlack / 4)
	s.mu.Lock()
	for _, c := range s.chunks {
		size += int64(len(c.Data) + len(c.Data)/64)
	}
	s.mu.Unlock()
	return s.stores != nil && s.stores.reserve.borrow(size)
}

package stream

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
)

// Messages that no replica can read appear in pages as FormatLost batches, whether they were stored as such or stand
// for a corrupt or missing part of a file. Consumers must not pass them unnoticed. Their reads fail with a DamageError
// there, and they retry, until the file is repaired or an operator has accepted the damage. The leader's owner stores
// that decision; a follower's readers turn to the leader.

// DamageError is the error of a read at damage that no operator has accepted.
type DamageError struct{ Range }

// Error names the offsets and the next step.
func (e DamageError) Error() string {
	return fmt.Sprintf("the messages at offsets %d to %d are corrupt or missing, so consumers wait there; restore a "+
		"backup, or run leveret streams skip_lost_messages", e.First, e.End-1)
}

// damageState is the part of a Store that concerns damage. Store.mu guards its sets.
type damageState struct {
	found, accepted Ranges
	hasFound        atomic.Bool // found is not empty
}

func (s *Store) setFound(found Ranges) {
	s.found = found
	s.hasFound.Store(len(found) > 0)
}

// noteDamage records d, and reports whether its start is new.
func (s *Store) noteDamage(d Range) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew = !s.found.has(d.First)
	s.setFound(s.found.With(d))
	return isNew
}

// noteUnreadable records a failed read of the files, and the damage that directly follows it below limit. An operator
// then decides on a missing file at once, instead of on each of its chunks.
func (s *Store) noteUnreadable(d Range, limit uint64) {
	for buf := new([]byte); s.noteDamage(d) && d.End < limit; {
		p, err := s.readFiles(d.End, limit, buf)
		if !IsCorrupt(err) {
			return
		}
		d = Range{d.End, min(max(p.End, d.End+1), limit)}
	}
}

// KnowsDamage reports whether the Store has already found the message at offset unreadable.
func (s *Store) KnowsDamage(offset uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.found.has(offset)
}

// Damage returns the retained offsets at which consumers wait, as far as reads, recovery and the scan have found them.
func (s *Store) Damage() Ranges {
	if !s.hasFound.Load() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.blocking(s.found).Without(Range{0, s.firstLocked()})
}

// blocking returns the unreadable offsets at which readers wait. A jump had no message to lose. s.mu must be held.
func (s *Store) blocking(unreadable Ranges) Ranges {
	return unreadable.Without(s.accepted...).Without(s.jumps...)
}

// AcceptDamage lets readers skip the unreadable messages within d.
func (s *Store) AcceptDamage(d Range) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepted = s.accepted.With(d)
}

// Damaged returns the IDs of the Stores that have any Damage, in ascending order. n may be nil.
func (n *Stores) Damaged() (ids []uint64) {
	if n == nil {
		return nil
	}
	var suspects []*Store
	n.mu.Lock()
	for _, s := range n.open {
		if s.hasFound.Load() {
			suspects = append(suspects, s)
		}
	}
	n.mu.Unlock()
	for _, s := range suspects {
		if len(s.Damage()) > 0 {
			ids = append(ids, s.id)
		}
	}
	slices.Sort(ids)
	return ids
}

// NextWithLost is Next for a caller that passes on or accounts for FormatLost batches.
func (s *Store) NextWithLost(ctx context.Context, offset uint64, buf *[]byte) (Page, error) {
	return s.next(ctx, offset, buf, readWithLost)
}

// read is readRetained for a reader that stops at damage.
func (s *Store) read(ctx context.Context, offset uint64, buf *[]byte, mode readMode) (Page, error) {
	p, err := s.readRetained(ctx, offset, buf, mode)
	if err != nil || mode == readWithLost || !s.hasFound.Load() && !mayHaveLost(p.Data) {
		return p, err
	}
	offset = max(offset, p.Offset)
	s.mu.Lock()
	defer s.mu.Unlock()
	intact := offset
	for b := range p.Batches() {
		if b.Format != FormatLost || b.End() <= offset {
			continue
		}
		lost := Range{max(b.Offset, offset), b.End()}
		s.setFound(s.found.Without(Range{intact, lost.First}).With(lost))
		switch waits := s.blocking(Ranges{lost}); {
		case len(waits) == 0:
			intact = lost.End
		case lost.First > offset:
			return p.Before(lost.First), nil
		case waits[0].First > offset:
			return lostPage(Range{offset, waits[0].First}, s.jumps), nil
		default:
			return Page{}, DamageError{waits[0]}
		}
	}
	// An operator may have restored a file. A jump proves nothing, because it can stand in for itself.
	s.setFound(s.found.Without(Ranges{{intact, p.End}}.Without(s.jumps...)...))
	return p, nil
}

// mayHaveLost reports whether the records in data can include a FormatLost. It reads only their sizes.
func mayHaveLost(data []byte) bool {
	const lostSize = batchBit | (2 + 4 + batchHeaderSize)
	for len(data) >= prefixSize {
		size := binary.LittleEndian.Uint32(data)
		if size == lostSize || size == 0 {
			return true
		}
		data = data[min(prefixSize+uint64(size&^batchBit), uint64(len(data))):]
	}
	return false
}

// beforeDamage returns offset, or the start of the damage that ends there. A search by time cannot exclude the messages
// that it cannot read.
func (s *Store) beforeDamage(offset uint64) uint64 {
	for _, d := range s.Damage() {
		if d.End == offset {
			return d.First
		}
	}
	return offset
}

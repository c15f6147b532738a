package stream

import (
	"cmp"
	"errors"
	"slices"
	"time"
)

// This file has what a Store and a stream's leader offer to package compaction, which explains the design.

// CompactionPolicy holds the settings of a compacted stream.
type CompactionPolicy struct {
	MinLag             time.Duration // younger messages are not compacted
	MaxLag             time.Duration // older messages are compacted whatever DirtyPercent says; 0 means no limit
	TombstoneRetention time.Duration // since all replicas have compacted up to the tombstone
	DirtyPercent       int64         // the share of uncompacted bytes at which a pass starts
}

// Purge is the replicated state of compaction.
type Purge struct {
	Clean uint64 // every replica has compacted up to here, so the aborts below it are forgotten
	Below uint64 // replicas drop the tombstones below this offset
	// Next, if above Below, is the value of Clean at the time Since.
	Next  uint64
	Since int64 // in Unix milliseconds
}

// CompactionState is what a leader knows about the compaction of its stream.
type CompactionState struct {
	Policy   CompactionPolicy
	Purge    Purge
	Exported uint64 // the export still needs the messages from here on
	Archived bool   // the stream has an archive, whose objects cannot be compacted
}

// CompactionLeader is the session through which a Compactor follows one leadership.
type CompactionLeader interface {
	Store() *Store
	// Compaction does not block. ok is permanently false once the leadership has ended or compaction is off.
	Compaction() (state CompactionState, ok bool)
	// SetPurge calls done when p is committed; see Leader for the rules.
	SetPurge(p Purge, done func(error))
}

// Compactor compacts the streams of a node. Its methods are called with locks held, and must not block.
type Compactor interface {
	// Lead is called when this node starts to lead a compacted stream.
	Lead(id uint64, name Name, leader CompactionLeader)
	// Clean is called when a replica may have something to compact.
	Clean(*Store)
}

// SetCompactor sets what Store.Compact calls. n may be nil.
func (n *Stores) SetCompactor(c Compactor) {
	if n != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.compactor = c
	}
}

// Report is a follower's progress in compaction.
type Report struct {
	Node    string
	Cleaned uint64 // see Progress
	Failure string // why it cannot compact or has not responded, or ""
}

// Replicated is an Owner whose stream can have other replicas.
type Replicated interface {
	// CompactFollowers makes the other replicas, including learners, call Store.Compact. It waits for their responses,
	// but not for their work. It fails unless this replica leads the same members throughout.
	CompactFollowers(below uint64) ([]Report, error)
}

// CompactFollowers calls the method of a Replicated owner.
func (s *Store) CompactFollowers(below uint64) ([]Report, error) {
	s.mu.Lock()
	owner := s.owner
	s.mu.Unlock()
	if r, ok := owner.(Replicated); ok {
		return r.CompactFollowers(below)
	}
	return nil, nil
}

// Progress is the state of compaction in one Store.
type Progress struct {
	// Below Cleaned, the replica durably has no aborted batch, and at most one message for each key.
	Cleaned  uint64
	Target   uint64 // how far it may compact; at least Cleaned
	Purge    uint64 // see Purge.Below
	Failure  string // of the last pass, or ""
	FailedAt time.Time
}

// Progress returns the state of compaction.
func (s *Store) Progress() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.progressLocked()
}

func (s *Store) progressLocked() Progress {
	p := s.progress
	p.Cleaned = max(p.Cleaned, s.start)
	p.Target, p.Failure = max(p.Target, p.Cleaned), cmp.Or(s.stopReason, p.Failure)
	return p
}

// Layout returns the segments, oldest first, and their limits.
func (s *Store) Layout() ([]Segment, Limits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.segments), s.limits
}

// Compact lets the replica compact the messages below an offset, as far as it knows their outcomes.
func (s *Store) Compact(below uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.limits.Compacted {
		s.progress.Target = max(s.progress.Target, s.decidedLocked(min(below, s.end)))
		s.wakeCompactor()
	}
}

// StopCompaction interrupts a pass, and overrides Limits.Compacted for as long as the Store is open. The reason
// becomes Progress.Failure.
func (s *Store) StopCompaction(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopReason, s.limits.Compacted, s.progress.Target = reason, false, 0
}

// SetPurge applies a committed Purge.Below.
func (s *Store) SetPurge(below uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if below > s.progress.Purge {
		s.progress.Purge = below
		s.wakeCompactor()
	}
}

func (s *Store) wakeCompactor() {
	if n := s.stores; n != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.compactor != nil {
			n.compactor.Clean(s)
		}
	}
}

// SetFailure records the result of a pass; see Progress.Failure.
func (s *Store) SetFailure(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progress.Failure, s.progress.FailedAt = text, time.Now()
}

// ErrInterrupted means that a pass must be repeated later: the stream has changed under it, or a backup is running.
var ErrInterrupted = errors.New("the compaction was interrupted")

// Seal makes the segments that start below target immutable, and flushes them.
func (s *Store) Seal(target uint64) error {
	s.mu.Lock()
	end := uint64(0)
	for _, g := range s.segments {
		if g.Start < target {
			end = g.End
		}
	}
	s.sealedEnd = max(s.sealedEnd, end)
	s.mu.Unlock()
	isStored := func() bool {
		status := s.Status()
		return status.Committed >= end && (s.files == nil || status.Flushed >= end)
	}
	if isStored() {
		return nil
	}
	if err := s.Flush(); err != nil || isStored() {
		return err
	}
	return ErrInterrupted // the owner has yet to commit the messages
}

// ReadSealed returns the page at offset for a pass that compacts below an offset. Aborted batches are gaps.
// Unlike other reads it skips no corrupt chunk, because a rewrite would make that loss permanent.
func (s *Store) ReadSealed(offset, below uint64, buf *[]byte) (Page, error) {
	s.mu.Lock()
	offset = max(offset, s.start)
	p, limit, err := s.readBuffered(offset, buf)
	s.mu.Unlock()
	if limit != 0 {
		p, err = s.readFiles(offset, limit, buf)
	}
	s.mu.Lock()
	owner := s.owner
	switch {
	case offset < s.start || !s.mayCompact(below) || err == nil && p.Empty():
		err = ErrInterrupted
	case err == nil && s.aborts.count > 0:
		p = s.hideAborted(p)
	}
	s.mu.Unlock()
	if _, hasOthers := owner.(Replicated); hasOthers && IsCorrupt(err) {
		owner.Corrupt(offset, err)
	}
	return p, err
}

func (s *Store) mayCompact(below uint64) bool {
	return !s.deleted && s.limits.Compacted && below <= s.progressLocked().Target
}

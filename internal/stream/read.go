package stream

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"syscall"
)

// readers holds what waits for committed messages. Store.mu guards it.
type readers struct {
	changed     chan struct{} // closed by the next wakeReaders; nil if no call of Next waits
	leader      func()        // see Watch
	leaderWaits bool          // see AwaitCommit
	suspended   bool          // see Suspend
	suspect     bool          // a file is corrupt or has returned EIO, so no data leaves unverified
}

// Watch sets the function through which the Store asks the stream's leader to act: when a segment
// is complete, when WantsCommit becomes true, and as AwaitCommit requests. f is called with locks
// held and must not block.
func (s *Store) Watch(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leader = f
}

func (s *Store) notifyLeader() {
	if s.leader != nil {
		s.leader()
	}
}

// AwaitCommit reports whether a read at offset would return messages. If not, the function of Watch
// is called after the next commit.
func (s *Store) AwaitCommit(offset uint64) (available bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	available = max(offset, s.firstLocked()) < s.stableLocked()
	s.leaderWaits = s.leaderWaits || !available
	return available
}

func (s *Store) wakeReaders() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	if s.leaderWaits {
		s.leaderWaits = false
		s.notifyLeader()
	}
}

// Read is like Source.Next, but returns an empty page instead of waiting for messages. It waits at most
// archiveWait for the archive.
func (s *Store) Read(offset uint64, buf *[]byte) (Page, error) {
	return s.read(context.Background(), offset, buf, readBriefly)
}

// ReadLocal is Read as if retention had removed the messages below the local start. It includes open and aborted
// transactions, and does not stop at lost messages.
func (s *Store) ReadLocal(offset uint64, buf *[]byte) (Page, error) {
	return s.readLocal(offset, buf, true)
}

// errTrimmed means that an offset is below the local start.
var errTrimmed = errors.New("the offset is no longer on the local disk")

// readLocal reads from memory or from the files. If offset is below the local start, it continues
// there if skip is set, and otherwise fails with errTrimmed.
func (s *Store) readLocal(offset uint64, buf *[]byte, skip bool) (Page, error) {
	for {
		s.mu.Lock()
		if offset < s.start && !skip {
			s.mu.Unlock()
			return Page{}, errTrimmed
		}
		offset = max(offset, s.start)
		p, limit, err := s.readBuffered(offset, buf)
		s.mu.Unlock()
		if err != nil || limit == 0 {
			return p.clipGap(offset), err
		}
		if p, err = s.readFiles(offset, limit, buf); err == nil {
			return p.clipGap(offset), nil
		}
		removed, owner := s.noteReadError(offset, err)
		switch {
		case removed: // the file was deleted during the read
		case IsCorrupt(err) && (owner == nil || owner.Corrupt(offset, err)):
			lost := Range{offset, min(max(p.End, offset+1), limit)}
			s.noteUnreadable(lost, limit)
			return lostPage(lost, s.Jumps()), nil
		default:
			return Page{}, err
		}
	}
}

// readBuffered copies the committed batches of the chunk in memory that contains offset. If limit is
// not 0, no such chunk exists, and the offsets up to limit must be read from the files.
func (s *Store) readBuffered(offset uint64, buf *[]byte) (p Page, limit uint64, err error) {
	if s.deleted {
		return Page{}, 0, ErrDeleted
	}
	if offset >= s.committed {
		return Page{Offset: offset, End: offset}, 0, nil
	}
	i := sort.Search(len(s.chunks), func(i int) bool { return s.chunks[i].End > offset })
	if i == len(s.chunks) {
		return Page{}, s.committed, nil
	}
	c := s.chunks[i]
	if c.Offset > offset {
		return Page{}, min(c.Offset, s.committed), nil
	}
	from, to := c.locate(offset), mark{c.End, len(c.Data)}
	if s.committed < c.End {
		to = c.locate(s.committed)
	}
	*buf = append((*buf)[:0], c.Data[from.at:to.at]...)
	return Page{Offset: from.offset, End: to.offset, Data: *buf}, 0, nil
}

// locate returns the position of the batch that contains offset.
func (c *bufferedChunk) locate(offset uint64) mark {
	m := mark{offset: c.Offset}
	if i := sort.Search(len(c.marks), func(i int) bool { return c.marks[i].offset > offset }); i > 0 {
		m = c.marks[i-1]
	}
	for b := (Batch{Offset: m.offset}); ; b.Offset = m.offset {
		n := b.decode(c.Data[m.at:])
		if n == 0 || b.End() > offset {
			return m
		}
		m = mark{b.End(), m.at + n}
	}
}

// readFiles reads from offset up to at most limit. After a corruption, the page ends where readable
// messages may continue.
func (s *Store) readFiles(offset, limit uint64, buf *[]byte) (p Page, err error) {
	if s.files != nil {
		if p, err = s.files.Read(offset, buf); err != nil {
			return p, err
		}
	}
	if p, err = checkGap(p, offset, limit); err != nil || p.Offset == offset && p.End <= limit {
		return p, err
	}
	cut := p.cut(offset, limit)
	if cut.End <= offset {
		return p, missingError{offset, p.End}
	}
	return cut, nil
}

// checkGap returns p, the result of Files.Read, if it contains offset. Otherwise it fails with a page that ends after
// the missing offsets. Compaction causes no such error, because it stores a FormatGap batch for what it removes.
func checkGap(p Page, offset, limit uint64) (Page, error) {
	switch {
	case p.End <= offset:
		return Page{End: limit}, missingError{offset, limit}
	case p.Offset > offset:
		return Page{End: p.Offset}, missingError{offset, min(p.Offset, limit)}
	}
	return p, nil
}

// noteReadError records a failed read of the files. If removed is set, the error is harmless: retention, archiving or
// the deletion of the stream has removed offset during the read.
func (s *Store) noteReadError(offset uint64, err error) (removed bool, owner Owner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	removed = s.deleted || offset < s.start
	s.suspect = s.suspect || !removed && (IsCorrupt(err) || errors.Is(err, syscall.EIO))
	return removed, s.owner
}

// missingError means that no file has the offsets from from to to, exclusive.
type missingError struct{ from, to uint64 }

func (e missingError) Error() string {
	return fmt.Sprintf("%v: offsets %d to %d", ErrGap, e.from, e.to-1)
}

// Corrupt marks the error as a corruption; see IsCorrupt.
func (missingError) Corrupt() bool { return true }

// Next implements Source.
func (s *Store) Next(ctx context.Context, offset uint64, buf *[]byte) (Page, error) {
	return s.next(ctx, offset, buf, readAsLeader)
}

func (s *Store) next(ctx context.Context, offset uint64, buf *[]byte, mode readMode) (Page, error) {
	for {
		changed, err := s.watchCommits(offset, mode)
		if err != nil {
			return Page{}, err
		}
		if changed == nil {
			if p, err := s.read(ctx, offset, buf, mode); err != nil || !p.Empty() {
				return p, err
			}
			continue // retention has overtaken the commit
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return Page{}, ctx.Err()
		}
	}
}

// watchCommits returns nil if offset can be read, and otherwise a channel that is closed when that
// may have changed.
func (s *Store) watchCommits(offset uint64, mode readMode) (<-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	asFollower, end := mode == readAsFollower, s.committed
	if mode != readUncommitted {
		end = s.stableLocked()
	}
	switch {
	case s.deleted:
		return nil, ErrDeleted
	case s.suspended && asFollower:
		return nil, ErrUnavailable
	case max(offset, s.firstLocked()) < end:
		return nil, nil
	case asFollower && offset < s.start && s.followerFirstLocked() < s.start:
		return nil, ErrUnavailable
	}
	if s.changed == nil {
		if s.changed = make(chan struct{}); s.committed < s.end {
			s.notifyLeader()
		}
	}
	return s.changed, nil
}

// localOffsetAtTime is searchTime for the messages from the local start on.
func (s *Store) localOffsetAtTime(ms int64, from uint64) (uint64, error) {
	offset, err := s.searchBuffered(ms, from)
	if s.files == nil || err != nil {
		return offset, err
	}
	start := max(s.Status().LocalStart, from)
	first, found, err := s.files.ChunkAtTime(ms, start)
	if err != nil && !IsCorrupt(err) {
		return 0, err
	}
	if !found {
		return offset, nil
	}
	var buf []byte
	for first = max(first, start); ; { // the chunk may be lost, or compaction may just have moved its end
		p, err := s.ReadLocal(first, &buf)
		if err != nil {
			return 0, err
		}
		if first = firstAtTime(p, ms); first < p.End || p.Empty() || first >= offset {
			return min(offset, first), nil
		}
	}
}

// searchBuffered returns the offset of the first batch in memory that ends after from and whose time is at least ms,
// or else the end.
func (s *Store) searchBuffered(ms int64, from uint64) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.deleted {
		return 0, ErrDeleted
	}
	from = max(from, s.start)
	for _, c := range s.chunks {
		if c.End > from && c.Newest >= ms {
			return max(firstAtTime(c.Page, ms), from), nil
		}
	}
	return s.end, nil
}

// firstAtTime returns the offset of the first batch of p whose time is at least ms, or p.End.
func firstAtTime(p Page, ms int64) uint64 {
	for b := range p.Batches() {
		if b.Time >= ms {
			return b.Offset
		}
	}
	return p.End
}

// Suspend sets whether the replica is unfit to serve readers as a follower, because it is catching
// up, corrupt or stopped.
func (s *Store) Suspend(suspended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.suspended != suspended {
		s.suspended = suspended
		s.wakeReaders()
	}
}

// Follower is a Store as the Source of a follower. It fails with ErrUnavailable while the Store is
// suspended and for archived offsets, so that readers turn to the leader.
type Follower struct{ Store *Store }

// Next implements Source.
func (f Follower) Next(ctx context.Context, offset uint64, buf *[]byte) (Page, error) {
	return f.Store.next(ctx, offset, buf, readAsFollower)
}

// Changed returns nil if a read at offset would return messages. Otherwise it returns a channel that is
// closed when that may have changed, so that one goroutine can wait for many Stores. Like a waiting
// Next, it makes the owner commit the messages that were published without confirms.
func (s *Store) Changed(offset uint64) (<-chan struct{}, error) {
	return s.watchCommits(offset, readAsLeader)
}

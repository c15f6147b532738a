package stream

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"
)

// An archived stream retains messages that are no longer on the local disk. It has two start offsets:
// the first retained offset, and the local start. The archive holds the offsets between them. Both are
// replicated, but only the leader reads the archive. A Store that cannot read it fails with
// ErrUnavailable instead of skipping those offsets. Package archive implements the leader's part.

// ErrArchive is wrapped by the errors of reads from the archive. The messages are not lost, so readers
// must try again.
var ErrArchive = errors.New("cannot read archived messages")

// Retention limits the size and the age of messages.
type Retention struct {
	MaxBytes *int64        // nil means no limit
	MaxAge   time.Duration // 0 means no limit
	// IsMinimum makes MaxBytes the size that must remain, as Kafka's retention.bytes is.
	IsMinimum bool
	// TimeSpans, unless nil, makes MaxAge work as Kafka's retention.ms does: it applies to the timestamps of
	// records, and also removes the newest segment.
	TimeSpans SpanSource
	// MaxStay, unless 0, limits the time since the arrival as well. It applies only with TimeSpans.
	MaxStay time.Duration
}

// SpanSource provides the result of LocalLeader.TimeSpans. Spans may take the lock of the stream's owner.
type SpanSource interface{ Spans() []TimeSpan }

// arrivalGrace is how long a record with an old timestamp stays at least, unless the age limit is shorter. Running
// consumers would otherwise miss it. Kafka applies retention at this interval.
const arrivalGrace = 5 * time.Minute

// Cutoff is a Retention at one point in time.
type Cutoff struct {
	Before    int64 // older messages have expired, in Unix milliseconds
	bytes     int64
	isMinimum bool
	now       time.Time
	timeline  Timeline

	ByTimestamp bool // see Retention.TimeSpans
	spans       []TimeSpan
	maxLag      int64 // how much older than its arrival a record can count, in milliseconds
	maxLead     int64 // how much younger; negative if MaxStay is below MaxAge
}

// At returns the Cutoff at the time now.
func (r Retention) At(now time.Time) Cutoff {
	c := Cutoff{Before: math.MinInt64, bytes: math.MaxInt64, maxLead: math.MaxInt64 / 2, now: now}
	if r.MaxBytes != nil {
		c.bytes, c.isMinimum = *r.MaxBytes, r.IsMinimum
	}
	if r.MaxAge > 0 {
		c.Before = now.UnixMilli() - r.MaxAge.Milliseconds()
		if c.ByTimestamp = r.TimeSpans != nil; c.ByTimestamp {
			c.spans, c.maxLag = r.TimeSpans.Spans(), max(r.MaxAge-arrivalGrace, 0).Milliseconds()
			if r.MaxStay > 0 {
				c.maxLead = (r.MaxStay - r.MaxAge).Milliseconds()
			}
		}
	}
	return c
}

// For returns c with the Timeline of s. Store.Expired does that itself.
func (c Cutoff) For(s *Store) Cutoff {
	c.timeline = s.Timeline(c.now)
	return c
}

// Latest returns the time to compare with Before for the messages from start to end, the last of which has the
// given time. The arrival counts for the messages that are timely or have no timestamp.
func (c Cutoff) Latest(start, end uint64, stored int64) int64 {
	arrived := c.timeline.Arrival(end, stored)
	latest := arrived - c.maxLag
	i := sort.Search(len(c.spans), func(i int) bool { return c.spans[i].End > start })
	for ; i < len(c.spans) && c.spans[i].Offset < end; i++ {
		span := c.spans[i]
		if at := span.MaxTimestamp; arrived < stored && at > (arrived+stored)/2 && at <= stored+MaxTimelyLead {
			span.MaxTimestamp = arrived // it stems from the same wrong clock
		}
		if span.Offset > start || span.MaxTimestamp <= 0 {
			latest = max(latest, arrived)
		}
		latest, start = max(latest, span.MaxTimestamp), span.End
	}
	if start < end {
		latest = max(latest, arrived)
	}
	return min(latest, arrived+c.maxLead) // never near an overflow, because callers subtract Before
}

// Keeps reports whether the size limit lets a stream of total bytes keep its oldest segment or object, which
// has oldest bytes.
func (c Cutoff) Keeps(total, oldest int64) bool {
	if c.isMinimum {
		return total-oldest < c.bytes
	}
	return total <= c.bytes
}

// ArchivePolicy holds the settings of a stream that concern its archive.
type ArchivePolicy struct {
	Archive, Export string // the names of stores, or ""
	Total, Local    Retention
	SegmentAge      time.Duration // positive if a store is named
	// These make total retention keep the messages that a store lacks; see Archive.Full. AwaitsArchive implies
	// AwaitsExport. It is not the default, because retention would delete those messages from the archive too.
	AwaitsExport, AwaitsArchive bool
	Argument                    ArgumentLimit
	// Stale, unless nil, reports whether the node may have missed a change of Total. It must not block.
	Stale func() bool
}

// StaleInterval is how often retention checks whether its limits are still stale.
const StaleInterval = time.Second

// ArgumentLimit is a queue argument that limits an archive, because the policy lacks the corresponding key.
type ArgumentLimit struct {
	Key       string // the policy key, or "" if there is no such argument
	Conflicts bool   // the policy sets the other limit, which the archive may then never reach
}

// ArchiveLeader is the session through which an Archive changes its stream; see LocalLeader.
type ArchiveLeader interface {
	Store() *Store
	SetValues(space Space, values []Value, done func(error))
	// Retain raises the first retained offset and the local start. The Store changes only once that is
	// committed. The archive must hold the offsets from first to localStart.
	Retain(first, localStart uint64, done func(error))
	// Attach makes an empty stream retain r in its archive and jump after it, and stores v in the same entry.
	// Unless it refuses, as with ErrNotEmpty, it calls accepted, with locks held, before any reader can ask for r.
	Attach(r AttachedRange, v Value, accepted func(), done func(error))
}

// ErrNotEmpty refuses to attach an archive to a stream that has used offsets.
var ErrNotEmpty = errors.New("the stream has had messages; attach the archive to a new stream, before publishers start")

// AttachedRange is what a stream would know about archived messages if it had appended them.
type AttachedRange struct {
	First, End uint64
	Newest     int64  // the time of the last message
	Lead       uint64 // see QueryTimestampLead
	TimeSpans  []TimeSpan
	Jumps      Jumps
}

// Spans implements SpanSource.
func (r AttachedRange) Spans() []TimeSpan { return r.TimeSpans }

// Archiver creates the Archive of each leadership on a node.
type Archiver interface {
	// Open must not block. values are the committed values of SpaceArchive, sorted by key.
	Open(id uint64, name Name, leader ArchiveLeader, values []Value, policy ArchivePolicy) Archive
}

// Archive is the archive of a stream during one leadership, and decides on all of its retention. Only
// Read and OffsetAtTime block; the other methods may be called with locks held.
type Archive interface {
	Events
	Configure(ArchivePolicy)
	// Wake reports that a segment has begun, or that the first retained offset has changed.
	Wake()
	// Read returns the page that starts with the batch that contains offset.
	Read(ctx context.Context, offset uint64, buf *[]byte) (Page, error)
	// OffsetAtTime returns the first offset from from on whose time is at least ms. If no offset below
	// to qualifies, it returns to.
	OffsetAtTime(ctx context.Context, ms int64, from, to uint64) (uint64, error)
	// Expired is Store.Expired for the archived and the local messages together.
	Expired(Cutoff) (first uint64, oldest int64)
	// Full reports whether the stream must refuse publishes, because only the removal of messages that a
	// store lacks would make room.
	Full() bool
	// Needs returns the fields Exported and Archived of a CompactionState.
	Needs() (exported uint64, archived bool)
	// Go runs f, which may wait for the archive, on a goroutine of its own. It does nothing once the node
	// is shutting down.
	Go(f func())
}

// archiveWait is how long Store.Read waits for the archive. The download continues afterwards.
const archiveWait = 5 * time.Second

// archiveState is the part of a Store that concerns the archive. Store.mu guards it.
type archiveState struct {
	first    uint64 // see SetFirst
	hasFirst bool
	// confirmedStart is the local start of the replica's applied state. A catch-up or a recovery can trim
	// the Store beyond it, and first may then be missing.
	confirmedStart uint64
	// archives has more than one element while the end of a leadership overlaps with the next one.
	archives []Archive
}

// firstLocked returns the first retained offset.
func (s *Store) firstLocked() uint64 {
	if s.hasFirst {
		return min(s.first, s.start)
	}
	return s.start
}

// followerFirstLocked returns an offset that is certainly not above the first retained one.
func (s *Store) followerFirstLocked() uint64 {
	if !s.hasFirst && s.start > s.confirmedStart {
		return 0
	}
	return s.firstLocked()
}

// SetFirst raises the first retained offset. From the first call on, Trim only moves the local start.
func (s *Store) SetFirst(first uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.first, s.hasFirst = max(s.first, first), true
	s.wakeArchive()
}

// ConfirmStart records that a replica has applied the local start offset start, and has called SetFirst
// if its stream is archived.
func (s *Store) ConfirmStart(start uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirmedStart = max(s.confirmedStart, start)
}

// AttachArchive makes a serve the reads below the local start, until DetachArchive.
func (s *Store) AttachArchive(a Archive) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.archives = append(s.archives, a)
}

// DetachArchive undoes AttachArchive.
func (s *Store) DetachArchive(a Archive) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.archives = slices.DeleteFunc(s.archives, func(other Archive) bool { return other == a })
}

func (s *Store) wakeArchive() {
	for _, a := range s.archives {
		a.Wake()
	}
}

// archiveLocked returns the Archive for a read below the local start.
func (s *Store) archiveLocked() (Archive, error) {
	switch {
	case s.deleted:
		return nil, ErrDeleted
	case len(s.archives) == 0:
		return nil, ErrUnavailable
	}
	return s.archives[len(s.archives)-1], nil
}

// EndSegments returns the oldest and the newest local segment, or zeros if there is none.
func (s *Store) EndSegments() (oldest, newest Segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.segments); n > 0 {
		return s.segments[0], s.segments[n-1]
	}
	return Segment{}, Segment{}
}

// readMode says who is reading.
type readMode uint8

const (
	readAsLeader readMode = iota
	readAsFollower
	readBriefly     // as the leader, for at most archiveWait
	readUncommitted // as the leader; see Uncommitted
	readWithLost    // as the leader; see NextWithLost
)

// readRetained returns the page at offset, from the archive or from the local messages.
func (s *Store) readRetained(ctx context.Context, offset uint64, buf *[]byte, mode readMode) (Page, error) {
	for {
		s.mu.Lock()
		first, start := s.firstLocked(), s.start
		unsure := mode == readAsFollower && s.followerFirstLocked() < first
		a, err := s.archiveLocked()
		s.mu.Unlock()
		if offset < first && unsure {
			return Page{}, ErrUnavailable
		}
		if offset = max(offset, first); offset >= start {
			var p Page
			if mode == readUncommitted {
				p, err = s.readLocal(offset, buf, false)
			} else {
				p, err = s.readStable(offset, buf)
			}
			if err != errTrimmed {
				return p, err
			}
			continue
		}
		if err != nil {
			return Page{}, err
		}
		if p, err := readArchive(ctx, a, offset, buf, mode); err == nil || offset >= s.Status().Start {
			return p, err
		} // otherwise retention has removed the object during the read
	}
}

func readArchive(ctx context.Context, a Archive, offset uint64, buf *[]byte, mode readMode) (Page, error) {
	if mode != readBriefly {
		return a.Read(ctx, offset, buf)
	}
	ctx, cancel := context.WithTimeout(ctx, archiveWait)
	defer cancel()
	p, err := a.Read(ctx, offset, buf)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w: the store has not responded for %v", ErrArchive, archiveWait)
	}
	return p, err
}

// OffsetAtTime implements Source. It also considers the messages that are not committed yet.
func (s *Store) OffsetAtTime(ctx context.Context, ms int64) (uint64, error) {
	offset, err := s.offsetAtTime(ms, func(from uint64) (uint64, error) { return s.searchTime(ctx, ms, from) })
	return s.beforeDamage(offset), err
}

// searchTime returns the first offset from from on whose stored time is at least ms, or the end.
func (s *Store) searchTime(ctx context.Context, ms int64, from uint64) (uint64, error) {
	for {
		s.mu.Lock()
		first, start := max(s.firstLocked(), from), s.start
		a, err := s.archiveLocked()
		s.mu.Unlock()
		if first < start {
			if err != nil {
				return 0, err
			}
			offset, err := a.OffsetAtTime(ctx, ms, first, start)
			if err != nil && first < s.Status().Start {
				continue
			}
			if err != nil || offset < start {
				return offset, err
			}
		}
		offset, err := s.localOffsetAtTime(ms, from)
		// The search has missed the messages that have left the local disk meanwhile.
		if now := s.Status(); err != nil || now.LocalStart == max(start, now.Start) {
			return offset, err
		}
	}
}

// Bounds returns an offset that is not above the first retained one, and the end of the committed
// messages.
func (f Follower) Bounds() (start, end uint64) {
	s := f.Store
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.followerFirstLocked(), max(s.committed, s.start)
}

// From returns the part of p that starts with the batch that contains offset.
func (p Page) From(offset uint64) Page {
	if offset <= p.Offset {
		return p
	}
	return p.cut(offset, p.End)
}

// Before returns the batches of p that start below offset.
func (p Page) Before(offset uint64) Page {
	if offset >= p.End {
		return p
	}
	return p.cut(p.Offset, offset)
}

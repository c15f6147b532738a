package stream

import (
	"errors"
	"fmt"
	"sync"

	"github.com/leveretmq/leveret/internal/iolock"
)

// Owner holds the records in the message store that a Store has not flushed yet. Its methods are
// called with no lock of the Store held, except ioMu, and may take the owner's locks.
type Owner interface {
	// Flushed reports that the Store no longer needs the records below the offset end.
	Flushed(end uint64)
	// Corrupt reports that the messages from offset on are unreadable. It returns true if they are
	// lost (see damage.go), and false if another replica may have them.
	Corrupt(offset uint64, err error) (lost bool)
}

// StartKeeper is an Owner that stores the start offset only when files are deleted.
type StartKeeper interface {
	// KeepStart stores start, and returns the offset below which a restart would know now that the messages were
	// removed. If that is lower, it calls retry once start is durable. retry does not block.
	KeepStart(start uint64, retry func()) (durable uint64)
}

// Store holds one replica of a stream: its segment files, and in memory the messages that are not
// flushed yet. It is safe for concurrent use. Only Read, Next, OffsetAtTime and Flush block.
type Store struct {
	// These fields are immutable. stores and files are nil for a Store without a disk.
	stores *Stores
	files  Files
	id     uint64
	name   Name

	queued bool // the Store is in Stores.queue; guarded by Stores.mu

	ioMu    iolock.Mutex // held while files are written or deleted; guards removed
	removed bool         // all files are deleted

	mu    sync.Mutex // guards the fields below
	owner Owner
	// The replica has the offsets from start to end. Those below committed are visible, and those
	// below flushed are in files. start may exceed committed and flushed, because retention also
	// removes messages that are not durable yet.
	start, flushed, committed, end uint64
	newest                         int64 // the time of the last message
	retention
	buffer
	readers
	archiveState
	damageState
	clockState
	transactions
	progress  Progress
	deleted   bool
	keepFiles bool // Close has deleted the Store, but Delete has not been called yet
}

// Name identifies a stream in log lines.
type Name struct{ VHost, Stream string }

// Name returns the name with which the Store was opened.
func (s *Store) Name() Name { return s.name }

// buffer holds the messages that are not flushed.
type buffer struct {
	chunks   []*bufferedChunk // ascending; only the last one grows
	buffered int              // the capacity of their data
	forced   bool             // the node is over its memory budget, so flush whatever there is
	forcings uint32           // counts the requests that set forced
}

// bufferedChunk is a chunk in memory.
type bufferedChunk struct {
	Chunk
	begins bool   // it is the first chunk of a segment
	closed bool   // it is immutable, so a flush can read it without Store.mu
	marks  []mark // ascending; lets a reader find an offset without decoding the whole chunk
}

// mark is the position of a batch in a chunk.
type mark struct {
	offset uint64
	at     int
}

const (
	maxChunkBytes = 256 << 10 // a larger record gets a chunk of its own
	markInterval  = 2 << 10   // the least distance between two marks, in bytes
)

// chunkPool holds the buffers of flushed chunks.
var chunkPool = sync.Pool{New: func() any { return new([maxChunkBytes]byte) }}

// NewMemoryStore returns a Store that keeps all its messages in memory.
func NewMemoryStore() *Store { return &Store{retention: retention{limits: DefaultLimits}} }

// SetOwner sets the owner, which may be nil.
func (s *Store) SetOwner(o Owner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.owner = o
}

// Status is a snapshot of a Store.
type Status struct {
	// Start is the oldest retained offset. The messages below Flushed need no record in the message
	// store, those below Committed are visible, and End is the offset of the next message.
	Start, Flushed, Committed, End uint64
	Stable                         uint64 // readers stop here; below Committed while a transaction is open
	LocalStart                     uint64 // the oldest local offset; the archive holds those from Start to here
	Newest                         int64  // the time of the last message, or 0
	Highest                        int64  // no message has a later time; above Newest only after a wrong clock
	Segments                       int
	Bytes                          int64 // of all segments
	Buffered                       int   // memory for the messages that are not flushed
}

// Status returns the current state.
func (s *Store) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Status{Start: s.firstLocked(), LocalStart: s.start, Flushed: s.flushed, Committed: s.committed, End: s.end,
		Stable: s.stableLocked(), Newest: s.newest, Highest: s.highest, Segments: len(s.segments), Bytes: s.bytes,
		Buffered: s.buffered}
}

// Errors of Append.
var (
	// ErrGap means that the record was stored, but the messages before it are missing.
	ErrGap = errors.New("messages are missing from the stream's segment files")
	// ErrDiverged means that the Store has other messages at the record's offsets. That can happen
	// only after a forced recovery.
	ErrDiverged = errors.New("the stream's segment files contradict its leader")
)

// Append copies a record to the end of the stream. It does nothing if the Store already has the
// record.
func (s *Store) Append(r *Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.isJump() {
		placed := s.placeJump(*r)
		r = &placed
	}
	var err error
	switch end := r.end(); {
	case s.deleted:
		return ErrDeleted
	case end <= s.start || end <= s.end && r.Time <= s.highest:
		return nil
	case r.Offset < s.end && s.end == s.start: // the start offset lies within the batch
		s.flushed = min(s.flushed, r.Offset)
	case r.Offset < s.end && s.appendRest(r):
		return nil
	case r.Offset < s.end: // a time that no message has reached reveals a different history
		return fmt.Errorf("%w at offset %d", ErrDiverged, r.Offset)
	case r.Offset > s.end:
		err = fmt.Errorf("%w: offsets %d to %d", ErrGap, s.end, r.Offset-1)
		if len(s.segments) == 0 {
			s.start = r.Offset
		}
	}
	s.appendLocked(*r)
	return err
}

func (s *Store) appendLocked(r Record) {
	if r.Time == 0 { // lost messages have no time
		r.Time = s.newest
	}
	s.noteTime(r.Time)
	c := s.chunkFor(&r, s.addToSegment(&r))
	if n := len(c.marks); len(c.Data) >= markInterval && (n == 0 || len(c.Data)-c.marks[n-1].at >= markInterval) {
		c.marks = append(c.marks, mark{r.Offset, len(c.Data)})
	}
	before := cap(c.Data)
	c.Data = appendRecord(c.Data, &r)
	s.end, s.newest = r.end(), r.Time
	c.End, c.Newest, c.closed = s.end, r.Time, len(c.Data) >= maxChunkBytes
	c.Room = s.limits.SegmentBytes - s.segments[len(s.segments)-1].Bytes
	if cap(c.Data) != before {
		s.addBuffered(cap(c.Data) - before)
	}
}

// chunkFor returns the chunk to which r is appended. begins is set if r starts a segment.
func (s *Store) chunkFor(r *Record, begins bool) *bufferedChunk {
	size, busy := prefixSize+r.Size(), false
	if n := len(s.chunks); n > 0 {
		last := s.chunks[n-1]
		if !last.closed && !begins && len(last.Data)+size <= maxChunkBytes &&
			r.end()-last.Offset < 1<<32 {
			return last
		}
		last.closed, busy = true, len(last.Data)+size > maxChunkBytes
	}
	c := &bufferedChunk{Chunk: Chunk{Page: Page{Offset: r.Offset}, Oldest: r.Time}, begins: begins}
	switch {
	case size > maxChunkBytes:
		c.Data = make([]byte, 0, size)
	case busy: // the chunk of a quiet stream grows on demand instead
		c.Data = chunkPool.Get().(*[maxChunkBytes]byte)[:0]
	}
	s.chunks = append(s.chunks, c)
	s.addBuffered(cap(c.Data))
	return c
}

// AppendPage appends and commits the batches of a page that another replica has read.
func (s *Store) AppendPage(p Page) error {
	var scratch []byte
	for b := range p.Batches() {
		hasNoData := b.Format == FormatLost || b.Format == FormatGap
		if end := s.Status().End; hasNoData && b.Offset < end && end < b.End() {
			b.Offset, b.Count = end, uint32(b.End()-end)
		}
		r := b.Record(scratch)
		if r.IsBatch {
			scratch = r.Props
		}
		if err := s.Append(&r); err != nil {
			return err
		}
	}
	s.Commit(p.End)
	return nil
}

// Commit makes the messages below end visible to readers, and allows them to be flushed.
func (s *Store) Commit(end uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if end = min(end, s.end); end > s.committed {
		s.committed = end
		s.sight()
		s.wakeReaders()
		s.scheduleIfDue()
	}
	if s.wantsCommit() {
		s.notifyLeader()
	}
}

// WantsCommit reports whether a reader or a flush is waiting for messages that are not committed.
// The owner of an unreplicated stream requests an fsync only then, or for a confirm.
func (s *Store) WantsCommit() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wantsCommit()
}

func (s *Store) wantsCommit() bool {
	return s.committed < s.end && (s.changed != nil || s.leaderWaits ||
		s.files != nil && (s.forced || s.trimPending || s.buffered >= s.stores.opt.FlushBytes))
}

// dropChunks frees the first n chunks. No flush may be using them.
func (s *Store) dropChunks(n int) {
	freed := 0
	for _, c := range s.chunks[:n] {
		if freed += cap(c.Data); cap(c.Data) == maxChunkBytes {
			chunkPool.Put((*[maxChunkBytes]byte)(c.Data[:maxChunkBytes]))
		}
	}
	clear(s.chunks[:n])
	s.chunks = s.chunks[n:]
	s.addBuffered(-freed)
}

// addBuffered accounts for memory in this Store and in the node.
func (s *Store) addBuffered(delta int) {
	if s.buffered += delta; s.files != nil && delta != 0 {
		s.stores.account(s, s.buffered, delta)
	}
}

// Delete ends all reads and deletes the stream's files in the background.
func (s *Store) Delete() { s.delete(false) }

// Close is Delete, but keeps the files until Delete is called or the stream's ID is opened again. An
// owner calls it while the deletion is not durable yet.
func (s *Store) Close() { s.delete(true) }

func (s *Store) delete(keepFiles bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.deleted && !s.keepFiles {
		return
	}
	s.deleted, s.keepFiles, s.owner, s.segments, s.bytes = true, keepFiles, nil, nil, 0
	s.wakeReaders()
	if s.leader = nil; s.stores == nil {
		s.dropChunks(len(s.chunks))
	} else {
		s.stores.schedule(s)
	}
}

// Deletion deletes a Store when the message store has made its tombstone durable. That has no effect
// on a successor with the same ID.
type Deletion struct{ Store *Store }

// OnDurable is called by the message store.
func (d Deletion) OnDurable(uint64) { d.Store.Delete() }

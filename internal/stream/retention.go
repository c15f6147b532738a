package stream

import (
	"math"
	"slices"
	"time"
)

// A stream's messages are divided into segments, each of which becomes one file. Retention removes
// whole segments, oldest first. As in RabbitMQ, it never removes the newest, unless Kafka's retention.ms applies.
//
// Each replica decides for itself where a segment ends. Only the start offset is replicated, so a
// follower whose boundaries differ keeps part of one more segment on disk.

// Limits says when a segment is complete.
type Limits struct {
	SegmentBytes int64
	SegmentAge   time.Duration // since its first message; 0 means no limit
	Compacted    bool          // compaction may rewrite complete segments
	// MergeSpan, unless 0, limits the time between the ends of the segments that compaction merges. A merged segment
	// expires only with its newest message.
	MergeSpan time.Duration
	// MergeBytes, unless 0, is a size from which on a segment takes no other, because retention removes it as a whole.
	MergeBytes int64
}

// DefaultLimits has RabbitMQ's default segment size.
var DefaultLimits = Limits{SegmentBytes: 500_000_000}

// retention holds the segments of a Store. Store.mu guards it.
type retention struct {
	limits   Limits
	segments []Segment // oldest first
	bytes    int64     // of all segments
	// trimPending is set while files or chunks below the start may remain.
	trimPending bool
	sealedEnd   uint64 // a segment that ends here is complete; see Seal

	stopReason string // see StopCompaction
	hasReserve bool   // the node's reserve knows this Store; Store.ioMu guards this field instead
}

// SetLimits applies limits from the next message on.
func (s *Store) SetLimits(limits Limits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	limits.Compacted = limits.Compacted && s.stopReason == ""
	if limits.Compacted != s.limits.Compacted && s.files != nil {
		s.stores.schedule(s) // to update the reserve
	}
	if s.limits = limits; !limits.Compacted {
		s.progress.Target = 0
	}
}

// addToSegment accounts for a record, and reports whether it starts a segment.
func (s *Store) addToSegment(r *Record) (begins bool) {
	if n := len(s.segments); n == 0 || r.Offset != s.segments[n-1].End || s.isComplete(&s.segments[n-1], r.Time) {
		s.segments, begins = append(s.segments, Segment{Start: r.Offset, Oldest: r.Time}), true
		s.wakeArchive()
		s.notifyLeader() // retention may now remove a segment, or needs a timer for the first
	}
	last, size := &s.segments[len(s.segments)-1], int64(r.Size())
	last.End, last.Newest = r.end(), r.Time
	last.Bytes += size
	s.bytes += size
	return begins
}

// isComplete reports whether a message of the time ms starts the segment after g. A segment of
// unknown age is in a sealed file.
func (s *Store) isComplete(g *Segment, ms int64) bool {
	age := s.limits.SegmentAge.Milliseconds()
	return g.Bytes >= s.limits.SegmentBytes || age > 0 && ms-g.Oldest >= age || g.End == s.sealedEnd ||
		ms < g.Newest
}

// CompleteBelow returns the offset below which no segment would take a message of the time ms.
func (s *Store) CompleteBelow(ms int64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.segments); n > 0 && !s.isComplete(&s.segments[n-1], ms) {
		return s.segments[n-1].Start
	}
	return s.end
}

// Expired returns the start offset that results from removing the oldest segment for as long as the
// stream is too large for c or that segment's last message is too old. It changes
// nothing. oldest is the time of the last message of the segment that is removed next, or 0 if no
// segment can expire.
func (s *Store) Expired(c Cutoff) (start uint64, oldest int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	start, bytes := s.start, s.bytes
	if c.Before != math.MinInt64 {
		c.timeline = s.timelineLocked(c.now)
	}
	for i := range s.segments {
		g, isNewest := &s.segments[i], i == len(s.segments)-1
		switch latest := c.Latest(max(g.Start, s.start), g.End, g.Newest); {
		case isNewest && !c.ByTimestamp:
			return start, 0
		case latest >= c.Before && (isNewest || c.Keeps(bytes, g.Bytes)):
			return start, latest
		case isNewest:
			// A message that arrives before the removal joins the segment without triggering a wakeup.
			return max(start, g.End), c.Before + time.Second.Milliseconds()
		}
		start, bytes = max(start, s.segments[i+1].Start), bytes-g.Bytes
	}
	return start, 0
}

// Trim removes the local messages below start. If start is beyond the end, the stream continues there.
// Files are deleted in the background.
func (s *Store) Trim(start uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trimLocked(start)
}

func (s *Store) trimLocked(start uint64) {
	if start <= s.start || s.deleted {
		return
	}
	if s.start = start; start > s.end {
		s.end, s.committed = start, start
		s.wakeReaders() // an attached archive has the offsets below start
	}
	if s.forgetAborts(start); len(s.lost) > 0 {
		s.trimLost()
		s.wakeReaders()
	}
	for len(s.segments) > 0 && s.segments[0].End <= start {
		s.bytes -= s.segments[0].Bytes
		s.segments = s.segments[1:]
	}
	if s.files == nil {
		s.dropChunks(s.chunksBelow(start))
	} else {
		s.trimPending = true
		s.stores.schedule(s)
	}
	if s.wantsCommit() {
		s.notifyLeader()
	}
}

// chunksBelow returns how many chunks have only messages below offset.
func (s *Store) chunksBelow(offset uint64) (n int) {
	for n < len(s.chunks) && s.chunks[n].End <= offset {
		n++
	}
	return n
}

// Expect is called at the end of recovery with the offsets that the stream should have. It reports
// whether all of them are present. Reading a missing one is a corruption; see Owner.Corrupt.
func (s *Store) Expect(start, end uint64) (complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.segments) - 1; i > 0; i-- { // retention was interrupted if a gap is below start
		if g := s.segments[i]; g.Start <= start && g.Start != s.segments[i-1].End {
			s.trimLocked(g.Start)
			break
		}
	}
	s.start = min(s.start, start)
	have := s.start
	complete = true
	for _, g := range append(slices.Clip(s.segments), Segment{Start: end}) {
		if have < g.Start {
			complete = false
			s.setFound(s.found.With(Range{have, g.Start}))
		}
		have = g.End
	}
	if s.end < end {
		s.end, s.committed = end, end
	}
	return complete
}

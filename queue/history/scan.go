package history

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// The budget of one Scan.
const (
	maxScanEntries = 100_000
	maxScanBytes   = 64 << 20
	maxScanTime    = 2 * time.Second
)

// A stream can only be read forwards, so Scan reads a window of offsets at a time, and visits it in reverse. It
// discards a window that the budget cuts short. The first window has one entry, so that every Scan makes progress
// however large the messages are.
const (
	windowGrowth     = 8
	maxWindowEntries = 4096
	windowBytes      = 4 << 20 // a target, judged by the sizes in the previous window
)

// ScanQuery selects the entries that Scan visits.
type ScanQuery struct {
	Filter
	Before  uint64 // only entries with a lower Seq; 0 means all
	Archive bool   // also read the entries that are only in the archive
}

// Coverage says which part of the stream a Scan has examined.
type Coverage struct {
	Scanned    uint64
	NextBefore uint64 // the Before that continues the scan; 0 at the end
	Archived   uint64 // at the end, the older entries that were skipped for lack of ScanQuery.Archive
	// From and To are when the stream stored the oldest and the newest scanned entry, in Unix milliseconds, narrowed to
	// the filter's period. Both are 0 if nothing remains.
	From, To int64
}

// Scan calls visit with the matching entries, newest first, until visit returns false or the budget is spent. Its
// cost does not depend on the length of the stream. It blocks on disk I/O and on the archive.
func Scan(ctx context.Context, store *stream.Store, q ScanQuery, visit func(*Task) bool) (Coverage, error) {
	s := scanner{ScanQuery: q, store: store, end: store.Status().Stable, deadline: time.Now().Add(maxScanTime)}
	if q.Before > 0 {
		s.end = min(s.end, q.Before-1)
	}
	err := s.run(ctx, visit)
	if s.From = max(s.From, q.Since); q.Until > 0 {
		s.To = min(s.To, q.Until)
	}
	if s.From > s.To {
		s.From, s.To = 0, 0
	}
	return s.Coverage, err
}

// scanner is the state of one Scan.
type scanner struct {
	ScanQuery
	Coverage
	store    *stream.Store
	end      uint64 // the offsets from here on are done
	first    uint64 // the oldest offset that the scan may reach
	deadline time.Time
	bytes    uint64
	window   []scannedEntry
	buf      []byte
}

type scannedEntry struct {
	Task
	storedAt int64
	matches  bool
}

func (s *scanner) run(ctx context.Context, visit func(*Task) bool) error {
	for size, more := uint64(1), true; ; {
		status := s.store.Status() // retention advances during the scan
		first := status.LocalStart
		if s.Archive {
			first = status.Start
		}
		s.first = first
		jumps := s.store.Jumps()
		run := jumps.RunBefore(s.end)
		if s.end = run.End; s.end <= first {
			s.Archived = jumps.Messages(status.Start, s.end)
			return nil
		}
		if size = min(size, s.end-max(first, run.First), maxScanEntries-s.Scanned); !more || size == 0 {
			s.NextBefore = s.end + 1
			return nil
		}
		start, bytesBefore := s.end-size, s.bytes
		if complete, err := s.readWindow(ctx, start); !complete {
			s.NextBefore = s.end + 1
			return err
		}
		for i := range slices.Backward(s.window) {
			e := &s.window[i]
			if e.storedAt < s.EarliestStored() {
				return nil
			}
			s.From, s.To = e.storedAt, cmp.Or(s.To, e.storedAt)
			s.advanceTo(e.Seq - 1)
			if more = !e.matches || visit(&e.Task); !more {
				break
			}
		}
		if more {
			s.advanceTo(start)
		}
		size = max(1, min(size*windowGrowth, maxWindowEntries, size*windowBytes/(s.bytes-bytesBefore+1)))
	}
}

func (s *scanner) advanceTo(offset uint64) { s.Scanned, s.end = s.Scanned+s.end-offset, offset }

// readWindow fills window with the entries from start to s.end, unless it fails or spends the budget first.
func (s *scanner) readWindow(ctx context.Context, start uint64) (complete bool, err error) {
	s.window = s.window[:0]
	for start < s.end {
		if ctx.Err() != nil || s.Scanned > 0 && (s.bytes >= maxScanBytes || time.Now().After(s.deadline)) {
			return false, ctx.Err()
		}
		p, err := s.store.Read(start, &s.buf)
		if err != nil || p.Empty() {
			return err == nil, err
		}
		for b := range p.Batches() {
			if b.Offset >= s.end {
				break
			}
			if s.bytes += uint64(len(b.Data)); b.Format != stream.FormatMessage {
				continue
			}
			c, e := queue.MessageContent(b), scannedEntry{Task: Task{Seq: b.Offset + 1}, storedAt: b.Time}
			if o, ok := s.Match(&c); ok {
				e.Task, e.matches = newTask(b.Offset, &c, o, s.NameBy), true
				e.Replaces = s.Replaces(&o) && uint64(o.AmendsSeq) > s.first
			}
			s.window = append(s.window, e)
		}
		start = p.End
	}
	return true, nil
}

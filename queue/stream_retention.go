package queue

import (
	"time"

	"github.com/leveretmq/leveret/stream"
)

// When a stream exceeds its size or age limit, its oldest segments are removed; see
// stream.Store.Expired. A replicated stream logs the new start offset, and each replica then trims its
// own Store.

// maxSegmentBytes is the largest allowed segment size.
const maxSegmentBytes = 3_000_000_000

const (
	segmentArgument     = "x-stream-max-segment-size-bytes"
	defaultSegmentBytes = 500_000_000
)

// RetentionOptions holds the Options of a stream's retention, which other queues do not spend memory on.
type RetentionOptions struct {
	Archiver      stream.Archiver // if nil, the stream ignores its ArchiveSettings
	SizeIsMinimum func() bool     // see stream.Retention.IsMinimum
}

// streamRetention holds when retention must run next.
type streamRetention struct {
	expiresAt int64 // when the oldest segment exceeds the age limit, in state machine time; 0 if never
	// archive is nil unless it decides on retention instead; see stream_archive.go. It is set only once.
	archive     stream.Archive
	wasArchived bool // recovery has found the state of an archive
}

// StreamLimits returns when a segment of a stream is complete.
func (s *Settings) StreamLimits() stream.Limits {
	l := stream.Limits{SegmentBytes: s.segmentBytes(), SegmentAge: s.SegmentAge}
	s.archive().adjust(&l, s.SegmentBytes != nil)
	return l
}

func (q *Queue) retention(s *Settings) stream.Retention {
	return stream.Retention{MaxBytes: s.MaxLengthBytes, MaxAge: s.MaxAge, IsMinimum: q.opt.Retention.SizeIsMinimum}
}

// applyRetention removes the segments that exceed the stream's size or age limit.
func (q *Queue) applyRetention(w *workspace) {
	s := q.stream
	if s.failed && !s.active && q.settings.archive().Store != "" {
		s.store.SetFirst(0) // AwaitReplay has loaded no descriptors, so readers must wait and not skip
	}
	if s.expiresAt = 0; !s.active || q.closed {
		return
	}
	if q.openArchive(); s.archive != nil || s.wasArchived ||
		q.settings.MaxAge == 0 && q.settings.MaxLengthBytes == nil {
		return
	}
	now := q.now(w)
	cutoff := q.retention(&q.settings).At(w.now)
	start, oldest := s.store.Expired(cutoff)
	if oldest != 0 && q.settings.MaxAge > 0 {
		const year = 365 * 24 * time.Hour // a later Tick sets the rest, so that the sum cannot overflow
		s.expiresAt = now + min(oldest-cutoff.Before+1, year.Milliseconds())*int64(time.Millisecond)
	}
	if !q.opt.Replicated {
		s.store.Trim(start)
	} else if logged, _ := s.table.get(stateKey{kind: stateStart}); start > logged {
		s.table.set(stateKey{kind: stateStart}, start)
	}
}

// deadline returns when the stream needs its next Tick, in state machine time, or noDeadline.
func (s *streamState) deadline() int64 {
	at := int64(noDeadline)
	if s != nil {
		for _, deadline := range [...]int64{s.expiresAt, s.retryAt} {
			if deadline != 0 {
				at = min(at, deadline)
			}
		}
	}
	return at
}

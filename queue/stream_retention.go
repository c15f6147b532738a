package queue

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue/topicconfig"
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
	Archiver  stream.Archiver  // if nil, the stream ignores its ArchiveSettings
	Compactor stream.Compactor // if nil, the stream is not compacted
	Losses    LossKeeper       // if nil, the stream repairs no stream.Loss
	Logger    *slog.Logger     // may be nil
	// Stale, unless nil, reports whether the node may have missed a change of the settings. Retention and compaction
	// wait meanwhile. It is called with the queue's mutex held.
	Stale func() bool
}

func (o *RetentionOptions) isStale() bool { return o.Stale != nil && o.Stale() }

// streamRetention holds when retention must run next.
type streamRetention struct {
	expiresAt int64 // when the oldest segment exceeds the age limit, in state machine time; 0 if never
	// archive is nil unless it decides on retention instead; see stream_archive.go. It is set only once.
	archive     stream.Archive
	wasArchived bool              // recovery has found the state of an archive, or OpenArchive was called
	compacting  bool              // a compactionSession is open
	spans       []stream.TimeSpan // see streamState.Spans
}

// StreamLimits returns when a segment of a stream is complete.
func (s *Settings) StreamLimits() stream.Limits {
	l := stream.Limits{SegmentBytes: s.segmentBytes(), SegmentAge: s.SegmentAge}
	s.archive().adjust(&l, s.SegmentBytes != nil)
	s.adjustToCompaction(&l)
	if s.Topic != nil && s.Topic.MaxAge > 0 && s.SegmentAge == 0 {
		l.SegmentAge = min(cmp.Or(l.SegmentAge, topicconfig.MaxDefaultSegmentAge), s.MaxAge)
	}
	return l
}

// expiresByTimestamp is false if the policy of an archive has replaced retention.ms; see extendArchive.
func (s *Settings) expiresByTimestamp() bool {
	return s.Topic != nil && s.Topic.ExpiresByTimestamp && s.MaxAge <= s.Topic.MaxAge
}

// retention returns the limits of s. Their TimeSpans take q.mu.
func (q *Queue) retention(s *Settings) stream.Retention {
	r := stream.Retention{MaxBytes: s.MaxLengthBytes, MaxAge: s.MaxAge,
		IsMinimum: s.Topic != nil && s.Topic.SizeIsMinimum}
	if s.expiresByTimestamp() {
		r.TimeSpans, r.MaxAge, r.MaxStay = lockedSpans{q}, s.Topic.MaxAge, s.Topic.PolicyAge
	}
	return r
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
	s.openCompaction(q)
	if q.openArchive(); s.archive != nil || s.wasArchived ||
		q.settings.MaxAge == 0 && q.settings.MaxLengthBytes == nil {
		return
	}
	now := q.now(w)
	if q.opt.Retention.isStale() {
		s.expiresAt = now + int64(stream.StaleInterval)
		return
	}
	limits := q.retention(&q.settings)
	if limits.TimeSpans != nil {
		limits.TimeSpans = s // q.mu is held
	}
	cutoff := limits.At(w.now)
	start, oldest := s.store.Expired(cutoff)
	if oldest != 0 && q.settings.MaxAge > 0 {
		const year = 365 * 24 * time.Hour // a later Tick sets the rest, so that the sum cannot overflow
		s.expiresAt = now + min(oldest-cutoff.Before+1, year.Milliseconds())*int64(time.Millisecond)
	}
	if q.logged && !q.opt.Replicated && start == s.end && start > s.store.Status().LocalStart {
		s.removeAll(q.opt.Log, now)
	} else if !q.opt.Replicated {
		s.store.Trim(start)
	} else if logged, _ := s.table.get(stateKey{kind: stateStart}); start > logged {
		s.table.set(stateKey{kind: stateStart}, start)
	}
}

// removeAll empties an unreplicated stream. It trims the Store only once the end offset is durable in a state record,
// because nothing else remains of the offsets that the stream has used.
func (s *streamState) removeAll(log Log, now int64) {
	floor := stateKey{kind: stateFloor}
	if s.table.raise(floor, s.end); s.table.byKey[floor].dirty {
		s.expiresAt = now + int64(time.Millisecond) // the current pass may already have made its append
	} else if trim := (&streamTrim{s.store, s.end}); log.Notify(s.lastPos, trim) {
		trim.OnDurable(0)
	}
}

// streamTrim removes the messages below end when the log has made that offset durable.
type streamTrim struct {
	store *stream.Store
	end   uint64
}

// OnDurable is called by the log. It does not take the queue's mutex.
func (t *streamTrim) OnDurable(uint64) {
	t.store.Commit(t.end)
	t.store.Trim(t.end)
}

// deadline returns when the stream needs its next Tick, in state machine time, or noDeadline.
func (s *streamState) deadline() int64 {
	at := int64(noDeadline)
	if s != nil {
		if s.table.producers != nil {
			at = s.table.producers.dueAt
		}
		for _, deadline := range [...]int64{s.expiresAt, s.retryAt} {
			if deadline != 0 {
				at = min(at, deadline)
			}
		}
	}
	return at
}

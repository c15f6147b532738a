package queue

import (
	"cmp"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// The policy keys of compaction. The corresponding arguments take precedence.
const (
	CompactionKey             = "stream-compaction"
	CompactionDirtyPercentKey = "stream-compaction-dirty-percent"
	CompactionMaxLagKey       = "stream-compaction-max-lag"
	CompactionMinLagKey       = "stream-compaction-min-lag"
	TombstoneRetentionKey     = "stream-tombstone-retention"
)

// A segment is compacted only when it is complete, so the segments of a compacted stream are smaller by default.
const (
	defaultCompactedSegmentBytes = 64 << 20
	defaultCompactedSegmentAge   = time.Hour
)

// defaultCompaction is read-only.
var defaultCompaction = stream.CompactionPolicy{TombstoneRetention: 24 * time.Hour, DirtyPercent: 50}

// adjustToCompaction applies the settings of compaction to the limits of a stream's segments.
func (s *Settings) adjustToCompaction(l *stream.Limits) {
	if s.Compaction == nil || s.archive().Store != "" {
		return
	}
	if s.SegmentBytes == nil || *s.SegmentBytes == 0 {
		l.SegmentBytes = defaultCompactedSegmentBytes
	}
	age := cmp.Or(l.SegmentAge, defaultCompactedSegmentAge)
	l.Compacted, l.SegmentAge, l.MergeSpan = true, min(age, cmp.Or(s.Compaction.MaxLag, age)), s.MaxAge/4
	if s.MaxLengthBytes != nil {
		l.MergeBytes = max(*s.MaxLengthBytes/8, 1)
	}
}

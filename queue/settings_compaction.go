package queue

import (
	"cmp"
	"time"

	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/stream"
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

// readCompaction returns the settings from the arguments and a policy, or nil if compaction is off.
func readCompaction(t message.Table, policy map[string]any) *stream.CompactionPolicy {
	value := func(key string) any {
		if v, given := t.Get("x-" + key); given {
			return v
		}
		if v, given := policy[key]; given && FindPolicyKey(key).Valid(v) {
			return v
		}
		return nil
	}
	if value(CompactionKey) != true {
		return nil
	}
	number := func(key string, otherwise int64) int64 {
		if n, ok := message.Int(value(key)); ok {
			return n
		}
		return otherwise
	}
	return &stream.CompactionPolicy{
		MinLag:             Milliseconds(number(CompactionMinLagKey, 0)),
		MaxLag:             Milliseconds(number(CompactionMaxLagKey, 0)),
		TombstoneRetention: Milliseconds(number(TombstoneRetentionKey, 24*time.Hour.Milliseconds())),
		DirtyPercent:       number(CompactionDirtyPercentKey, 50),
	}
}

// mergeCompaction leaves a key to readCompaction, which needs all of them together.
func mergeCompaction(*Settings, any) {}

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

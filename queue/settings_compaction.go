package queue

import (
	"time"

	"github.com/leveretmq/leveret/message"
)

// The policy keys of compaction. The corresponding arguments take precedence.
const (
	CompactionKey             = "stream-compaction"
	CompactionDirtyPercentKey = "stream-compaction-dirty-percent"
	CompactionMaxLagKey       = "stream-compaction-max-lag"
	CompactionMinLagKey       = "stream-compaction-min-lag"
	TombstoneRetentionKey     = "stream-tombstone-retention"
)

// CompactionSettings holds the settings of a compacted stream.
type CompactionSettings struct {
	MinLag             time.Duration // younger messages are not compacted
	MaxLag             time.Duration // older messages are compacted whatever DirtyPercent says; 0 means no limit
	TombstoneRetention time.Duration // since the compaction that first kept the tombstone
	DirtyPercent       int64         // the share of uncompacted bytes at which a pass starts
}

// readCompaction returns the settings from validated arguments and a policy, or nil if compaction is off.
func readCompaction(t message.Table, policy map[string]any) *CompactionSettings {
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
	return &CompactionSettings{
		MinLag:             Milliseconds(number(CompactionMinLagKey, 0)),
		MaxLag:             Milliseconds(number(CompactionMaxLagKey, 0)),
		TombstoneRetention: Milliseconds(number(TombstoneRetentionKey, 24*time.Hour.Milliseconds())),
		DirtyPercent:       number(CompactionDirtyPercentKey, 50),
	}
}

// mergeCompaction leaves a key to readCompaction, which needs all of them together.
func mergeCompaction(*Settings, any) {}

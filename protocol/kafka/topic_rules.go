package kafka

import (
	"cmp"
	"math"
	"time"

	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// This file applies the configuration of a topic to the batches of Kafka producers.

// checkBatchSize applies max.message.bytes. As in Kafka, it limits the size of a batch as it was sent.
func checkBatchSize(rules *topicconfig.Rules, size int) error {
	if rules != nil && rules.MaxBatchBytes >= 0 && int64(size) > rules.MaxBatchBytes {
		return errorf(codeMessageTooLarge, "a record batch has %d bytes, and the topic's %s is %d; send smaller batches",
			size, topicconfig.MaxBatchBytes, rules.MaxBatchBytes)
	}
	return nil
}

// applyRules refuses a valid batch that breaks a rule. If the topic uses the broker's clock, it changes the batch
// and info, and returns the time. Otherwise it returns records.NoTimestamp.
func applyRules(rules *topicconfig.Rules, b records.Batch, info *records.Info) (appendTime int64, refusal error) {
	switch {
	case rules == nil:
	case rules.NeedsKeys && info.HasNullKey:
		refusal = errorf(codeInvalidRecord, "a compacted topic needs a key in every record")
	case rules.UsesAppendTime:
		info.MaxTimestamp = time.Now().UnixMilli()
		b.SetAppendTime(info.MaxTimestamp)
		return info.MaxTimestamp, nil
	case rules.MaxLag < math.MaxInt64 || max(info.MaxTimestamp, 0)-time.Now().UnixMilli() > rules.MaxLead:
		refusal = checkTimestamps(rules, b)
	}
	return records.NoTimestamp, refusal
}

// checkTimestamps reads the records a second time, so that topics without a lower bound do not pay for one.
func checkTimestamps(rules *topicconfig.Rules, b records.Batch) (refusal error) {
	now := time.Now().UnixMilli()
	earliest, latest := now-rules.MaxLag, now+min(rules.MaxLead, math.MaxInt64-now)
	err := b.Records(func(r records.Record) bool {
		if r.Timestamp != records.NoTimestamp && (r.Timestamp < earliest || r.Timestamp > latest) {
			key, bound := topicconfig.TimestampAfter, rules.MaxLead
			if r.Timestamp < earliest {
				key, bound = topicconfig.TimestampBefore, rules.MaxLag
			}
			refusal = errorf(codeInvalidTimestamp, "record %d has the timestamp %d, the broker's time is %d, and "+
				"the topic's %s is %d; check both clocks and that timestamps are in milliseconds, or raise that key",
				r.OffsetDelta, r.Timestamp, now, key, bound)
		}
		return refusal == nil
	})
	return cmp.Or(refusal, err)
}

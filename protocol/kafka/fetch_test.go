package kafka

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/stream"
	"github.com/leveretmq/leveret/stream/records"
)

// batchesFrom lists the offsets and the record count of each batch that a Fetch of the partition "t-0" returns.
func (c *testClient) batchesFrom(offset int64, isolation int8) string {
	c.t.Helper()
	return c.batchesWithVersion(11, offset, isolation)
}

func (c *testClient) batchesWithVersion(version int16, offset int64, isolation int8) (s string) {
	c.t.Helper()
	r := fetchRequest("t", offset)
	r.Version, r.IsolationLevel, r.MaxWaitMillis = version, isolation, 5000
	for rest := call[*kmsg.FetchResponse](c, r).Topics[0].Partitions[0].RecordBatches; len(rest) > 0; {
		b, after, err := records.Cut(rest)
		check(c.t, err)
		if attributes := b[22]; attributes&0x20 != 0 {
			equal(c.t, "size of a marker", len(b), records.MarkerSize)
			s += "marker "
		}
		s, rest = s+fmt.Sprintf("%d-%d:%d;", b.BaseOffset(), b.NextOffset(), b.Count()), after
	}
	return s
}

func TestFetchContinuesThroughGaps(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, store, start := f.connect(), f.leader().Store(), time.Now()
		for i, batch := range [][]byte{sequenced(0, 0, "x"), batchOf("a"), sequenced(0, 1, "x"), batchOf("b"),
			sequenced(0, 2, "x"), sequenced(0, 3, "x"), batchAt(9, "open")} {
			c.expectProduce("t", 0, batch, fmt.Sprint(i))
		}
		store.SetOutcome(stream.Outcome{ProducerID: 7, State: stream.Aborted, End: 6})
		store.SetOutcome(stream.Outcome{ProducerID: 8, State: stream.Open, First: 6})
		equal(t, "all batches", c.batchesFrom(0, readCommitted), "1-2:1;3-4:1;marker 5-6:1;")
		equal(t, "only a gap", c.batchesFrom(4, readCommitted), "marker 5-6:1;")
		equal(t, "delay", time.Since(start), 0)
		q, _ := f.broker.Views.Queue("/", "t-0")
		equal(t, "deliveries", q.Delivered, 2)
		equal(t, "old version", c.batchesWithVersion(10, 3, readCommitted), "3-4:1;4-6:0;")
		equal(t, "old version, only a gap", c.batchesWithVersion(10, 4, readCommitted), "marker 3-6:1;")
		equal(t, "read_uncommitted", c.batchesFrom(5, 0), "5-6:1;6-7:1;")

		for timestamp, want := range map[int64][2]int64{latestTimestamp: {7, 6}, maxTimestamp: {6, 0}, 9: {6, -1}} {
			for isolation, offset := range want {
				r := &kmsg.ListOffsetsRequest{Version: 9, IsolationLevel: int8(isolation),
					Topics: []kmsg.ListOffsetsRequestTopic{
						{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: timestamp}}},
					}}
				equal(t, "ListOffsets", call[*kmsg.ListOffsetsResponse](c, r).Topics[0].Partitions[0].Offset, offset)
			}
		}
	})
}

func TestFetchReadsALimitedPartOfALongGap(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		const aborted = maxSparsePages + 3 // each batch is a page
		c, value := f.connect(), strings.Repeat("x", 1<<20)
		for i := range int32(aborted) {
			c.expectProduce("t", 0, sequenced(0, i, value), fmt.Sprint(i))
		}
		c.expectProduce("t", 0, batchOf("a"), fmt.Sprint(aborted))
		f.leader().Store().SetOutcome(stream.Outcome{ProducerID: 7, State: stream.Aborted, End: aborted})
		equal(t, "first response", c.batchesFrom(0, readCommitted), "marker 64-65:1;")
		equal(t, "old version", c.batchesWithVersion(10, 0, readCommitted), "0-65:0;")
		equal(t, "second response", c.batchesFrom(65, readCommitted), "67-68:1;")
	})
}

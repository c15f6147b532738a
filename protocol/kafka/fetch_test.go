package kafka

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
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
		testkit.Check(c.t, err)
		if attributes := b[22]; attributes&0x20 != 0 {
			testkit.Equal(c.t, "size of a marker", len(b), records.MarkerSize)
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
		testkit.Equal(t, "all batches", c.batchesFrom(0, readCommitted), "1-2:1;3-4:1;marker 5-6:1;")
		testkit.Equal(t, "only a gap", c.batchesFrom(4, readCommitted), "marker 5-6:1;")
		testkit.Equal(t, "delay", time.Since(start), 0)
		q, _ := f.broker.Views.Queue("/", "t-0")
		testkit.Equal(t, "deliveries", q.Delivered, 2)
		testkit.Equal(t, "old version", c.batchesWithVersion(10, 3, readCommitted), "3-4:1;4-6:0;")
		testkit.Equal(t, "old version, only a gap", c.batchesWithVersion(10, 4, readCommitted), "marker 3-6:1;")
		testkit.Equal(t, "read_uncommitted", c.batchesFrom(5, 0), "5-6:1;6-7:1;")

		for timestamp, want := range map[int64][2]int64{latestTimestamp: {7, 6}, maxTimestamp: {6, 0}, 9: {6, -1}} {
			for isolation, offset := range want {
				r := &kmsg.ListOffsetsRequest{Version: 9, IsolationLevel: int8(isolation),
					Topics: []kmsg.ListOffsetsRequestTopic{
						{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: timestamp}}},
					}}
				testkit.Equal(t, "ListOffsets", call[*kmsg.ListOffsetsResponse](c, r).Topics[0].Partitions[0].Offset, offset)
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
		testkit.Equal(t, "first response", c.batchesFrom(0, readCommitted), "marker 64-65:1;")
		testkit.Equal(t, "old version", c.batchesWithVersion(10, 0, readCommitted), "0-65:0;")
		testkit.Equal(t, "second response", c.batchesFrom(65, readCommitted), "67-68:1;")
	})
}

// slowFS delays each read of a file.
type slowFS struct{ persistence.FS }

type slowFile struct{ persistence.File }

const readDelay = 10 * time.Millisecond

func (s slowFS) OpenFile(name string, create bool) (persistence.File, error) {
	f, err := s.FS.OpenFile(name, create)
	if err != nil {
		return nil, err
	}
	return slowFile{f}, nil
}

func (f slowFile) ReadAt(b []byte, offset int64) (int, error) {
	time.Sleep(readDelay)
	return f.File.ReadAt(b, offset)
}

// A client whose timeout is shorter than the reads of one request would repeat that request forever.
func TestFetchFromASlowDiskRespondsInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pages = 300
		dir, err := persistence.OpenStreams(slowFS{memfs.New()}, false, quiet)
		testkit.Check(t, err)
		stores := stream.NewStores(stream.Options{Directory: dir, Logger: quiet})
		t.Cleanup(func() { stores.Close() })
		f := newFixture(t, broker.Options{Streams: stores}, Options{})
		f.addTopic("t", 1)
		c, store := f.connect(), f.leader().Store()
		var got, want string
		for i := range pages {
			c.expectProduce("t", 0, batchOf("a"), fmt.Sprint(i))
			testkit.Check(t, store.Flush())
			want += fmt.Sprintf("%d-%d:1;", i, i+1)
		}
		for len(got) < len(want) {
			start := time.Now()
			got += c.batchesFrom(int64(strings.Count(got, ";")), 0)
			if took := time.Since(start); took > maxScanTime+2*readDelay {
				t.Fatalf("a response took %v", took)
			}
		}
		testkit.Equal(t, "batches", got, want)
	})
}

// Each response has room for one batch, and only two neighboring partitions have any.
func TestFetchTakesTurnsAmongIdlePartitions(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.addTopic("wide", 50)
		c, r, turns := f.connect(), fetchRequest("wide", make([]int64, 50)...), 0
		c.expectProduce("wide", 0, batchOf("a"), "0")
		c.expectProduce("wide", 1, batchOf("b"), "0")
		r.MaxBytes = 1
		for range 200 {
			if len(call[*kmsg.FetchResponse](c, r).Topics[0].Partitions[1].RecordBatches) > 0 {
				turns++
			}
		}
		if turns < 50 || turns > 150 { // seven standard deviations
			t.Errorf("the second partition got %d of 200 responses", turns)
		}
	})
}

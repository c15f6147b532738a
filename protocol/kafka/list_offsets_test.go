package kafka

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
)

// offsetAt searches the first partition of the topic "t".
func (c *testClient) offsetAt(timestamp int64) int64 {
	c.t.Helper()
	r := &kmsg.ListOffsetsRequest{Version: 9, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: timestamp}}},
	}}
	p := call[*kmsg.ListOffsetsResponse](c, r).Topics[0].Partitions[0]
	testkit.Equal(c.t, "ListOffsets", p.ErrorCode, codeNone)
	return p.Offset
}

// leader returns a session with the stream "t-0".
func (f *fixture) leader() stream.LocalLeader {
	st, err := f.admin.Stream("t-0", broker.Read)
	testkit.Check(f.t, err)
	leader, err := st.ConnectLocal(f.t.Context(), trimEvents{})
	testkit.Check(f.t, err)
	f.t.Cleanup(leader.Close)
	return leader
}

// pageLimit is a context that expires after findTime has checked it for a number of pages.
type pageLimit struct {
	context.Context
	pages int
}

func (l *pageLimit) Err() error {
	if l.pages--; l.pages < 0 {
		return context.DeadlineExceeded
	}
	return nil
}

//tier:slow
func TestSearchByTimestampReadsLittleOfAPartition(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		const batches, future = 40, math.MaxInt64 / 2 // each batch is a page
		c, start, value := f.connect(), time.Now().UnixMilli(), strings.Repeat("x", 1<<20)
		c.expectProduce("t", 0, batchAt(future, "deleted"), "0")
		for i := range int64(batches) {
			c.expectProduce("t", 0, batchAt(start-100_000+i, value), decimal(1+i))
		}
		c.expectProduce("t", 0, batchAt(future-1, "retained"), decimal(batches+1))
		testkit.Equal(t, "the first record that is late enough", c.offsetAt(start-99_980), 0)

		leader := f.leader()
		_, err := awaitLeader(t.Context(), func(done func(uint64, error)) { leader.DeleteBefore(1, done) })
		testkit.Check(t, err)
		a, err := (&partition{leader: leader}).ask(stream.QueryTimestampLead).wait(t.Context())
		testkit.Check(t, err)
		for ms, want := range map[int64]int64{
			0: 1, start - 99_980: 21, start - 99_961: batches,
			start: batches + 1, future - 1: batches + 1, future: -1,
		} {
			got, _, err := findTime(&pageLimit{t.Context(), 18}, leader, a, ms) // two spans
			testkit.Check(t, err)
			testkit.Equal(t, "offset at "+decimal(ms), got, want)
		}
		_, _, err = findTime(&pageLimit{t.Context(), 0}, leader, a, 0)
		testkit.Equal(t, "a search after the request's timeout", err, context.DeadlineExceeded)
	})
}

//tier:slow
func TestSearchByTimestampFindsMessagesOfOtherProtocols(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, leader, start := f.connect(), f.leader(), time.Now().UnixMilli()
		appendMessage := func() {
			time.Sleep(time.Second)
			const entry = "\x00\x00\x00\x06" + "\x00\x53\x75\xa0\x01m" // an AMQP 1.0 data section
			leader.Append(&stream.Append{Batch: stream.Batch{Format: stream.FormatEntries, Count: 1, Entries: 1,
				Data: []byte(entry)}}, func(err error) { testkit.Check(t, err) })
			synctest.Wait()
		}
		appendMessage()
		c.expectProduce("t", 0, batchAt(1, "old"), "1")
		appendMessage()
		c.expectProduce("t", 0, batchAt(2, "old"), "3")
		appendMessage()
		for after, want := range map[int64]int64{1000: 0, 1001: 2, 2001: 4, 3001: -1} {
			testkit.Equal(t, "offset after "+decimal(after), c.offsetAt(start+after), want)
		}
	})
}

//tier:slow
func TestSearchByTimestampAgreesWithAScan(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, random, value := f.connect(), rand.New(rand.NewPCG(1, 2)), strings.Repeat("x", 512<<10)
		var timestamps []int64
		for i := range 200 {
			time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
			skews := []int64{0, -1, 1, -stream.MaxTimelyLag, -stream.MaxTimelyLag - 1, -3_600_000,
				stream.MaxTimelyLead, stream.MaxTimelyLead + 1, 20_000}
			if i/40%2 == 1 { // only timely batches
				skews = []int64{0, -500, stream.MaxTimelyLead}
			}
			timestamps = append(timestamps, time.Now().UnixMilli()+skews[random.IntN(len(skews))])
			c.expectProduce("t", 0, batchAt(timestamps[i], value), decimal(i))
			if i%7 == 0 {
				testkit.Equal(t, "latest", c.offsetAt(maxTimestamp), int64(slices.Index(timestamps, slices.Max(timestamps))))
			}
		}
		for _, timestamp := range timestamps {
			for _, ms := range []int64{timestamp, timestamp + 1} {
				want := slices.IndexFunc(timestamps, func(other int64) bool { return other >= ms })
				testkit.Equal(t, "offset at "+decimal(ms), c.offsetAt(ms), int64(want))
			}
		}
	})
}

func TestSpecialTimestamps(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, leader, value := f.connect(), f.leader(), strings.Repeat("x", 1<<20)
		testkit.Equal(t, "maximum of an empty partition", c.offsetAt(maxTimestamp), -1)
		c.expectProduce("t", 0, batchAt(math.MaxInt64-1, "a", "b"), "0")
		for i := range 30 {
			time.Sleep(time.Second)
			c.expectProduce("t", 0, batchAt(time.Now().UnixMilli(), value), decimal(2+i))
		}
		c.expectProduce("t", 0, batchAt(time.Now().UnixMilli(), "equal"), "32")
		testkit.Equal(t, "maximum", c.offsetAt(maxTimestamp), 1)

		_, err := awaitLeader(t.Context(), func(done func(uint64, error)) { leader.DeleteBefore(2, done) })
		testkit.Check(t, err)
		for end, want := range map[uint64]int64{33: 31, 20: 19, 2: -1} {
			got, _, err := findMaxTime(&pageLimit{t.Context(), 12}, leader, end)
			testkit.Check(t, err)
			testkit.Equal(t, "maximum of the retained records", got, want)
		}
		testkit.Equal(t, "earliest local offset", c.offsetAt(earliestLocalTimestamp), 2)
		testkit.Equal(t, "latest archived offset", c.offsetAt(latestArchivedTimestamp), -1)
	})
}

// jumpedLeader is a stream.LocalLeader that has only a Store.
type jumpedLeader struct {
	stream.LocalLeader
	store *stream.Store
}

func (l jumpedLeader) Store() *stream.Store                { return l.store }
func (jumpedLeader) TimeSpans() ([]stream.TimeSpan, error) { return nil, nil }

func TestMaxTimestampReadsLittleBeforeAJump(t *testing.T) {
	store, now := stream.NewMemoryStore(), time.Unix(1<<30, 0)
	for i := range 30 { // each batch is a page
		now = now.Add(time.Minute)
		b := stream.Batch{Offset: uint64(i), Time: now.UnixMilli(), Count: 1, Entries: 1, Format: stream.FormatKafka,
			Data: batchAt(now.UnixMilli(), strings.Repeat("x", 1<<18))}
		testkit.Check(t, store.Append(new(b.Record(nil))))
	}
	j := stream.JumpFrom(30, now)
	store.SetOutcome(stream.Outcome{State: stream.Jumped, First: j.First, End: j.End})
	testkit.Check(t, store.Append(new(new(stream.JumpBatch(j, now.UnixMilli())).Record(nil))))
	store.Commit(j.End)
	got, _, err := findMaxTime(&pageLimit{t.Context(), 12}, jumpedLeader{store: store}, j.End)
	testkit.Check(t, err)
	testkit.Equal(t, "maximum", got, int64(29))
}

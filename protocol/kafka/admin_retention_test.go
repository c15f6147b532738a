package kafka

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/internal/testkit"
)

func (f *fixture) setTopicPolicy(definition string) {
	_, err := f.broker.Policies.Put(f.t.Context(), meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"},
		Pattern: "^t", ApplyTo: "queues", Definition: []byte(definition)})
	testkit.Check(f.t, err)
}

func (f *fixture) expectStartAfter(d time.Duration, want int64) {
	f.t.Helper()
	time.Sleep(d)
	testkit.Equal(f.t, fmt.Sprint("start after ", d), f.connect().offsetAt(-2), want)
}

func TestPolicyAgeCountsFromArrival(t *testing.T) {
	for _, test := range []struct {
		retention string
		lead      time.Duration
	}{{"86400000", -2 * time.Hour}, {"86400000", 1000 * time.Hour}, {"1000", 1000 * time.Hour}} {
		inBubble(t, func(t *testing.T, f *fixture) {
			alter(f.connect(), "retention.ms="+test.retention)
			f.setTopicPolicy(`{"max-age":"1h"}`)
			f.connect().expectProduce("t", 0, batchAt(time.Now().Add(test.lead).UnixMilli(), "a"), "0")
			f.expectStartAfter(59*time.Minute, 0)
			f.expectStartAfter(2*time.Minute, 1)
		})
	}
}

func TestGroupOffsetLastsAsLongAsItsRecord(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c := f.connect()
		c.expectProduce("t", 0, batchAt(time.Now().UnixMilli(), "a"), "0")
		testkit.Equal(t, "coordinator", c.locateGroup("g").ErrorCode, codeNone)
		testkit.Equal(t, "commit", c.commitOffset(7, "t", 0, 0, ""), codeNone)
		expectAfterSweep := func(what, want string) {
			f.server.opt.Groups.Sweep(t.Context())
			testkit.Equal(t, what, f.connect().committedOffsets(5, "t", 0), want)
		}
		time.Sleep(8 * 24 * time.Hour)
		expectAfterSweep("offset of a retained record", "t/0=0,,0")
		alter(f.connect(), "retention.ms=3600000")
		f.expectStartAfter(2*time.Minute, 1)
		expectAfterSweep("offset of a removed record", "t/0=-1,,0")
	})
}

func TestMissingTimestampBesideAnOldOne(t *testing.T) {
	for _, timestamps := range [][]int64{{1, records.NoTimestamp}, {records.NoTimestamp, 1}} {
		inBubble(t, func(t *testing.T, f *fixture) {
			alter(f.connect(), "retention.ms=3600000")
			for i, ms := range timestamps {
				f.connect().expectProduce("t", 0, batchAt(ms, "a"), fmt.Sprint(i))
			}
			f.expectStartAfter(59*time.Minute, 0)
			f.expectStartAfter(2*time.Minute, 2)
		})
	}
}

func TestRetentionWaitsForTheMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lossyLog
		f := newFixture(t, broker.Options{MetadataLog: &log}, Options{})
		f.addTopic("t", 1)
		testkit.Equal(t, "set", alter(f.connect(), "retention.ms=1000"), "NONE")
		f.connect().expectProduce("t", 0, batchOf("a"), "0")
		log.lost.Store(true)
		f.expectStartAfter(5*time.Minute, 0)
		log.lost.Store(false)
		f.expectStartAfter(2*time.Second, 1)

		f.connect().expectProduce("t", 0, batchOf("a"), "1")
		log.lost.Store(true)
		f.broker.Alarms.Set(broker.DiskAlarm, true)
		f.expectStartAfter(5*time.Minute, 1)
		log.lost.Store(false)
		f.expectStartAfter(2*time.Second, 2)
	})
}

func TestCompactionWithRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lossyLog
		f := newFixture(t, broker.Options{MetadataLog: &log}, Options{})
		f.addTopic("t", 1)
		alter(f.connect(), "cleanup.policy=compact,delete", "retention.ms=3600000", "segment.ms=1000")
		for i, value := range []string{"old", "new"} {
			var w records.Builder
			batch := w.Append(nil, 0,
				&records.Record{Timestamp: time.Now().UnixMilli(), Key: []byte("k"), Value: []byte(value)})
			w.Finish(batch)
			f.connect().expectProduce("t", 0, batch, fmt.Sprint(i))
		}
		for first, stale := range []bool{true, false} {
			log.lost.Store(stale)
			time.Sleep(5 * time.Minute)
			testkit.Equal(t, "the first record", f.connect().offsetAt(1), int64(first))
		}
		f.expectStartAfter(51*time.Minute, 2)
	})
}

func TestPoliciesAreDescribedAsDefaults(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.setTopicPolicy(`{"max-age":"1h","stream-compaction":true}`)
		testkit.Equal(t, "keys",
			requestConfig(f.connect(), kmsg.ConfigResourceTypeTopic, "t", "cleanup.policy", "retention.ms"),
			"NONE cleanup.policy=compact,delete retention.ms=3600000")
	})
}

func TestDeletionSparesARecreatedTopic(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		for name, create := range map[string]func(){
			"super":  func() { f.addTopic("super", 1) },
			"single": func() { f.declareQueueOfType("single", "stream") },
		} {
			create()
			old, _ := f.admin.Topic(name)
			remove := func() int16 {
				_, err := awaitLeader(t.Context(), func(done func(int, error)) { f.admin.DeleteTopic(old, done) })
				return codeOf(err)
			}
			testkit.Equal(t, name, remove(), codeNone)
			create()
			testkit.Equal(t, name, remove(), codeUnknownTopicOrPartition)
			_, exists := f.admin.Topic(name)
			testkit.Equal(t, name+" exists", exists, true)
		}
	})
}

func TestRetentionFollowsTimestamps(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, begin := f.connect(), time.Now()
		alter(c, "retention.ms=3600000", "segment.ms=1000")
		at := func(d time.Duration) int64 { return begin.Add(d).UnixMilli() }
		timestamps := []int64{at(-48 * time.Hour), at(-30 * time.Minute), records.NoTimestamp, at(time.Hour), at(0)}
		for i, ms := range timestamps {
			c.expectProduce("t", 0, batchAt(ms, "a"), fmt.Sprint(i))
			time.Sleep(time.Second)
		}
		for _, step := range [][2]int64{{4, 0}, {6, 1}, {29, 1}, {31, 2}, {59, 2}, {61, 3}, {119, 3}, {121, 5}} {
			time.Sleep(time.Until(begin.Add(time.Duration(step[0]) * time.Minute)))
			testkit.Equal(t, fmt.Sprint("start in minute ", step[0]), f.connect().offsetAt(-2), step[1])
		}
		f.connect().expectProduce("t", 0, batchOf("a"), "5")
	})
}

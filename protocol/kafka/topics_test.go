package kafka

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

func TestPartitionsKeepTheirNumbersWhenAStreamIsDeleted(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c := f.connect()
		testkit.Equal(t, "FindCoordinator", c.locateGroup("g").ErrorCode, codeNone)
		for partition, value := range []string{"a", "b", "c"} {
			c.expectProduce("t", int32(partition), batchOf(value), "0")
			testkit.Equal(t, "commit", c.commitOffset(7, "t", int32(partition), int64(partition), ""), codeNone)
		}
		_, err := awaitLeader(t.Context(), func(done func(int, error)) {
			f.admin.DeleteQueue(&broker.QueueDelete{Queue: "t-1"}, done)
		})
		testkit.Check(t, err)

		c.expectFetch(fetchRequest("t", 0, 0, 0), "0a;UNKNOWN_TOPIC_OR_PARTITION;0c;")
		c.expectProduce("t", 1, batchOf("d"), "UNKNOWN_TOPIC_OR_PARTITION")
		resp := metadataOf(c)
		testkit.Equal(t, "topics", topicSummary(resp), "t 3 NONE;")
		testkit.Equal(t, "the missing partition", resp.Topics[0].Partitions[1].ErrorCode, codeLeaderNotAvailable)
		testkit.Equal(t, "commit", c.commitOffset(7, "t", 1, 9, ""), codeUnknownTopicOrPartition)
		testkit.Equal(t, "offsets", c.committedOffsets(5, ""), "t/0=0,,0 t/2=2,,0")
		cut := call[*kmsg.DeleteRecordsResponse](c, &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: 1, Offset: highWatermark}}},
		}})
		testkit.Equal(t, "DeleteRecords", cut.Topics[0].Partitions[0].ErrorCode, codeUnknownTopicOrPartition)

		groups := f.server.opt.Groups
		view, err := groups.View(t.Context(), "/", "g")
		testkit.Check(t, err)
		testkit.Equal(t, "the last partition of the group", view.Partitions[1].Partition, 2)
		reset := &group.Reset{VHost: "/", Group: "g", To: group.ToLatest, Topic: "t",
			CheckAccess: func(string) error { return nil }}
		moves, err := groups.Reset(t.Context(), reset)
		testkit.Check(t, err)
		testkit.Equal(t, "moves", len(moves), 2)
		reset.Partitions = []int32{1}
		_, err = groups.Reset(t.Context(), reset)
		_, refused := err.(group.SelectionError)
		testkit.Equal(t, "a reset of the missing partition is refused", refused, true)
	})
}

func TestPartitionNumbersAreThoseOfTheBindings(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		testkit.Check(t, f.admin.CreateSuperStream("sales", []string{"us", "eu", "asia"}, []string{"US", "EU", "AS"}, nil))
		c := f.connect()
		testkit.Equal(t, "FindCoordinator", c.locateGroup("g").ErrorCode, codeNone)
		c.expectProduce("sales", 2, batchOf("a"), "0")
		_, err := awaitLeader(t.Context(), func(done func(int, error)) {
			f.admin.DeleteQueue(&broker.QueueDelete{Queue: "eu"}, done)
		})
		testkit.Check(t, err)
		f.connect().expectFetch(fetchRequest("sales", 0, 0, 0), ";UNKNOWN_TOPIC_OR_PARTITION;0a;")

		for _, test := range []struct {
			stream string
			order  any
			want   string
		}{
			{"us", nil, "sales 3 NONE;"},
			{"us", "0", "sales 3 NONE;"},
			{"t-0", int64(4), "sales 5 NONE;"},
			{"us", int64(1), "sales 0 INVALID_TOPIC_EXCEPTION;"},
			{"t-0", nil, "sales 0 INVALID_TOPIC_EXCEPTION;"},
			{"t-0", int64(2), "sales 0 INVALID_TOPIC_EXCEPTION;"},
			{"t-0", int64(-1), "sales 0 INVALID_TOPIC_EXCEPTION;"},
			{"t-0", int64(broker.MaxPartitions), "sales 0 INVALID_TOPIC_EXCEPTION;"},
		} {
			bd := broker.QueueBind{Exchange: "sales", Queue: test.stream, RoutingKey: "further"}
			if test.order != nil {
				bd.Arguments = message.Table{{Name: "x-stream-partition-order", Value: test.order}}
			}
			done := make(chan error, 1)
			f.admin.BindQueue(&bd, func(err error) { done <- err })
			testkit.Check(t, <-done)
			testkit.Equal(t, fmt.Sprint(test), topicSummary(metadataOf(c, "sales")), test.want)
			if strings.Contains(test.want, "INVALID") {
				testkit.Equal(t, "offsets", c.committedOffsets(5, "sales", 0), "sales/0=-1,,14")
			}
			f.admin.UnbindQueue(&broker.QueueUnbind{Exchange: bd.Exchange, Queue: bd.Queue, RoutingKey: bd.RoutingKey,
				Arguments: bd.Arguments}, func(err error) { done <- err })
			testkit.Check(t, <-done)
		}
	})
}

// metadataTimeout is how long a lossyLog takes to report that it has no majority.
const metadataTimeout = 5 * time.Second

// lossyLog is a broker.MetadataLog that can lose its majority.
type lossyLog struct{ lost atomic.Bool }

func (l *lossyLog) WithWriteLock(f func(error)) {
	if l.lost.Load() {
		time.AfterFunc(metadataTimeout, func() { f(errors.New("no majority")) })
	} else {
		go f(nil)
	}
}

func (*lossyLog) Propose(_ []meta.Change, decided func(uint64, error)) { go decided(1, nil) }
func (*lossyLog) WaitApplied(_ uint64, f func())                       { go f() }
func (*lossyLog) Role() (leads, votes bool)                            { return true, true }
func (l *lossyLog) HasAllChanges() bool                                { return l.HasMajority() }
func (l *lossyLog) HasLease() bool                                     { return l.HasMajority() }
func (l *lossyLog) HasMajority() bool                                  { return !l.lost.Load() }

func TestLookupsWithoutAMetadataMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lossyLog
		f := newFixture(t, broker.Options{MetadataLog: &log}, Options{})
		f.addTopic("t", 1)
		c := f.connect()
		testkit.Equal(t, "FindCoordinator", c.locateGroup("g").ErrorCode, codeNone)
		log.lost.Store(true)

		start := time.Now()
		testkit.Equal(t, "topics", topicSummary(metadataOf(c, "a", "b", "t")),
			"a 0 LEADER_NOT_AVAILABLE;b 0 LEADER_NOT_AVAILABLE;t 1 NONE;")
		testkit.Equal(t, "wait of one request", time.Since(start), metadataTimeout)

		// The partition may be new. The offset -1 would make its consumer reset its position.
		testkit.Equal(t, "unknown partition", c.committedOffsets(5, "t", 1), "t/1=-1,,14")
		testkit.Equal(t, "known partition", c.committedOffsets(5, "t", 0), "t/0=-1,,0")
		log.lost.Store(false)
		testkit.Equal(t, "missing partition", c.committedOffsets(5, "t", 1), "t/1=-1,,0")
	})
}

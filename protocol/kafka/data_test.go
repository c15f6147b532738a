package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// inBubble runs a test in virtual time, with the topic "t" of three partitions.
func inBubble(t *testing.T, test func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, broker.Options{}, Options{})
		f.addTopic("t", 3)
		test(t, f)
	})
}

// batchAt returns a batch whose timestamps count up from ms.
func batchAt(ms int64, values ...string) (batch []byte) {
	var w records.Builder
	for i, v := range values {
		batch = w.Append(batch, uint64(i), &records.Record{Timestamp: ms + int64(i), Value: []byte(v)})
	}
	w.Finish(batch)
	return batch
}

func batchOf(values ...string) []byte { return batchAt(1, values...) }

// editBatch changes the header of a batch, and corrects its CRC.
func editBatch(batch []byte, edit func(*kmsg.RecordBatch)) []byte {
	var b kmsg.RecordBatch
	_ = b.ReadFrom(batch) // the batch is well-formed
	edit(&b)
	batch = b.AppendTo(nil)
	binary.BigEndian.PutUint32(batch[17:], crc32.Checksum(batch[21:], crc32.MakeTable(crc32.Castagnoli)))
	return batch
}

func sequenced(epoch int16, sequence int32, values ...string) []byte {
	return editBatch(batchOf(values...), func(b *kmsg.RecordBatch) {
		b.ProducerID, b.ProducerEpoch, b.FirstSequence = 7, epoch, sequence
	})
}

func produceRequest(topic string, partition int32, batch []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{Version: 8, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}}},
	}}
}

// produceResult returns the offset or the error of the first partition.
func produceResult(resp *kmsg.ProduceResponse) string {
	p := resp.Topics[0].Partitions[0]
	if p.ErrorCode != codeNone {
		return codeNames[p.ErrorCode]
	}
	return fmt.Sprint(p.BaseOffset)
}

func (c *testClient) expectProduce(topic string, partition int32, batch []byte, want string) {
	c.t.Helper()
	testkit.Equal(c.t, "Produce", produceResult(call[*kmsg.ProduceResponse](c, produceRequest(topic, partition, batch))), want)
}

// fetchRequest asks for the first partitions of a topic, from the given offsets on.
func fetchRequest(topic string, offsets ...int64) *kmsg.FetchRequest {
	r := &kmsg.FetchRequest{Version: 11, MinBytes: 1, MaxBytes: 50 << 20,
		Topics: []kmsg.FetchRequestTopic{{Topic: topic}}}
	for i, offset := range offsets {
		r.Topics[0].Partitions = append(r.Topics[0].Partitions,
			kmsg.FetchRequestTopicPartition{Partition: int32(i), FetchOffset: offset, PartitionMaxBytes: 1 << 20})
	}
	return r
}

// fetchResult lists the error, or the offsets and first letters of the values, of each partition.
func fetchResult(t testing.TB, resp *kmsg.FetchResponse) (s string) {
	t.Helper()
	for _, p := range resp.Topics[0].Partitions {
		if p.ErrorCode != codeNone {
			s += codeNames[p.ErrorCode]
		}
		for rest := p.RecordBatches; len(rest) > 0; {
			b, after, err := records.Cut(rest)
			testkit.Check(t, err)
			_, err = records.Validate(b)
			testkit.Check(t, err)
			testkit.Check(t, b.Records(func(r records.Record) bool {
				s += fmt.Sprintf("%d%.1s", b.BaseOffset()+int64(r.OffsetDelta), r.Value)
				return true
			}))
			rest = after
		}
		s += ";"
	}
	return s
}

func (c *testClient) expectFetch(r *kmsg.FetchRequest, want string) {
	c.t.Helper()
	testkit.Equal(c.t, "Fetch", fetchResult(c.t, call[*kmsg.FetchResponse](c, r)), want)
}

func TestFetchReturnsProducedBatchesUnchanged(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, large := f.connect(), batchOf("c"+strings.Repeat("x", 3<<20))
		c.expectProduce("t", 0, batchOf("a", "b"), "0")
		c.expectProduce("t", 2, large, "0")
		c.expectProduce("t", 0, batchOf("d"), "2")
		for version := int16(4); version <= 17; version++ {
			r := fetchRequest("t", 1, 0)
			r.Version, r.IsolationLevel, r.Topics[0].TopicID = version, 1, c.idOf("t")
			resp := call[*kmsg.FetchResponse](c, r)
			testkit.Equal(t, "records", fetchResult(t, resp), "0a1b2d;;")
			p := resp.Topics[0].Partitions[0]
			testkit.Equal(t, "ends", [2]int64{p.HighWatermark, p.LastStableOffset}, [2]int64{3, 3})
		}
		got := call[*kmsg.FetchResponse](c, fetchRequest("t", 3, 0, 0)).Topics[0].Partitions[2].RecordBatches
		testkit.Equal(t, "the first batch exceeds the limit and is unchanged", bytes.Equal(got, large), true)
		c.expectFetch(fetchRequest("t", 2, 0, 0), "2d;;;")
		c.expectFetch(fetchRequest("t", 4, -1, 1, 0), "OFFSET_OUT_OF_RANGE;OFFSET_OUT_OF_RANGE;;UNKNOWN_TOPIC_OR_PARTITION;")
		k := f.produced()
		testkit.Equal(t, "received and confirmed", [2]uint64{k.Published, k.Confirmed}, [2]uint64{4, 4})
		q, _ := f.broker.Views.Queue("/", "t-2")
		testkit.Equal(t, "the stream's counters", [2]uint64{q.Published, q.Delivered}, [2]uint64{1, 1})
	})
}

func TestFetchWaitsForMinBytes(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		consumer, producer, r := f.connect(), f.connect(), fetchRequest("t", 0, 0, 0)
		r.MaxWaitMillis, r.MinBytes = 5000, 100
		start := time.Now()
		consumer.expectFetch(r, ";;;")
		testkit.Equal(t, "wait", time.Since(start), 5*time.Second)

		consumer.send(r)
		for _, partition := range []int32{2, 1} {
			synctest.Wait()
			producer.expectProduce("t", partition, batchOf("a"), "0")
		}
		testkit.Equal(t, "records", fetchResult(t, receive[*kmsg.FetchResponse](consumer, r)), ";0a;0a;")

		r.Topics[0].Partitions = r.Topics[0].Partitions[:1]
		consumer.send(r)
		synctest.Wait()
		testkit.Check(t, f.admin.DeleteSuperStream("t"))
		// The session with the stream can end before the deletion is committed.
		code := receive[*kmsg.FetchResponse](consumer, r).Topics[0].Partitions[0].ErrorCode
		testkit.Equal(t, "the wait has failed", code == codeUnknownTopicOrPartition || code == codeNotLeaderOrFollower, true)
		consumer.expectFetch(r, "UNKNOWN_TOPIC_OR_PARTITION;")
		testkit.Equal(t, "no further wait", time.Since(start), 5*time.Second)

		f.addTopic("t", 4)
		producer.expectProduce("t", 1, batchOf("new"), "0")
		producer.expectProduce("t", 3, batchOf("new"), "0")
	})
}

func TestPipelinedRequestsAreAnsweredInOrder(t *testing.T) {
	f := startFixture(t, Options{})
	f.addTopic("t", 1)
	c, good, bad := f.connect(), produceRequest("t", 0, batchOf("a")), produceRequest("t", 5, batchOf("b"))
	silent, read := produceRequest("t", 0, batchOf("c")), fetchRequest("t", 0)
	silent.Acks = 0
	c.write(encodeRequest(silent, -1))
	for _, r := range []kmsg.Request{good, bad, good, read} {
		c.send(r)
	}
	for _, want := range []string{"1", "UNKNOWN_TOPIC_OR_PARTITION", "2"} {
		testkit.Equal(t, "Produce", produceResult(receive[*kmsg.ProduceResponse](c, good)), want)
	}
	testkit.Equal(t, "records", fetchResult(t, receive[*kmsg.FetchResponse](c, read)), "0c1a2a;")
	bad.Acks = 0
	c.send(bad)
	c.expectDisconnect()
}

func TestIdempotentProducer(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c := f.connect()
		c.expectProduce("t", 0, sequenced(1, 0, "a", "b"), "0")
		c.expectProduce("t", 0, sequenced(1, 0, "a", "b"), "0")
		c.expectProduce("t", 0, sequenced(1, 3, "d"), "OUT_OF_ORDER_SEQUENCE_NUMBER")
		c.expectProduce("t", 0, sequenced(0, 2, "c"), "INVALID_PRODUCER_EPOCH")
		c.expectProduce("t", 0, sequenced(1, 2, "c"), "2")

		// The second batch must not overtake a first one that was refused.
		c.expectProduce("late", 0, sequenced(0, 0, "a"), "UNKNOWN_TOPIC_OR_PARTITION")
		f.addTopic("late", 1)
		c.expectProduce("late", 0, sequenced(0, 1, "b"), "NOT_LEADER_OR_FOLLOWER")
		c.expectProduce("late", 0, sequenced(0, 0, "a"), "0")
		c.expectProduce("late", 0, sequenced(0, 1, "b"), "1")
	})
}

func TestSecondBatchDoesNotOvertakeOnAnotherConnection(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.connect().expectProduce("late", 0, sequenced(0, 0, "a"), "UNKNOWN_TOPIC_OR_PARTITION")
		f.addTopic("late", 1)
		f.connect().expectProduce("late", 0, sequenced(0, 1, "b"), "NOT_LEADER_OR_FOLLOWER")
		f.connect().expectProduce("late", 0, sequenced(0, 0, "a"), "0")
		f.connect().expectProduce("late", 0, sequenced(0, 1, "b"), "1")

		// A stream that does not know the producer's earlier batches accepts a retry.
		f.connect().expectProduce("t", 0, sequenced(0, 2, "c"), "NOT_LEADER_OR_FOLLOWER")
		f.connect().expectProduce("t", 0, sequenced(0, 2, "c"), "0")
	})
}

func TestProduceRefusals(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c := f.connect()
		f.broker.SetMaxMessageSize(10)
		c.expectProduce("t", 0, batchOf("more than ten bytes"), "MESSAGE_TOO_LARGE")
		c.expectProduce("t", 0, bytes.ReplaceAll(batchOf("value"), []byte("value"), []byte("VALUE")), "CORRUPT_MESSAGE")
		c.expectProduce("t", 0, nil, "CORRUPT_MESSAGE")
		c.expectProduce("t", 0, append(batchOf("a"), batchOf("b")...), "INVALID_RECORD")
		c.expectProduce("t", 0, editBatch(batchOf("a"), func(b *kmsg.RecordBatch) { b.Attributes |= 0x10 }), "INVALID_RECORD")
		for want, edit := range map[string]func(*kmsg.ProduceRequest){
			"UNSUPPORTED_VERSION":   func(r *kmsg.ProduceRequest) { r.Version = 2 },
			"INVALID_REQUIRED_ACKS": func(r *kmsg.ProduceRequest) { r.Acks = 2 },
		} {
			r := produceRequest("t", 0, batchOf("a"))
			edit(r)
			testkit.Equal(t, "Produce", produceResult(call[*kmsg.ProduceResponse](c, r)), want)
		}
		c.expectFetch(fetchRequest("t", 0), ";")
		_, errors := f.server.counters.Requests()
		testkit.Equal(t, "counted errors", errors[frontend.KafkaError{API: "Produce", Code: "CORRUPT_MESSAGE"}], 2)
	})
}

func TestPermissionChangesApplyToOpenConnections(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.setUser("app", "", "^t-0$", "^t-[01]$")
		c := f.connectAs("app")
		c.expectProduce("t", 0, batchOf("a"), "0")
		c.expectProduce("t", 1, batchOf("a"), "TOPIC_AUTHORIZATION_FAILED")
		c.expectProduce("missing", 0, batchOf("a"), "TOPIC_AUTHORIZATION_FAILED")
		c.expectFetch(fetchRequest("t", 0, 0, 0), "0a;;TOPIC_AUTHORIZATION_FAILED;")
		f.setUser("app", "", "", "")
		c.expectProduce("t", 0, batchOf("a"), "TOPIC_AUTHORIZATION_FAILED")
		c.expectFetch(fetchRequest("t", 0), "TOPIC_AUTHORIZATION_FAILED;")
	})
}

func TestAlarmBlocksProduceButNotFetch(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, r := f.connect(), produceRequest("t", 0, batchOf("a"))
		f.broker.Alarms.Set(broker.DiskAlarm, true)
		c.send(r)
		time.Sleep(time.Hour)
		testkit.Equal(t, "state", f.registry.Connections()[0].State, "blocked")
		f.connect().expectFetch(fetchRequest("t", 0), ";")
		f.broker.Alarms.Set(broker.DiskAlarm, false)
		testkit.Equal(t, "Produce", produceResult(receive[*kmsg.ProduceResponse](c, r)), "0")
	})
}

// The request's buffer can be what keeps the memory alarm raised.
func TestDiskBacklogDelaysTheNextProduce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, log := newSlowFixture(t)
		log.holds.Store(false)
		log.backlogged.Store(true)
		c, r := f.connect(), produceRequest("t", 0, batchOf("a"))
		c.write(append(encodeRequest(r, 1), encodeRequest(r, 2)...))
		testkit.Equal(t, "first Produce", produceResult(receive[*kmsg.ProduceResponse](c, r)), "0")
		stored := log.end.Load()
		time.Sleep(5 * time.Second)
		testkit.Equal(t, "appends during the backlog", log.end.Load(), stored)
		log.backlogged.Store(false)
		testkit.Equal(t, "second Produce", produceResult(receive[*kmsg.ProduceResponse](c, r)), "1")
	})
}

func TestAlarmDoesNotBlockALargeProduceThatHasBegun(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, r := f.connect(), produceRequest("t", 0, batchOf(strings.Repeat("x", 4<<20)))
		request := encodeRequest(r, 1)
		c.write(request[:2<<20])
		f.broker.Alarms.Set(broker.MemoryAlarm, true)
		c.write(request[2<<20:])
		testkit.Equal(t, "Produce", produceResult(receive[*kmsg.ProduceResponse](c, r)), "0")
		c.send(produceRequest("t", 0, batchOf("a")))
		synctest.Wait()
		testkit.Equal(t, "state", f.registry.Connections()[0].State, "blocked")
	})
}

func TestListOffsets(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c, now := f.connect(), time.Now().UnixMilli()
		c.expectProduce("t", 0, batchAt(now-1000, "a", "b"), "0")
		c.expectProduce("t", 0, batchAt(now+60_000, "c", "d"), "2") // the producer's clock is ahead
		for timestamp, want := range map[int64]int64{
			earliestTimestamp: 0, latestTimestamp: 4, 0: 0, now - 999: 1, now: 2, now + 60_001: 3, now + 60_002: -1,
		} {
			r := &kmsg.ListOffsetsRequest{Version: 5, Topics: []kmsg.ListOffsetsRequestTopic{
				{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: timestamp}}},
			}}
			p := call[*kmsg.ListOffsetsResponse](c, r).Topics[0].Partitions[0]
			testkit.Equal(t, fmt.Sprint("error and offset at ", timestamp), [2]int64{int64(p.ErrorCode), p.Offset}, [2]int64{0, want})
		}
	})
}

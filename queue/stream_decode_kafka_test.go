package queue

import (
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// produceValues stores a Kafka batch of count values, each of which starts with its offset.
func (s *testSession) produceValues(t *testing.T, offset, count, size int) (batchSize int) {
	var w records.Builder
	var data []byte
	for i := range count {
		value := make([]byte, size)
		value[0] = byte(offset + i)
		data = w.Append(data, 0, &records.Record{Value: value, HeaderCount: 1,
			HeaderData: records.AppendHeader(nil, filterHeader, []byte("odd"))})
	}
	w.Finish(data)
	s.local().Produce(&stream.Produce{Data: data, Count: uint32(count), ProducerID: -1},
		func(_ stream.Produced, err error) { equal(t, err, nil) })
	return len(data)
}

func TestLargeKafkaBatchSpansPages(t *testing.T) {
	const count, size = 48, maxSubBatchPageBytes / 32
	f := newFilesFixture(t)
	s := f.connect()
	stored := s.produceValues(t, 0, count, size) + s.produceValues(t, count, 2, 1)
	var page streamPage
	for next := uint64(3); next < count+2; {
		if err := page.read(f.q.stream.store, "q", next, nil); err != nil || len(page.messages) == 0 {
			t.Fatalf("no messages at offset %d: %v", next, err)
		}
		if limit := stored + maxConvertedBytes + maxSubBatchPageBytes + 2*size; len(page.buf) > limit {
			t.Errorf("the page at offset %d has %d bytes, want at most %d", next, len(page.buf), limit)
		}
		for i, m := range page.messages {
			equal(t, []any{m.offset, page.content(i).Body[0]}, []any{next, next})
			next++
		}
		equal(t, page.end, next)
	}
}

func TestKafkaRecordsHaveNoFilterValue(t *testing.T) {
	f := newFilesFixture(t)
	f.connect().produceValues(t, 0, 3, 1)
	for unfiltered, want := range map[bool]int{false: 0, true: 3} {
		filter := &streamFilter{values: []string{"odd"}, hashes: []uint64{stream.FilterHash("odd")}, unfiltered: unfiltered}
		var page streamPage
		err := page.read(f.q.stream.store, "q", 0, filter)
		equal(t, []any{len(page.messages), page.end, err}, []any{want, 3, nil})
	}
}

package queue

import (
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
)

// A stream groups the Kafka batches that are not timely into spans, and stores the latest timestamp of each
// span in a state record. A search by timestamp then reads only the first span that is late enough. The
// newest span is open: it changes in the same append as each such batch, and has no name. The others are
// named by consecutive numbers.

const (
	// A span is complete at minSpanBytes, plus spanGrowth for each retained span. Both the number of spans
	// and their size then grow with the square root of the stream's size: 1 TB has 8,000 of at most 260 MB.
	minSpanBytes = 8 << 20
	spanGrowth   = 32 << 10
	// gapMessageBytes is the assumed size of the other messages between two batches of a span.
	gapMessageBytes = 4 << 10
)

// timeSpan is the stored form of a span.
type timeSpan struct {
	stream.TimeSpan
	bytes uint64
	// number is the name that the span has once it is complete. oldest is the lowest number that existed
	// when the span was stored.
	number, oldest uint64
}

const timeSpanSize = 6 * 8

func (s *timeSpan) encode() string {
	data := make([]byte, 0, timeSpanSize)
	for _, field := range [...]uint64{s.Offset, s.End, uint64(s.MaxTimestamp), s.bytes, s.number, s.oldest} {
		data = binary.LittleEndian.AppendUint64(data, field)
	}
	return string(data)
}

// timeSpan returns a span, which is zero if it does not exist.
func (t *stateTable) timeSpan(key stateKey) timeSpan {
	var data [timeSpanSize]byte
	copy(data[:], t.getData(key))
	field := func(i int) uint64 { return binary.LittleEndian.Uint64(data[8*i:]) }
	return timeSpan{stream.TimeSpan{Offset: field(0), End: field(1), MaxTimestamp: int64(field(2))},
		field(3), field(4), field(5)}
}

func timeSpanKey(number uint64) stateKey {
	var name [8]byte
	binary.LittleEndian.PutUint64(name[:], number)
	return stateKey{stateTimeSpan, string(name[:])}
}

// addToTimeSpan records the latest timestamp of a Kafka batch that the current pass has stored. If retention uses
// the spans, they also end with the segments, so that a segment does not wait for the records of later ones.
func (s *streamState) addToTimeSpan(b *stream.Batch, maxTimestamp int64, perSegment bool) {
	if stream.IsTimely(maxTimestamp, b.Time) {
		return
	}
	t, key := &s.table, stateKey{kind: stateTimeSpan}
	open := t.timeSpan(key)
	gap := b.Offset - open.End
	open.bytes += gap * gapMessageBytes
	if open.End > 0 && (open.bytes >= minSpanBytes+(open.number-open.oldest)*spanGrowth ||
		perSegment && open.Offset < s.store.CompleteBelow(b.Time)) {
		s.spans = nil
		t.setData(timeSpanKey(open.number), open.encode())
		open = timeSpan{number: open.number + 1, oldest: open.oldest}
		start := s.store.Status().Start
		for ; open.oldest < open.number && t.timeSpan(timeSpanKey(open.oldest)).End <= start; open.oldest++ {
			t.setData(timeSpanKey(open.oldest), "")
		}
	}
	if open.End == 0 {
		open.Offset, open.MaxTimestamp, open.bytes = b.Offset, maxTimestamp, 0
	} else if gap > 0 {
		maxTimestamp = max(maxTimestamp, b.Time+stream.MaxTimelyLead)
	} else if (maxTimestamp <= 0) != (open.MaxTimestamp <= 0) { // without a timestamp, the arrival counts
		maxTimestamp = max(maxTimestamp, b.Time)
	}
	open.End, open.MaxTimestamp = b.End(), max(open.MaxTimestamp, maxTimestamp)
	open.bytes += uint64(len(b.Data))
	t.setData(key, open.encode())
}

// setTimeSpans stores the spans of a stream that has none. The last one counts as full, so no later batch extends it.
func (t *stateTable) setTimeSpans(spans []stream.TimeSpan) {
	for i, span := range spans {
		number := uint64(i)
		key := timeSpanKey(number)
		if i == len(spans)-1 {
			key.name = ""
		}
		t.setData(key, (&timeSpan{TimeSpan: span, bytes: minSpanBytes + number*spanGrowth, number: number}).encode())
	}
}

// TimeSpans implements stream.LocalLeader.
func (c *streamSession) TimeSpans() ([]stream.TimeSpan, error) {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	if c.err != nil {
		return nil, c.err
	}
	return slices.Clone(c.q.stream.Spans()), nil
}

// Spans implements stream.SpanSource for a caller that holds the queue's mutex. It caches the complete spans,
// because retention asks after each append.
func (s *streamState) Spans() []stream.TimeSpan {
	open := s.table.timeSpan(stateKey{kind: stateTimeSpan})
	if open.End == 0 {
		return nil
	}
	if s.spans == nil {
		for number := open.oldest; number < open.number; number++ {
			s.spans = append(s.spans, s.table.timeSpan(timeSpanKey(number)).TimeSpan)
		}
		s.spans = append(s.spans, open.TimeSpan)
	}
	s.spans[len(s.spans)-1] = open.TimeSpan
	return s.spans
}

// lockedSpans is the stream.SpanSource for a caller that does not hold the queue's mutex.
type lockedSpans struct{ q *Queue }

// Spans implements stream.SpanSource.
func (l lockedSpans) Spans() []stream.TimeSpan {
	l.q.mu.Lock()
	defer l.q.mu.Unlock()
	return slices.Clone(l.q.stream.Spans())
}

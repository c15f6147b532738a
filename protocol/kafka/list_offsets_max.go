package kafka

import (
	"cmp"
	"context"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/recordset"
)

// maxSearch finds the first record with the latest timestamp. Outside the time spans, no record is much later than
// its arrival, so the search reads backwards until the arrivals are too early.
type maxSearch struct {
	store             *stream.Store
	buf               *[]byte
	offset, timestamp int64 // the result so far
}

// findMaxTime returns the first record below end that has the latest timestamp, or -1 for both results.
func findMaxTime(ctx context.Context, leader stream.LocalLeader, end uint64) (offset, timestamp int64, err error) {
	s := maxSearch{leader.Store(), pageBuffers.Get().(*[]byte), -1, -1}
	defer pageBuffers.Put(s.buf)
	spans, err := leader.TimeSpans()
	if err == nil {
		err = s.readBetween(ctx, spans, end)
	}
	slices.SortStableFunc(spans, func(x, y stream.TimeSpan) int { return cmp.Compare(y.MaxTimestamp, x.MaxTimestamp) })
	for _, span := range spans {
		if err == nil && s.isBetter(span.Offset, span.MaxTimestamp) {
			_, err = s.read(ctx, span.Offset, min(span.End, end))
		}
	}
	if err != nil {
		return -1, -1, err
	}
	return s.offset, s.timestamp, nil
}

func (s *maxSearch) isBetter(offset uint64, timestamp int64) bool {
	return timestamp > s.timestamp || timestamp == s.timestamp && int64(offset) < s.offset
}

// readBetween searches the offsets below end that are in no span.
func (s *maxSearch) readBetween(ctx context.Context, spans []stream.TimeSpan, end uint64) error {
	for step := uint64(1); end > s.store.Status().Start; {
		from := s.store.Jumps().Back(end, step)
		if n := len(spans); n > 0 && spans[n-1].End >= end {
			end, spans = min(end, spans[n-1].Offset), spans[:n-1]
			continue
		} else if n > 0 {
			from = max(from, spans[n-1].End)
		}
		arrival, err := s.read(ctx, from, end)
		if err != nil || arrival > 0 && arrival+stream.MaxTimelyLead < s.timestamp {
			return err
		}
		step, end = step+s.store.Jumps().Messages(from, end), from
	}
	return nil
}

// read searches a range of offsets. It returns when the first of them arrived, or 0 if that is unknown.
func (s *maxSearch) read(ctx context.Context, from, to uint64) (arrival int64, err error) {
	for err = ctx.Err(); err == nil; err = ctx.Err() {
		if from = max(from, s.store.Status().Start); from >= to {
			break
		}
		var page stream.Page
		if page, err = (stream.Uncommitted{Store: s.store}).Next(ctx, from, s.buf); err != nil {
			break
		}
		for b := range page.Batches() {
			if arrival = cmp.Or(arrival, b.Time); arrival > 0 {
				break
			}
		}
		at, timestamp, found := recordset.FindMaxTime(page.Before(to), from, s.timestamp)
		if found && s.isBetter(at, timestamp) {
			s.offset, s.timestamp = int64(at), timestamp
		}
		from = page.End
	}
	return arrival, err
}

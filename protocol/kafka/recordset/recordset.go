// Package recordset shows the pages of a stream to Kafka clients. Kafka's own batches stay as they
// are, and the messages of the other protocols become uncompressed batches with the same offsets.
//
// The functions may wait for a decompression slot, so they must be called without locks.
package recordset

import (
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/queue"
)

// Progress says how far Append has got.
type Progress struct {
	Next uint64 // the offset at which to continue; below the page's end if the limit was reached
	// End is where the consumer continues after the added batches, or 0 if there are none. It is below Next if a
	// gap follows them.
	End     uint64
	Records uint64 // how many were added from the requested offset on
}

// Append appends the messages of page from offset on to the records of a Fetch response. It leaves out
// gaps; see AppendGap. The first batch can start before offset, as in Kafka.
//
// Append adds at most limit bytes, with one exception that ensures progress: it always adds the first
// Kafka batch or converted record. A caller that must not exceed the limit discards a longer result.
func Append(dst []byte, page stream.Page, offset uint64, limit int) ([]byte, Progress) {
	w := writer{out: dst, start: len(dst), limit: limit, Progress: Progress{Next: max(offset, page.Offset)}}
	for b := range page.Batches() {
		if b.End() > w.Next && !w.addBatch(b) {
			break
		}
	}
	w.builder.Finish(w.out)
	return w.out, w.Progress
}

// firstFetchWithMarker is the Fetch version from which all known clients hide control records from the application.
const firstFetchWithMarker = 11

// CanPass reports whether AppendGap suits a gap of the given size. An old client would need a million requests for a
// jump, so it waits before the jump until a record follows.
func CanPass(size uint64, fetchVersion int16) bool {
	return fetchVersion >= firstFetchWithMarker || size < stream.MinJump
}

// AppendGap appends one batch of at most records.MarkerSize bytes, which moves a consumer from offset towards end.
// A consumer skips the gaps between records by itself, so it needs this only if no record follows. first says that
// the response has no other batch of the partition.
//
// A batch without records does not suit every client: kafkajs fetches it again forever, and the Reader of kafka-go,
// which uses version 10, continues at offset 1 after a response without any record.
func AppendGap(dst []byte, offset, end uint64, fetchVersion int16, first bool) []byte {
	switch {
	case fetchVersion >= firstFetchWithMarker:
		return records.AppendMarker(dst, end-1, 1)
	case first && offset > 0: // every client drops a record before the requested offset
		return records.AppendMarker(dst, offset-1, int(min(end-offset+1, records.MaxGap)))
	}
	count := min(end-offset, records.MaxGap)
	return records.AppendGap(dst, end-count, int(count))
}

// writer is the state of one call of Append. Its methods return false when the limit is reached.
type writer struct {
	out          []byte
	start, limit int
	Progress
	builder   records.Builder
	converter convert.ToKafka
}

// fits reports whether n more bytes may be added.
func (w *writer) fits(n int) bool { return len(w.out) == w.start || len(w.out)-w.start+n <= w.limit }

func (w *writer) addBatch(b *stream.Batch) bool {
	if b.Format != stream.FormatKafka {
		if !eachConverted(&w.converter, b, w.Next, w.addRecord) {
			return false
		}
	} else if end := b.Offset + records.Batch(b.Data).Span(); end > w.Next { // compaction may have removed records
		if !w.fits(len(b.Data)) {
			return false
		}
		w.builder.Finish(w.out)
		w.Records += min(end-w.Next, uint64(records.Batch(b.Data).Count()))
		w.out, w.End = records.AppendStored(w.out, b.Data, b.Offset), end
	}
	w.Next = b.End()
	return true
}

func (w *writer) addRecord(offset uint64, r *records.Record) bool {
	if offset != w.End { // the builder needs consecutive offsets
		w.builder.Finish(w.out)
	}
	if !w.fits(w.builder.Size(r)) {
		return false
	}
	w.out, w.Next, w.End, w.Records = w.builder.Append(w.out, offset, r), offset+1, offset+1, w.Records+1
	return true
}

// eachConverted calls visit for the messages of another protocol in b from offset on, until visit
// returns false. It returns false in that case.
func eachConverted(c *convert.ToKafka, b *stream.Batch, offset uint64, visit func(uint64, *records.Record) bool) bool {
	if b.Format == stream.FormatMessage {
		m := queue.MessageContent(b)
		return visit(b.Offset, c.FromAMQP091(m.Route, m.Props, m.Body, b.Time))
	}
	more := true
	for next, data := b.Offset, b.Data; more && b.Format == stream.FormatEntries; {
		e, size, ok := entries.Cut(data)
		if !ok {
			break
		}
		at := next
		if data, next = data[size:], next+uint64(e.Count); next <= offset {
			continue
		}
		// The entry was checked when it arrived, and the chunk's checksum has protected it since.
		_ = e.Messages(func(encoded []byte) {
			if more && at >= offset {
				more = visit(at, c.FromAMQP10(encoded, b.Time))
			}
			at++
		})
	}
	return more
}

// FindTime returns the first record of page from offset on whose timestamp, as Append shows it, is at
// least ms. It decodes only the batches that can contain such a record.
func FindTime(page stream.Page, offset uint64, ms int64) (at uint64, timestamp int64, found bool) {
	return find(page, offset, ms, false)
}

// FindMaxTime is FindTime for the first of those records that have the latest timestamp.
func FindMaxTime(page stream.Page, offset uint64, ms int64) (at uint64, timestamp int64, found bool) {
	return find(page, offset, ms, true)
}

func find(page stream.Page, offset uint64, ms int64, latest bool) (at uint64, timestamp int64, found bool) {
	visit := func(o uint64, r *records.Record) bool {
		if o >= offset && r.Timestamp >= ms && (!found || r.Timestamp > ms) {
			at, timestamp, ms, found = o, r.Timestamp, r.Timestamp, true
		}
		return latest || !found
	}
	var converter convert.ToKafka
	for b := range page.Batches() {
		switch {
		case b.End() <= offset:
		case b.Format == stream.FormatKafka:
			if batch := records.Batch(b.Data); batch.MaxTimestamp() >= ms {
				// The batch was validated when it arrived.
				_ = batch.Records(func(r records.Record) bool { return visit(b.Offset+uint64(r.OffsetDelta), &r) })
			}
		case b.Time >= ms: // no converted record is later than its batch
			eachConverted(&converter, b, offset, visit)
		}
		if found && !latest {
			break
		}
	}
	return at, timestamp, found
}

package recordset

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// pageOf encodes batches as docs/internals/storage-format.md describes the messages of a chunk.
func pageOf(t testing.TB, offset uint64, batches ...stream.Batch) stream.Page {
	p := stream.Page{Offset: offset, End: offset}
	for _, b := range batches {
		r := b.Record(nil)
		size := uint32(r.Size())
		if r.IsBatch {
			size |= 1 << 31
		}
		p.Data = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(p.Data, size), uint64(b.Time))
		p.Data = binary.LittleEndian.AppendUint32(append(p.Data, r.Route...), uint32(len(r.Props)))
		p.Data, p.End = append(append(p.Data, r.Props...), r.Body...), p.End+uint64(b.Count)
	}
	if !p.Valid() {
		t.Fatal("the page is malformed")
	}
	return p
}

func amqpMessage(ms int64, body string, headers ...message.Field) stream.Batch {
	props := (&message.Properties{Flags: message.FlagHeaders, Headers: headers}).Append(nil)
	data := binary.LittleEndian.AppendUint32(message.AppendRoute(nil, "", "s"), uint32(len(props)))
	return stream.Batch{Time: ms, Count: 1, Entries: 1, Data: slices.Concat(data, props, []byte(body))}
}

func simpleEntries(bodies ...string) (data []byte) {
	for _, body := range bodies {
		m := amqp10.AppendBinary(amqp10.AppendDescriptor(nil, amqp10.SectionData), body)
		data = append(binary.BigEndian.AppendUint32(data, uint32(len(m))), m...)
	}
	return data
}

func subBatch(t testing.TB, bodies ...string) []byte {
	var compressed bytes.Buffer
	w, data := gzip.NewWriter(&compressed), simpleEntries(bodies...)
	if _, err := w.Write(data); err != nil || w.Close() != nil {
		t.Fatal("cannot compress", err)
	}
	entry := binary.BigEndian.AppendUint32([]byte{0x90, 0, byte(len(bodies))}, uint32(len(data)))
	return append(binary.BigEndian.AppendUint32(entry, uint32(compressed.Len())), compressed.Bytes()...)
}

// kafkaBatch has one record for each timestamp, and a stale base offset.
func kafkaBatch(ms int64, timestamps ...int64) stream.Batch {
	var w records.Builder
	b := stream.Batch{Time: ms, Count: uint32(len(timestamps)), Entries: 1, Format: stream.FormatKafka}
	for i, timestamp := range timestamps {
		b.Data = w.Append(b.Data, 999, &records.Record{Timestamp: timestamp, Value: fmt.Append(nil, "k", i)})
	}
	w.Finish(b.Data)
	return b
}

func lost(count uint32) stream.Batch { return stream.Batch{Count: count, Format: stream.FormatLost} }

type shown struct {
	offset    uint64
	timestamp int64
	value     string
}

// mixedPage returns a page with every format, and the records that a consumer must get.
func mixedPage(t testing.TB) (stream.Page, []shown) {
	return pageOf(t, 10,
			amqpMessage(20, "a", message.Field{Name: "x-kafka-timestamp", Value: int64(5)}),
			amqpMessage(20, "b", message.Field{Name: "x-kafka-timestamp", Value: int64(90)}),
			stream.Batch{Time: 30, Count: 5, Entries: 3, Format: stream.FormatEntries,
				Data: slices.Concat(simpleEntries("c"), subBatch(t, "d", "e", "f"), simpleEntries("g"))},
			kafkaBatch(30, 10, 50, 40), lost(2), amqpMessage(60, "h"), kafkaBatch(60, 70), lost(3)),
		[]shown{{10, 5, "a"}, {11, 20, "b"}, {12, 30, "c"}, {13, 30, "d"}, {14, 30, "e"}, {15, 30, "f"}, {16, 30, "g"},
			{17, 10, "k0"}, {18, 50, "k1"}, {19, 40, "k2"}, {22, 60, "h"}, {23, 70, "k0"}}
}

// consume reads a response as a client does. It returns the records, the next offset and the number of batches.
func consume(t *testing.T, data []byte, offset uint64) (got []shown, next uint64, batches int) {
	t.Helper()
	for next = offset; len(data) > 0; batches++ {
		b, rest, err := records.Cut(data)
		if err == nil && b.Count() > 0 {
			clone := slices.Clone(b)
			if _, err = records.Validate(clone); !bytes.Equal(clone, b) {
				t.Fatal("the header has a wrong maximum timestamp")
			}
		}
		if err != nil || uint64(b.NextOffset()) <= next || batches > 0 && uint64(b.BaseOffset()) < next {
			t.Fatalf("bad batch %x at offset %d: %v", b, next, err)
		}
		_ = b.Records(func(r records.Record) bool { // Validate has succeeded
			if at := uint64(b.BaseOffset()) + uint64(r.OffsetDelta); at >= offset {
				got = append(got, shown{at, r.Timestamp, string(r.Value)})
			}
			return true
		})
		data, next = rest, uint64(b.NextOffset())
	}
	return got, next, batches
}

func from(all []shown, offset uint64) []shown {
	return slices.DeleteFunc(slices.Clone(all), func(s shown) bool { return s.offset < offset })
}

func TestCompactedEndOfABatchIsAGap(t *testing.T) {
	b := kafkaBatch(1, 1, 1)
	b.Count = 4
	for offset, want := range map[uint64]Progress{10: {Next: 14, End: 12, Records: 2}, 12: {Next: 14}} {
		if _, got := Append(nil, pageOf(t, 10, b), offset, 1000); got != want {
			t.Errorf("from offset %d: got %+v, want %+v", offset, got, want)
		}
	}
}

func TestAppendFromAnyOffsetWithAnyLimit(t *testing.T) {
	const prefix = "earlier partitions"
	page, all := mixedPage(t)
	for start := page.Offset - 1; start < page.End; start++ {
		for limit := 0; limit < 600; limit += 7 {
			var got []shown
			for offset := start; offset < page.End; {
				out, p := Append([]byte(prefix), page, offset, limit)
				next := p.Next
				data, kept := bytes.CutPrefix(out, []byte(prefix))
				part, end, batches := consume(t, data, offset)
				if !kept || max(p.End, offset) != end || int(p.Records) != len(part) || next <= offset {
					t.Fatalf("offset %d, limit %d: got the next offset %d, and the batches end at %d", offset, limit, next, end)
				}
				if len(data) > limit && (batches > 1 || len(part) > 1 && part[0].value[0] != 'k') {
					t.Fatalf("offset %d: %d bytes exceed the limit %d", offset, len(data), limit)
				}
				got, offset = append(got, part...), next
			}
			if !slices.Equal(got, from(all, start)) {
				t.Fatalf("offset %d, limit %d: got %v", start, limit, got)
			}
		}
	}
}

func TestConvertedRunIsOneBatchAndKafkaBatchIsUnchanged(t *testing.T) {
	page, _ := mixedPage(t)
	out, p := Append(nil, page, page.Offset, math.MaxInt)
	if _, _, batches := consume(t, out, page.Offset); batches != 4 || p.Next != page.End {
		t.Errorf("got %d batches up to offset %d", batches, p.Next)
	}
	if !bytes.Contains(out, kafkaBatch(30, 10, 50, 40).Data[8:]) {
		t.Error("the Kafka batch has changed")
	}
	if out, p := Append(nil, page, page.End, math.MaxInt); len(out) > 0 || p.Next != page.End {
		t.Errorf("at the end: got %x and the offset %d", out, p.Next)
	}
}

func TestGapLongerThanOneBatch(t *testing.T) {
	if _, end, _ := consume(t, AppendGap(nil, 0, math.MaxUint32, 10, true), 0); end != math.MaxUint32 {
		t.Errorf("the batches end at %d", end)
	}
}

func TestConvertedRecordsKeepTheirOffsetsAcrossAGap(t *testing.T) {
	page := pageOf(t, 0, amqpMessage(1, "a"), stream.Batch{Count: 3, Format: stream.FormatGap}, amqpMessage(1, "b"))
	out, p := Append(nil, page, 0, math.MaxInt)
	if got, _, _ := consume(t, out, 0); !slices.Equal(got, []shown{{0, 1, "a"}, {4, 1, "b"}}) || p.Records != 2 {
		t.Errorf("got %v and %+v", got, p)
	}
}

func TestFindTimeAgreesWithAppend(t *testing.T) {
	page, all := mixedPage(t)
	for offset := page.Offset; offset <= page.End; offset++ {
		for ms := range int64(100) {
			var want shown
			rest := from(all, offset)
			i := slices.IndexFunc(rest, func(s shown) bool { return s.timestamp >= ms })
			if i >= 0 {
				want = rest[i]
			}
			if at, timestamp, found := FindTime(page, offset, ms); found != (i >= 0) || at != want.offset ||
				timestamp != want.timestamp {
				t.Fatalf("time %d from offset %d: got offset %d with time %d, want %v", ms, offset, at, timestamp, want)
			}
		}
	}
}

func BenchmarkAppend(b *testing.B) {
	const count = 500
	body := strings.Repeat("x", 128)
	for name, page := range map[string]stream.Page{
		"amqp091": pageOf(b, 0,
			slices.Repeat([]stream.Batch{amqpMessage(1, body, message.Field{Name: "trace", Value: "0123456789"})}, count)...),
		"amqp10": pageOf(b, 0, stream.Batch{Count: count, Entries: count, Format: stream.FormatEntries,
			Data: simpleEntries(slices.Repeat([]string{body}, count)...)}),
	} {
		b.Run(name, func(b *testing.B) {
			var out []byte
			for b.Loop() {
				out, _ = Append(out[:0], page, 0, math.MaxInt)
			}
			b.ReportMetric(float64(b.Elapsed())/float64(count*b.N), "ns/message")
		})
	}
}

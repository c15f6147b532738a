package queue

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/queue/filter"
)

// encodeWithColor returns an AMQP 1.0 message with a subject, which AMQP 0-9-1 lacks, and a color.
func encodeWithColor(color string) []byte {
	b, start := amqp10.Begin(amqp10.AppendDescriptor(nil, amqp10.SectionProperties))
	b = amqp10.AppendString(amqp10.AppendNull(amqp10.AppendNull(amqp10.AppendNull(b))), "paint")
	b = amqp10.EndList(b, start, amqp10.PropertySubject+1)
	b, start = amqp10.Begin(amqp10.AppendDescriptor(b, amqp10.SectionApplicationProperties))
	b = amqp10.EndMap(amqp10.AppendString(amqp10.AppendString(b, "color"), color), start, 1)
	return amqp10.AppendBinary(amqp10.AppendDescriptor(b, amqp10.SectionData), "body")
}

// colorWriters store count messages with a color, each in the way of one protocol.
var colorWriters = []struct {
	name  string
	write func(f *fixture, color string, count int)
}{
	{"AMQP 0-9-1", func(f *fixture, color string, count int) {
		m := newMessage("body", true)
		m.Props = (&message.Properties{Flags: message.FlagHeaders,
			Headers: table("color", color, filterHeader, "paint")}).Append(nil)
		f.publishCopies(m, count)
	}},
	{"AMQP 1.0", func(f *fixture, color string, count int) {
		var parsed amqp10.Message
		m, encoded := newMessage("", true), encodeWithColor(color)
		err := parsed.Parse(encoded)
		if err == nil {
			_, m.Props, m.Native, m.Body, err = convert.AppendEnvelope(nil, encoded, &parsed)
		}
		equal(f.t, err, nil)
		f.publishCopies(m, count)
	}},
	{"stream protocol", func(f *fixture, color string, count int) {
		encoded := encodeWithColor(color)
		entry := append(binary.BigEndian.AppendUint32(nil, uint32(len(encoded))), encoded...)
		f.appendEntries(bytes.Repeat(entry, count), count, count)
	}},
	{"Kafka", func(f *fixture, color string, count int) {
		var w records.Builder
		var data []byte
		for range count {
			data = w.Append(data, 0, &records.Record{Value: []byte("body"), HeaderCount: 1,
				HeaderData: records.AppendHeader(nil, "color", []byte(color))})
		}
		w.Finish(data)
		f.connect().local().Produce(&stream.Produce{Data: data, Count: uint32(count), ProducerID: -1},
			func(_ stream.Produced, err error) { equal(f.t, err, nil) })
	}},
}

func (f *fixture) publishCopies(m Message, count int) {
	b := NewBatch()
	for range count {
		b.Publish(m, []*Queue{f.q})
	}
	b.Commit(f.log)
}

func (f *fixture) appendEntries(data []byte, entries, count int) {
	b := stream.Batch{Format: stream.FormatEntries, Count: uint32(count), Entries: uint16(entries), Data: data}
	f.connect().Append(&stream.Append{Batch: b}, func(err error) { equal(f.t, err, nil) })
}

func mustParseFilter(t *testing.T, sql string) *streamFilter {
	f, err := parseFilter(queueName{}, table(filter.SQLArgument, sql))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestFilterExpressionsSeeEveryProtocol(t *testing.T) {
	f := newFilesFixture(t)
	for _, w := range colorWriters {
		w.write(f, "red", 1)
		w.write(f, "green", 1)
	}
	f.connect().append("", 8) // not AMQP 1.0
	for _, c := range []struct {
		args []any
		want string
	}{
		{[]any{filter.SQLArgument, "color = 'green'"}, "[1 3 5 7]"},
		{[]any{filter.SQLArgument, "color IS NULL"}, "[8]"},
		{[]any{filter.ApplicationPropertiesArgument, table("color", "&p:r")}, "[0 2 4 6]"},
		{[]any{filter.PropertiesArgument, table("subject", "paint")}, "[2 3 4 5]"},
		{[]any{filter.PropertiesArgument, table("subject", "paint"),
			filter.ApplicationPropertiesArgument, table("color", "red")}, "[2 4]"},
		{[]any{filter.SQLArgument, "color = 'green'", filterArgument, "paint"}, "[1]"},
		{[]any{filter.SQLArgument, "color = 'green'", filterArgument, "other", unfilteredArgument, true}, "[3 5 7]"},
	} {
		_, s := f.attachReader(append(c.args, offsetArgument, "first")...)
		equal(t, s.offsets, c.want)
	}
}

func TestFilterReadsTheQueuesClock(t *testing.T) {
	f := newStreamFixture(t)
	_, s := f.attachReader(filter.SQLArgument, fmt.Sprint("UTC() > ", f.sched.now.UnixMilli()))
	for _, body := range []string{"early", "late"} {
		f.publish(body)
		f.sched.runPageIns()
		f.sched.advance(time.Millisecond)
	}
	equal(t, s.got, "[late]")
}

func TestInvalidFilterExpressionIsRefused(t *testing.T) {
	_, err := newStreamFixture(t).q.Attach(ConsumerOptions{Prefetch: 1, Sink: newSink(),
		Arguments: table(filter.SQLArgument, "color =")})
	equal(t, err, "PRECONDITION_FAILED - invalid arg 'x-stream-sql-filter' for queue 'q' in vhost '/': "+
		"at character 8: expected a value, but the expression ends")
	_, err = newFixture(t, true, nil).q.Attach(ConsumerOptions{Sink: newSink(),
		Arguments: table(filter.SQLArgument, "color = 'red'")})
	equal(t, err, "PRECONDITION_FAILED - invalid arg 'x-stream-sql-filter' for queue 'q' in vhost '/' "+
		"of queue type rabbit_classic_queue")
}

// A costly filter ends pages early, and the next page must continue exactly there.
func TestCostlyFilterShortensPages(t *testing.T) {
	const rounds, misses = 4, 2100
	costly := mustParseFilter(t, "color = 'red' OR color LIKE '%"+strings.Repeat("_", 4000)+"%'")
	for _, w := range colorWriters {
		f := newFilesFixture(t)
		var got, want []uint64
		for i := range uint64(rounds) {
			w.write(f, "green", misses)
			w.write(f, "red", 1)
			want = append(want, i*(misses+1)+misses)
		}
		equal(t, f.flush(), nil)
		var page streamPage
		pages := 0
		for next := uint64(0); next < rounds*(misses+1); next, pages = page.end, pages+1 {
			if err := page.read(f.q.stream.store, "q", next, costly); err != nil || page.end <= next {
				t.Fatalf("%s: the page at offset %d ends at %d: %v", w.name, next, page.end, err)
			}
			for _, m := range page.messages {
				got = append(got, m.offset)
			}
		}
		equal(t, []any{w.name, got, pages >= rounds}, []any{w.name, want, true})
	}
}

// Messages that do not match take no room in a page, but decompressing them takes time.
func TestRejectedSubBatchesEndPage(t *testing.T) {
	var data bytes.Buffer
	w := gzip.NewWriter(&data)
	_, err := w.Write(append(binary.BigEndian.AppendUint32(nil, maxConvertedBytes), make([]byte, maxConvertedBytes)...))
	equal(t, []any{err, w.Close()}, "[<nil> <nil>]")
	entry := binary.BigEndian.AppendUint32([]byte{0x90, 0, 1}, 4+maxConvertedBytes)
	entry = append(binary.BigEndian.AppendUint32(entry, uint32(data.Len())), data.Bytes()...)
	f := newFilesFixture(t)
	f.appendEntries(bytes.Repeat(entry, 3), 3, 3)
	var page streamPage
	err = page.read(f.q.stream.store, "q", 0, mustParseFilter(t, "FALSE"))
	equal(t, []any{len(page.messages), page.end, err}, []any{0, 1, nil})
}

// Each PageIn reads one page and returns, so publishers and other consumers take turns with the search.
func TestFruitlessFilterTakesTurns(t *testing.T) {
	const count = 40
	f := newFilesFixture(t)
	f.publishCopies(newMessage(strings.Repeat("x", 64<<10), true), count)
	searching, err := f.q.Attach(ConsumerOptions{Prefetch: 1, Sink: newSink(),
		Arguments: table(filter.SQLArgument, "color = 'blue'", offsetArgument, "first")})
	equal(t, err, nil)
	s := newSink()
	tail, err := f.q.Attach(ConsumerOptions{Prefetch: 1, Sink: s})
	equal(t, err, nil)
	searching.Start()
	tail.Start()
	f.publish("new")
	f.q.PageIn()
	f.q.PageIn()
	equal(t, []any{s.got, searching.NextSeq() > 1, searching.NextSeq() < count}, "[[new] true true]")
	f.sched.runPageIns()
	equal(t, searching.NextSeq(), count+2)
}

func TestFilterDoesNotAllocatePerMessage(t *testing.T) {
	fruitless := mustParseFilter(t, "color LIKE '%l_e%' OR p.subject = 'ink'")
	for _, w := range colorWriters {
		f := newFilesFixture(t)
		w.write(f, "red", 1000)
		equal(t, f.flush(), nil)
		var page streamPage
		allocs := testing.AllocsPerRun(5, func() { _ = page.read(f.q.stream.store, "q", 0, fruitless) })
		if allocs > 10 || page.end != 1000 {
			t.Errorf("%s: %v allocations for %d messages", w.name, allocs, page.end)
		}
	}
}

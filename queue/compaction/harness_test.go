package compaction

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

var discard = slog.New(slog.DiscardHandler)

// replica is a Store with its own node and disk.
type replica struct {
	*stream.Store
	t    testing.TB
	fs   *memfs.FS // nil for a Store without a disk
	node *Node
}

func open(t testing.TB, fs *memfs.FS, segmentBytes int64) *replica {
	if fs == nil {
		return openOn(t, nil, segmentBytes)
	}
	r := openOn(t, fs, segmentBytes)
	r.fs = fs
	return r
}

func openOn(t testing.TB, fs persistence.FS, segmentBytes int64) *replica {
	r := &replica{Store: stream.NewMemoryStore(), t: t,
		node: New(Options{Now: time.Now, Enabled: func() bool { return true }, DiskAlarm: func() bool { return false },
			Logger: discard})}
	if fs != nil {
		dir, err := persistence.OpenStreams(fs, false, discard)
		testkit.Check(t, err)
		stores := stream.NewStores(stream.Options{Directory: dir, Logger: discard})
		t.Cleanup(stores.Close)
		r.Store, err = stores.Open(1, stream.Name{}, false)
		testkit.Check(t, err)
	}
	t.Cleanup(r.node.Close)
	r.SetLimits(stream.Limits{SegmentBytes: segmentBytes, SegmentAge: time.Hour, Compacted: true})
	return r
}

// compact runs the passes up to an offset.
func (r *replica) compact(below uint64) {
	r.Compact(below)
	r.node.Clean(r.Store)
	synctest.Wait()
}

// update returns a record. The key "" and the value "-" stand for null.
func update(key, value string) records.Record {
	rec := records.Record{Timestamp: time.Now().UnixMilli() - int64(len(value))}
	if key != "" {
		rec.Key = []byte(key)
	}
	if value != "-" {
		rec.Value = []byte(value)
	}
	return rec
}

// kafkaBatch has the producer ID -1.
func kafkaBatch(codec entries.Codec, all ...records.Record) stream.Batch {
	var w records.Builder
	var data []byte
	for i := range all {
		data = w.Append(data, 0, &all[i])
	}
	w.Finish(data)
	body, codec := compressor.Compress(codec, data[records.HeaderSize:])
	data = append(data[:records.HeaderSize], body...)
	data[22] = byte(codec)
	binary.BigEndian.PutUint32(data[8:], uint32(len(data)-12))
	binary.BigEndian.PutUint32(data[17:], checksum(data))
	return stream.Batch{Format: stream.FormatKafka, Count: uint32(len(all)), Entries: 1, Data: data}
}

var compressor entries.Compressor

func checksum(batch []byte) uint32 {
	return crc32.Checksum(batch[21:], crc32.MakeTable(crc32.Castagnoli))
}

// entriesBatch has sub-batches if perEntry is above 1.
func entriesBatch(perEntry int, all ...records.Record) stream.Batch {
	b := stream.Batch{Format: stream.FormatEntries, Count: uint32(len(all))}
	for part := range slices.Chunk(all, perEntry) {
		var data []byte
		for i := range part {
			encoded := convert.AppendKafkaAsAMQP10(nil, &part[i])
			data = append(binary.BigEndian.AppendUint32(data, uint32(len(encoded))), encoded...)
		}
		if perEntry > 1 {
			data = compressor.AppendPart(nil, entries.Entry{Codec: entries.Gzip}, len(part), data)
		}
		b.Data, b.Entries = append(b.Data, data...), b.Entries+1
		b.Filters = binary.LittleEndian.AppendUint64(b.Filters, uint64(b.Entries))
	}
	return b
}

func amqpMessage(rec records.Record) stream.Batch {
	_, route, props, body := convert.AppendKafkaAsAMQP091(nil, &rec, "s")
	return stream.Batch{Count: 1, Data: slices.Concat(route, binary.LittleEndian.AppendUint32(nil, uint32(len(props))),
		props, body)}
}

func randomBatch(rng *rand.Rand) stream.Batch {
	all := make([]records.Record, 1+rng.IntN(12))
	for i := range all {
		key, value := fmt.Sprint("k", rng.IntN(40)), fmt.Sprintf("%*d", rng.IntN(200), rng.Int())
		switch rng.IntN(20) {
		case 0:
			key = ""
		case 1:
			value = ""
		case 2, 3, 4:
			value = "-"
		}
		all[i] = update(key, value)
		all[i].HeaderCount, all[i].HeaderData = 1, records.AppendHeader(nil, "h", fmt.Append(nil, i))
	}
	switch rng.IntN(4) {
	case 0:
		return amqpMessage(all[0])
	case 1:
		return entriesBatch(1+rng.IntN(6), all...)
	}
	return kafkaBatch(entries.Codec(rng.IntN(4)), all...) // a pooled zstd decoder cannot change its bubble
}

// add stores and commits batches, and returns the end.
func (r *replica) add(batches ...stream.Batch) uint64 {
	for _, b := range batches {
		b.Offset, b.Time = r.Status().End, time.Now().UnixMilli()
		testkit.Check(r.t, r.Append(new(b.Record(nil))))
		r.Commit(math.MaxUint64)
	}
	return r.Status().End
}

// seen is a message as a reader gets it.
type seen struct {
	offset      uint64
	time        int64
	key, rest   string
	isTombstone bool
}

// read returns the stable messages. It fails unless the pages cover all offsets.
func (r *replica) read() (all []seen) {
	r.t.Helper()
	var c convert.ToKafka
	status := r.Status()
	for next := status.Start; next < status.Stable; {
		page, err := r.Read(next, new([]byte))
		if err != nil || page.Offset > next || page.End <= next || !page.Valid() {
			r.t.Fatalf("a read at offset %d returns %d to %d: %v", next, page.Offset, page.End, err)
		}
		for b := range page.Batches() {
			add := func(offset, filter uint64, rec *records.Record) bool {
				if offset >= next {
					all = append(all, seen{offset, b.Time, string(rec.Key), fmt.Sprint(filter, rec.Timestamp,
						string(rec.HeaderData), string(bytes.TrimSpace(rec.Value))), rec.Value == nil})
				}
				return true
			}
			switch kafka := records.Batch(b.Data); b.Format {
			case stream.FormatLost:
				r.t.Fatalf("offset %d is lost", b.Offset)
			case stream.FormatMessage:
				m := queue.MessageContent(b)
				add(b.Offset, 0, c.FromAMQP091(m.Route, m.Props, m.Body, b.Time))
			case stream.FormatKafka:
				var last uint64
				testkit.Check(r.t, kafka.Records(func(rec records.Record) bool {
					last = uint64(rec.OffsetDelta)
					return add(b.Offset+last, 0, &rec)
				}))
				if checksum(kafka) != binary.BigEndian.Uint32(kafka[17:]) || kafka.Span() != last+1 {
					r.t.Fatalf("the batch at offset %d has a wrong header", b.Offset)
				}
			case stream.FormatEntries:
				for i, at, data := 0, b.Offset, b.Data; i < int(b.Entries); i++ {
					e, size, _ := entries.Cut(data)
					testkit.Check(r.t, e.Messages(func(encoded []byte) {
						add(at, b.Filter(i), c.FromAMQP10(encoded, b.Time))
						at++
					}))
					data = data[size:]
				}
			}
		}
		next = page.End
	}
	return all
}

func (r *replica) expectOffsets(want ...uint64) {
	r.t.Helper()
	var got []uint64
	for _, m := range r.read() {
		got = append(got, m.offset)
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("the stream has the offsets %v, want %v (%+v)", got, want, r.Progress())
	}
}

// table returns the last value of each key, and all messages without a key.
func table(all []seen) map[any]seen {
	last := map[any]seen{}
	for _, m := range all {
		if m.key == "" {
			last[m.offset] = m
		} else if last[m.key] = m; m.isTombstone {
			delete(last, m.key)
		}
	}
	return last
}

// verify checks invariants 1 and 2 against the uncompacted stream, and the promise of Progress.Cleaned.
func (r *replica) verify(original *replica) (got []seen) {
	r.t.Helper()
	got, want, keys := r.read(), original.read(), map[string]bool{}
	if a, b := r.Status(), original.Status(); a.Start != b.Start || a.End != b.End || a.Newest != b.Newest {
		r.t.Fatalf("the stream has changed from %+v to %+v", b, a)
	}
	if !maps.Equal(table(got), table(want)) {
		r.t.Fatalf("the last values are %v, want %v", table(got), table(want))
	}
	for _, m := range got {
		i := slices.Index(want, m)
		if i < 0 || m.key != "" && keys[m.key] && m.offset < r.Progress().Cleaned {
			r.t.Fatalf("%+v has changed, or follows a message that it supersedes", m)
		}
		want, keys[m.key] = want[i+1:], true
	}
	return got
}

package records

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"github.com/leveretmq/leveret/internal/stream/entries"
)

var sample = []Record{
	{Timestamp: 1000, Key: []byte("key"), Value: bytes.Repeat([]byte("value "), 20), HeaderCount: 2,
		HeaderData: AppendHeader(AppendHeader(nil, "h", []byte("1")), "n", nil)},
	{OffsetDelta: 1, Timestamp: 3000},
	{OffsetDelta: 2, Timestamp: 900, Key: []byte{}, Value: []byte{}},
}

// recorded is sample as kafka-python 2.3.0 encodes it, uncompressed and with gzip.
var recorded = []string{
	"0000000000000000000000cc0000000002ab90a3da00000000000200000000000003e80000000000000bb8000000000000004d0003000000" +
		"09000000039202000000066b6579f001" + strings.Repeat("76616c756520", 20) +
		"0402680231026e010e00a01f020101000e00c70104000000",
	"00000000000000000000007000000000023076449900010000000200000000000003e80000000000000bb8000000000000004d0003000000" +
		"09000000031f8b080053c2306b02ff9bc4c4c0c0c0969d5af981b12c31a7345581fe240b53069321531e231fc30279264646063e86e38c" +
		"2c4057010009bc5d269b000000",
}

func build(all ...Record) Batch {
	var w Builder
	var b []byte
	for i := range all {
		b = w.Append(b, uint64(i), &all[i])
	}
	w.Finish(b)
	return b
}

// withRecords returns b with other record data, and a matching length and CRC.
func withRecords(b Batch, c entries.Codec, data []byte) Batch {
	b = slices.Concat(b[:HeaderSize], data)
	b[attributesAt+1] = byte(c)
	binary.BigEndian.PutUint32(b[lengthAt:], uint32(len(b)-leaderEpochAt))
	b.seal(b.MaxTimestamp())
	return b
}

// patched returns b with other bytes at a position, and a matching CRC.
func patched(b Batch, at int, with ...byte) Batch {
	b = slices.Clone(b)
	copy(b[at:], with)
	b.seal(b.MaxTimestamp())
	return b
}

func writeAll[W io.WriteCloser](newWriter func(io.Writer) W) func([]byte) []byte {
	return func(data []byte) []byte {
		var out bytes.Buffer
		w := newWriter(&out)
		if _, err := w.Write(data); err != nil || w.Close() != nil {
			panic("cannot compress into memory")
		}
		return out.Bytes()
	}
}

func newZstd(w io.Writer) *zstd.Encoder {
	e, _ := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1)) // the option is valid
	return e
}

type compression struct {
	name     string
	codec    entries.Codec
	compress func([]byte) []byte
}

func (c compression) apply(b Batch) Batch { return withRecords(b, c.codec, c.compress(b[HeaderSize:])) }

var compressions = []compression{
	{"gzip", entries.Gzip, writeAll(gzip.NewWriter)},
	{"snappy", entries.Snappy, func(b []byte) []byte { return snappy.Encode(nil, b) }},
	{"xerial", entries.Snappy, func(b []byte) []byte { return xerial.Encode(nil, b) }},
	{"lz4", entries.LZ4, writeAll(lz4.NewWriter)},
	{"zstd stream", entries.Zstd, writeAll(newZstd)},
	{"zstd with size", entries.Zstd, func(b []byte) []byte { return newZstd(nil).EncodeAll(b, nil) }},
}

// describe distinguishes null from empty.
func describe(r Record) string {
	s := fmt.Sprintf("%d %d %#v %#v %d", r.OffsetDelta, r.Timestamp, r.Key, r.Value, r.HeaderCount)
	for name, value := range r.Headers() {
		s += fmt.Sprintf(" %s=%#v", name, value)
	}
	return s
}

func wantRecords(t *testing.T, b Batch, want []Record) {
	t.Helper()
	var got []string
	err := b.Records(func(r Record) bool { got = append(got, describe(r)); return true })
	if err != nil || !slices.EqualFunc(got, want, func(g string, w Record) bool { return g == describe(w) }) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestBatchesOfAnotherProgram(t *testing.T) {
	for _, text := range recorded {
		b, err := hex.DecodeString(text)
		if err != nil {
			t.Fatal(err)
		}
		want := Info{Count: 3, MaxTimestamp: 3000, MaxValueSize: 120, ProducerID: 77, Epoch: 3, Sequence: 9,
			HasNullKey: true}
		if !Batch(b).MayBeTransactional() {
			t.Error("a batch of an earlier data format counts as not transactional")
		}
		sent := AppendStored(nil, b, 0)
		if info, err := Validate(b); err != nil || info != want || !slices.Equal(AppendStored(nil, b, 0), sent) ||
			Batch(b).MayBeTransactional() {
			t.Errorf("got %+v, %v", info, err)
		}
		wantRecords(t, b, sample)
	}
	if got := hex.EncodeToString(build(sample...)[countAt:]); got != recorded[0][2*countAt:] {
		t.Errorf("the builder wrote the records %s", got)
	}
}

func TestCodecs(t *testing.T) {
	for _, c := range compressions {
		t.Run(c.name, func(t *testing.T) {
			b := c.apply(build(sample...))
			if info, err := Validate(b); err != nil || info.Count != 3 || info.ProducerID != -1 {
				t.Errorf("got %+v, %v", info, err)
			}
			wantRecords(t, b, sample)
			if _, err := Validate(withRecords(b, c.codec, b[HeaderSize:len(b)-1])); !errors.Is(err, ErrCorrupt) {
				t.Errorf("truncated data: got %v", err)
			}
			const size = 3 << 20 // exceeds the first buffer
			if info, err := Validate(c.apply(build(Record{Value: make([]byte, size)}))); info.MaxValueSize != size {
				t.Errorf("large batch: got %+v, %v", info, err)
			}
		})
	}
}

func TestUncompressedSizeLimit(t *testing.T) {
	const overhead = 13 // of a record with a value of this size
	largest := build(Record{Value: make([]byte, entries.MaxUncompressedSize-overhead)})
	tooLarge := build(Record{Value: make([]byte, entries.MaxUncompressedSize-overhead+1)})
	for _, c := range compressions {
		if c.name != "xerial" && c.name != "zstd stream" { // the others are slow, and TestCodecs fills their buffers
			continue
		}
		if _, err := Validate(c.apply(largest)); err != nil {
			t.Errorf("%s at the limit: %v", c.name, err)
		}
		if _, err := Validate(c.apply(tooLarge)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%s beyond the limit: %v", c.name, err)
		}
	}
}

func TestRefusedBatches(t *testing.T) {
	good := build(sample...)
	data := []byte(good[HeaderSize:])
	// A valid record follows, because the last record of a batch never takes the fast path.
	one := func(record ...byte) Batch {
		return withRecords(build(Record{}, Record{}), entries.None, append(record, 12, 0, 0, 2, 1, 1, 0))
	}
	count := func(n byte) Batch { return patched(patched(good, countAt+3, n), lastDeltaAt+3, n-1) }
	block := make([]byte, lz4.CompressBlockBound(len(data)))
	n, _ := lz4.CompressBlock(data, block, nil) // the buffer is large enough
	for name, c := range map[string]struct {
		batch Batch
		want  error
	}{
		"empty":              {nil, ErrCorrupt},
		"short header":       {good[:HeaderSize-1], ErrCorrupt},
		"truncated":          {good[:len(good)-1], ErrCorrupt},
		"negative length":    {patched(good, lengthAt, 0xff), ErrCorrupt},
		"two batches":        {slices.Concat(good, good), ErrCorrupt},
		"magic 1":            {patched(good, magicAt, 1)[:34], ErrOldMagic},
		"magic 3":            {patched(good, magicAt, 3), ErrCorrupt},
		"CRC":                {slices.Concat(good[:100], Batch("X"), good[101:]), ErrCorrupt},
		"transactional":      {patched(good, attributesAt+1, transactionalBit), ErrTransactional},
		"control":            {patched(good, attributesAt+1, controlBit), ErrTransactional},
		"codec":              {patched(good, attributesAt+1, 5), ErrUnknownCodec},
		"no records":         {AppendGap(nil, 0, 1), ErrCorrupt},
		"last offset delta":  {patched(good, lastDeltaAt+3, 3), ErrInvalid},
		"count too high":     {count(4), ErrInvalid},
		"count too low":      {count(2), ErrInvalid},
		"no sequence":        {patched(good, producerIDAt, 0), ErrCorrupt},
		"offset delta":       {one(12, 0, 0, 2, 1, 1, 0), ErrInvalid},
		"record size":        {one(14, 0, 0, 0, 1, 1, 0), ErrCorrupt},
		"unused bytes":       {one(14, 0, 0, 0, 1, 1, 0, 0), ErrCorrupt},
		"key size -2":        {one(12, 0, 0, 0, 3, 1, 0), ErrCorrupt},
		"value size":         {one(12, 0, 0, 0, 1, 8, 0), ErrCorrupt},
		"header count -1":    {one(12, 0, 0, 0, 1, 1, 1), ErrCorrupt},
		"header count 2^30":  {one(20, 0, 0, 0, 1, 1, 0x80, 0x80, 0x80, 0x80, 8), ErrCorrupt},
		"null header name":   {one(16, 0, 0, 0, 1, 1, 2, 1, 1), ErrCorrupt},
		"header value -2":    {one(16, 0, 0, 0, 1, 1, 2, 0, 3), ErrCorrupt},
		"varint of 6 bytes":  {one(22, 0, 0, 0x80, 0x80, 0x80, 0x80, 0x80, 0, 1, 1, 0), ErrCorrupt},
		"bare LZ4 block":     {withRecords(good, entries.LZ4, block[:n]), ErrCorrupt},
		"framed Snappy":      {withRecords(good, entries.Snappy, writeAll(snappy.NewBufferedWriter)(data)), ErrCorrupt},
		"false Snappy size":  {withRecords(good, entries.Snappy, []byte{0xff, 0xff, 0xff, 0x1f, 0}), ErrCorrupt},
		"no compressed data": {withRecords(good, entries.Zstd, nil), ErrCorrupt},
	} {
		if _, err := Validate(c.batch); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	if _, err := Validate(one(12, 0, 0, 0, 1, 1, 0)); err != nil {
		t.Errorf("the record from which the others differ: %v", err)
	}
}

func TestMaxTimestampIsCorrected(t *testing.T) {
	b := build(sample...)
	b.seal(NoTimestamp)
	if info, err := Validate(b); err != nil || info.MaxTimestamp != 3000 || !bytes.Equal(b, build(sample...)) {
		t.Errorf("got %+v, %v, and the header %x", info, err, b[:HeaderSize])
	}
}

func TestLogAppendTimeAppliesToAllRecords(t *testing.T) {
	want := slices.Clone(sample)
	for i := range want {
		want[i].Timestamp = 3000
	}
	wantRecords(t, patched(build(sample...), attributesAt+1, appendTimeBit), want)
}

func TestAppendStoredAndGap(t *testing.T) {
	stored := patched(build(sample...), leaderEpochAt, 0, 0, 0, 7)
	first, rest, err := Cut(AppendGap(AppendStored(nil, stored, 1<<40), 5, MaxGap))
	if _, invalid := Validate(first); err != nil || invalid != nil {
		t.Fatal(err, invalid)
	}
	if first.BaseOffset() != 1<<40 || first.NextOffset() != 1<<40+3 || first.int32(leaderEpochAt) != -1 ||
		stored.BaseOffset() != 0 {
		t.Errorf("got the header %x", first[:HeaderSize])
	}
	gap, rest, err := Cut(rest)
	if err != nil || len(rest) > 0 || gap.Count() != 0 || gap.NextOffset() != 5+MaxGap ||
		gap.checksum() != uint32(gap.int32(crcAt)) {
		t.Errorf("got the gap %x, %v", gap, err)
	}
}

func TestBuilderPredictsSize(t *testing.T) {
	var w Builder
	var b []byte
	for i := range 200 {
		r := Record{Timestamp: math.MaxInt64 >> (i % 64), Value: make([]byte, i)}
		want := len(b) + w.Size(&r)
		if b = w.Append(b, uint64(i), &r); len(b) != want {
			t.Fatalf("record %d: got %d bytes, want %d", i, len(b), want)
		}
	}
	w.Finish(b)
	if info, err := Validate(b); err != nil || info.Count != 200 {
		t.Errorf("got %+v, %v", info, err)
	}
}

// FuzzValidate repairs the length and the CRC, so that most inputs reach the records.
func FuzzValidate(f *testing.F) {
	f.Add([]byte(build(sample...)))
	for _, c := range compressions {
		f.Add([]byte(c.apply(build(sample...))))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		b := Batch(slices.Clone(data))
		if _, err := Validate(b); err != nil && len(b) >= HeaderSize {
			b = withRecords(b, entries.Codec(b.attributes()), b[HeaderSize:])
		}
		info, err := Validate(b)
		if err != nil {
			return
		}
		read := Info{MaxTimestamp: math.MinInt64, ProducerID: info.ProducerID, Epoch: info.Epoch,
			Sequence: info.Sequence}
		err = b.Records(func(r Record) bool {
			read.MaxTimestamp = max(read.MaxTimestamp, r.Timestamp)
			read.MaxValueSize = max(read.MaxValueSize, len(r.Value))
			if r.OffsetDelta != int(read.Count) || !r.hasValidHeaders() {
				t.Errorf("record %d is malformed", read.Count)
			}
			read.HasNullKey = read.HasNullKey || r.Key == nil
			read.Count++
			return true
		})
		if err != nil || read != info || b.MaxTimestamp() != info.MaxTimestamp {
			t.Errorf("a valid batch %+v was read as %+v: %v", info, read, err)
		}
	})
}

func BenchmarkValidate(b *testing.B) {
	const count = 100
	plain := build(slices.Repeat([]Record{{Key: []byte("key"), Value: make([]byte, 128)}}, count)...)
	for _, c := range append([]compression{{"none", entries.None, slices.Clone[[]byte]}}, compressions...) {
		batch := c.apply(plain)
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				if _, err := Validate(batch); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed())/float64(count*b.N), "ns/record")
		})
	}
}

package entries

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math/bits"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"weak"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// sample is the contents of every entry of recorded.
var sample = []string{"first", "", strings.Repeat("x", 100)}

// recorded holds sample as other programs compress it. The Go entries come from the libraries and the
// sequence of calls of rabbitmq-stream-go-client v1.8.3, and the Commons Compress entry from those
// of a codec of the Java client.
var recorded = []struct {
	name  string
	codec Codec
	data  string
}{
	{"Go gzip", Gzip, "1f8b08000000000000ff626060604dcb2c2a2e618080940a3a0000000000ffff010000ffff794e3b8f75000000"},
	{"Go snappy", Snappy, "ff060000734e61507059001b0000888b33e57524000000056669727374000901046478fe01008a0100"},
	{"Go lz4", LZ4, "04224d186470b922000000a20000000566697273740001002f6478010041000200b0787878787878787878787800000000ed0c09b0"},
	{"Go zstd", Zstd, "28b52ffd0468a40000600000000566697273740064780210028084c190010000b1fe7f91"},
	{"Python gzip", Gzip, "1f8b0800ac0c306b02ff636060604dcb2c2a2e618080940a3a0000794e3b8f75000000"},
	{"Node.js gzip", Gzip, "1f8b0800000000000003636060604dcb2c2a2e618080940a3a0000794e3b8f75000000"},
	{"lz4 command", LZ4, "04224d186440a719000000a20000000566697273740001002f647801004b50787878787800000000ed0c09b0"},
	{"Commons Compress lz4", LZ4, "04224d186440a720000000a20000000566697273740001002f6478010044c0" +
		"78787878787878787878787800000000ed0c09b0"},
	{"zstd command", Zstd, "28b52ffd0458a5000060000000056669727374006478020000248c0124b1fe7f91"},
}

var allCodecs = []Codec{None, Gzip, Snappy, LZ4, Zstd}

func join(messages ...string) (data []byte) {
	for _, m := range messages {
		data = append(binary.BigEndian.AppendUint32(data, uint32(len(m))), m...)
	}
	return data
}

func compress(t testing.TB, c Codec, data []byte, options ...lz4.Option) []byte {
	t.Helper()
	var out bytes.Buffer
	var w io.WriteCloser
	var err error
	switch c {
	case None:
		return data
	case Gzip:
		w = gzip.NewWriter(&out)
	case Snappy:
		w = snappy.NewBufferedWriter(&out)
	case LZ4:
		lw := lz4.NewWriter(&out)
		w, err = lw, lw.Apply(options...)
	case Zstd:
		w, err = zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1))
	}
	if err == nil {
		_, err = w.Write(data)
	}
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func subBatch(t testing.TB, c Codec, messages ...string) Entry {
	data := join(messages...)
	return Entry{Count: len(messages), IsSubBatch: true, Codec: c, UncompressedSize: len(data),
		Data: compress(t, c, data)}
}

// sampleEntry returns a sub-batch that declares the contents of sample.
func sampleEntry(c Codec, data []byte) Entry {
	return Entry{Count: len(sample), IsSubBatch: true, Codec: c, UncompressedSize: len(join(sample...)), Data: data}
}

func encode(e Entry) (b []byte) {
	if e.IsSubBatch {
		b = binary.BigEndian.AppendUint16([]byte{0x80 | byte(e.Codec)<<4}, uint16(e.Count))
		b = binary.BigEndian.AppendUint32(b, uint32(e.UncompressedSize))
	}
	return append(b, join(string(e.Data))...)
}

func wantMessages(t *testing.T, name string, e Entry, want []string) {
	t.Helper()
	var got []string
	if err := e.Messages(func(m []byte) { got = append(got, string(m)) }); err != nil || !slices.Equal(got, want) {
		t.Errorf("%s: got %.40q, %v; want %.40q", name, got, err, want)
	}
}

func wantError(t *testing.T, name string, e Entry, text string) {
	t.Helper()
	err := e.Messages(func([]byte) { t.Errorf("%s: visited a message of a bad sub-batch", name) })
	if err == nil || !strings.Contains(err.Error(), text) || e.Check(1<<30) == nil {
		t.Errorf("%s, codec %v: got %v, want an error with %q", name, e.Codec, err, text)
	}
}

func TestCut(t *testing.T) {
	for _, want := range []Entry{{Count: 1}, {Count: 1, Data: []byte("message")}, subBatch(t, Gzip, sample...),
		{Count: 65535, IsSubBatch: true, Codec: 7, UncompressedSize: 1<<31 - 1}} {
		b := encode(want)
		got, size, ok := Cut(append(b, "next"...))
		if !ok || size != len(b) || got.Count != want.Count || !bytes.Equal(encode(got), b) {
			t.Errorf("Cut(%x) = %+v, %d, %v", b, got, size, ok)
		}
		for n := range len(b) {
			if _, _, ok := Cut(b[:n]); ok {
				t.Errorf("Cut accepted the first %d bytes of %x", n, b)
			}
		}
	}
	for _, s := range []string{"7fffffff00", "80000100000001ffffffff00"} {
		if _, _, ok := Cut(testkit.Unhex(t, s)); ok {
			t.Errorf("Cut accepted %s", s)
		}
	}
}

func TestSubBatchesOfOtherPrograms(t *testing.T) {
	for _, r := range recorded {
		wantMessages(t, r.name, sampleEntry(r.codec, testkit.Unhex(t, r.data)), sample)
	}
}

func TestFormatVariants(t *testing.T) {
	data := join(sample...)
	block := make([]byte, lz4.CompressBlockBound(len(data)))
	n, err := lz4.CompressBlock(data, block, nil)
	if err != nil {
		t.Fatal(err)
	}
	wantMessages(t, "lz4 block", sampleEntry(LZ4, block[:n]), sample)
	wantMessages(t, "snappy block", sampleEntry(Snappy, snappy.Encode(nil, data)), sample)
	wantMessages(t, "lz4 as the Java client configures it",
		sampleEntry(LZ4, compress(t, LZ4, data, lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false))), sample)
	wantMessages(t, "lz4 with block checksums and a size",
		sampleEntry(LZ4, compress(t, LZ4, data, lz4.BlockChecksumOption(true),
			lz4.SizeOption(uint64(len(data))))), sample)
	for _, c := range allCodecs {
		frames := slices.Concat(compress(t, c, data[:7]), compress(t, c, data[7:]))
		wantMessages(t, "two frames of "+c.String(), sampleEntry(c, frames), sample)
	}
}

// The Java client's Commons Compress codec writes a compressed chunk even if that is larger than the
// data, as it is for encrypted or already compressed messages.
func TestSnappyChunkLargerThanItsData(t *testing.T) {
	messages := []string{strings.Repeat("x", 64<<10-4)}
	data := join(messages...)
	checksum := bits.RotateLeft32(crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)), 17) + 0xa282ead8
	chunk := binary.AppendUvarint(binary.LittleEndian.AppendUint32(nil, checksum), uint64(len(data)))
	for literal := range slices.Chunk(data, 16) {
		chunk = append(append(chunk, byte(len(literal)-1)<<2), literal...)
	}
	frame := append(binary.LittleEndian.AppendUint32([]byte(snappyMagic), uint32(len(chunk))<<8), chunk...)
	e := Entry{Count: 1, IsSubBatch: true, Codec: Snappy, UncompressedSize: len(data), Data: frame}
	wantMessages(t, "chunk of literals", e, messages)
}

func TestBadSubBatches(t *testing.T) {
	for _, c := range allCodecs {
		good := subBatch(t, c, sample...)
		for _, bad := range []struct {
			name, text string
			change     func(*Entry)
		}{
			{"count too high", "declares 4 messages but has 3", func(e *Entry) { e.Count++ }},
			{"count too low", "declares 2 messages, but 104 more bytes", func(e *Entry) { e.Count-- }},
			{"count zero", "no messages", func(e *Entry) { e.Count = 0 }},
			{"size too high", "declares 118 uncompressed bytes", func(e *Entry) { e.UncompressedSize++ }},
			{"size too low", "declares 116 uncompressed bytes", func(e *Entry) { e.UncompressedSize-- }},
			{"size far too low", " 1 uncompressed bytes", func(e *Entry) { e.UncompressedSize = 1 }},
			{"impossible size", "cannot hold", func(e *Entry) { e.UncompressedSize = MaxUncompressedSize }},
			{"size beyond the limit", "too large", func(e *Entry) { e.UncompressedSize = MaxUncompressedSize + 1 }},
			{"unknown codec", "unknown compression codec 5", func(e *Entry) { e.Codec = 5 }},
			{"trailing bytes", "sub-batch", func(e *Entry) { e.Data = append(slices.Clone(e.Data), 1) }},
			{"message too long", "message 1 extends beyond", func(e *Entry) {
				e.UncompressedSize, e.Data = 5, compress(t, c, []byte{0x80, 0, 0, 1, 0})
			}},
		} {
			e := good
			bad.change(&e)
			wantError(t, bad.name, e, bad.text)
		}
		for n := range len(good.Data) {
			wantError(t, "truncated", sampleEntry(c, good.Data[:n]), "sub-batch")
		}
		wantMessages(t, "after errors", good, sample)
	}
}

func TestChecksumsAreVerified(t *testing.T) {
	for _, r := range recorded {
		data := testkit.Unhex(t, r.data)
		at := map[Codec]int{Gzip: len(data) - 5, Snappy: len(snappyMagic) + 4, LZ4: len(data) - 1, Zstd: len(data) - 1}
		data[at[r.codec]] ^= 1
		wantError(t, r.name, sampleEntry(r.codec, data), "cannot decompress "+r.codec.String())
	}
}

func TestLegacyLZ4FramesAreRefused(t *testing.T) {
	legacy := compress(t, LZ4, join(sample[1:]...), lz4.LegacyOption(true))
	wantError(t, "legacy frame", sampleEntry(LZ4, slices.Concat(compress(t, LZ4, join(sample[0])), legacy)), "not a frame")
}

func TestMaxMessageSize(t *testing.T) {
	simple := Entry{Count: 1, Data: make([]byte, 100)}
	for _, e := range []Entry{simple, subBatch(t, None, sample...), subBatch(t, Zstd, sample...)} {
		if err := e.Check(100); err != nil {
			t.Error(err)
		}
		if err := e.Check(99); !errors.Is(err, ErrTooLarge) {
			t.Errorf("got %v, want ErrTooLarge", err)
		}
	}
}

// Zeros compress best, so they also show that no codec's maxRatio is too low.
func TestLargeSubBatches(t *testing.T) {
	for _, c := range allCodecs {
		size := 2 * smallSize
		if c == Zstd {
			size = MaxUncompressedSize
		}
		zeros := []string{string(make([]byte, size-4))}
		e := subBatch(t, c, zeros...)
		wantMessages(t, c.String(), e, zeros)
		e.UncompressedSize = 1000
		wantError(t, "understated size", e, " 1000 uncompressed bytes")
	}
}

func TestIdleDecoderKeepsNoLargeBuffer(t *testing.T) {
	for _, c := range allCodecs[1:] {
		e := subBatch(t, c, strings.Repeat("large", smallSize/4))
		d := acquireDecoder(e.UncompressedSize)
		out, err := d.decompress(c, e.Data, e.UncompressedSize)
		if err != nil {
			t.Fatal(err)
		}
		buffer := weak.Make(&out[0])
		d.release()
		if runtime.GC(); buffer.Value() != nil {
			t.Errorf("the decoder keeps the output of a large %v sub-batch", c)
		}
		runtime.KeepAlive(d)
	}
}

func TestConcurrentDecompressionsAreLimited(t *testing.T) {
	large, small := subBatch(t, Snappy, string(make([]byte, smallSize))), subBatch(t, Snappy, sample...)
	entered, proceed := make(chan struct{}, 3*cap(largeSlots)), make(chan struct{})
	var wg sync.WaitGroup
	for range cap(entered) {
		wg.Go(func() {
			if err := large.Messages(func([]byte) { entered <- struct{}{}; <-proceed }); err != nil {
				t.Error(err)
			}
		})
	}
	for range cap(largeSlots) {
		<-entered
	}
	wantMessages(t, "small sub-batch while large ones wait", small, sample)
	if len(entered) > 0 || len(largeSlots) != cap(largeSlots) {
		t.Errorf("%d decompressions exceed the limit, and %d slots are taken", len(entered), len(largeSlots))
	}
	close(proceed)
	wg.Wait()
	if n := len(smallSlots) + len(largeSlots); n != 0 {
		t.Errorf("%d slots were not released", n)
	}
}

func FuzzEntry(f *testing.F) {
	f.Add(join("message"))
	f.Add(encode(subBatch(f, None, sample...)))
	f.Add(encode(sampleEntry(Snappy, snappy.Encode(nil, join(sample...)))))
	for _, r := range recorded {
		f.Add(encode(sampleEntry(r.codec, testkit.Unhex(f, r.data))))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		e, size, ok := Cut(data)
		if !ok {
			return
		}
		if !bytes.Equal(encode(e)[1:], data[1:size]) { // the first byte has reserved bits
			t.Fatalf("Cut returned %+v and size %d", e, size)
		}
		count, total := 0, 0
		err := e.Messages(func(m []byte) { count, total = count+1, total+4+len(m) })
		if err != nil && count > 0 || err == nil && (count != e.Count || e.IsSubBatch && total != e.UncompressedSize) {
			t.Fatalf("visited %d messages of %d bytes in %+v: %v", count, total, e, err)
		}
		// A pooled decoder must not carry state from one sub-batch to the next.
		if again := e.Check(len(data) + MaxUncompressedSize); (again == nil) != (err == nil) {
			t.Fatalf("Messages returned %v, but Check returned %v", err, again)
		}
	})
}

package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// streamTest holds a stream and its expected contents.
type streamTest struct {
	t        *testing.T
	fs       *memfs.FS
	s        *Stream
	payloads map[uint64][]byte
	times    map[uint64]int64
	next     uint64
}

func newStreamTest(t *testing.T) *streamTest {
	x := &streamTest{t: t, fs: memfs.New(), payloads: map[uint64][]byte{}, times: map[uint64]int64{}, next: 1}
	x.s = x.open()
	return x
}

func (x *streamTest) open() *Stream {
	x.t.Helper()
	s, err := openStream(x.fs, false)
	if err != nil {
		x.t.Fatal(err)
	}
	return s
}

func openStream(fsys FS, salvage bool) (*Stream, error) {
	all, err := OpenStreams(fsys, salvage, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	files, err := all.Open(7, false)
	if err != nil {
		return nil, err
	}
	return files.(*Stream), nil
}

// messagePrefixSize is the size of the length and the timestamp before each message of a chunk.
const messagePrefixSize = 12

// appendMessages appends messages from the number first on, in chunks of up to 256 KiB.
func appendMessages(s stream.Files, first uint64, begin bool, ms []int64, sizes []uint32, payloads []byte) error {
	var chunks []stream.Chunk
	for i, size := range sizes {
		offset := first - 1 + uint64(i)
		if i == 0 || len(chunks[len(chunks)-1].Data)+int(size) > 256<<10 {
			chunks = append(chunks, stream.Chunk{Page: stream.Page{Offset: offset}, Oldest: ms[i]})
		}
		c := &chunks[len(chunks)-1]
		c.Data = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(c.Data, size), uint64(ms[i]))
		c.Data, payloads = append(c.Data, payloads[:size]...), payloads[size:]
		c.End, c.Newest = offset+1, ms[i]
	}
	return s.Append(chunks, begin)
}

// readMessages visits the messages from the number from to the end of its chunk. next is the number of
// the first message that it neither visited nor found corrupt.
func readMessages(
	s stream.Files, from uint64, visit func(seq uint64, ms int64, payload []byte),
) (next uint64, err error) {
	p, err := s.Read(from-1, new([]byte))
	for b := range p.Batches() {
		if b.Offset+1 >= from {
			visit(b.Offset+1, b.Time, b.Data)
		}
	}
	return max(p.End+1, from), err
}

// fileStarts returns the number of the first message of each file, and that of the next message.
func fileStarts(s stream.Files) (firsts []uint64, next uint64) {
	next = 1
	for _, g := range s.Segments() {
		firsts, next = append(firsts, g.Start+1), g.End+1
	}
	return firsts, next
}

// append adds n messages of the given size. The timestamp of each is 1000 times its number.
func (x *streamTest) append(n, size int, begin bool) error {
	var ms []int64
	var sizes []uint32
	var all []byte
	first := x.next
	for range n {
		p := bytes.Repeat(fmt.Appendf(nil, "%d.", x.next), size)[:size]
		x.payloads[x.next], x.times[x.next] = p, int64(x.next)*1000
		ms, sizes, all = append(ms, int64(x.next)*1000), append(sizes, uint32(size)), append(all, p...)
		x.next++
	}
	err := appendMessages(x.s, first, begin, ms, sizes, all)
	if err != nil {
		x.next = first
	}
	return err
}

func (x *streamTest) mustAppend(n, size int, begin bool) {
	x.t.Helper()
	if err := x.append(n, size, begin); err != nil {
		x.t.Fatal(err)
	}
}

// check reads and verifies all messages, starting at number from.
func (x *streamTest) check(s *Stream, from uint64) {
	x.t.Helper()
	seq := from
	for seq < x.next {
		next, err := readMessages(s, seq, func(n uint64, ms int64, payload []byte) {
			if n != seq || ms != x.times[n] || !bytes.Equal(payload, x.payloads[n]) {
				x.t.Fatalf("message %d at %d, want %d", n, ms, seq)
			}
			seq++
		})
		if err != nil || next != seq {
			x.t.Fatalf("read from %d: next %d, %v", seq, next, err)
		}
	}
	unexpected := func(uint64, int64, []byte) { x.t.Fatal("visited a message after the last") }
	if next, err := readMessages(s, x.next, unexpected); next != x.next || err != nil {
		x.t.Fatal(next, err)
	}
}

func TestStreamRoundTrip(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(3, 10, true)
	x.mustAppend(2000, 300, false) // several chunks
	x.mustAppend(5, 10, true)
	x.mustAppend(1, 600<<10, false)
	x.mustAppend(1, 0, false) // a lost message
	for range 2 {
		for _, from := range []uint64{1, 2, 4, 1500, 2003, 2004, 2009, 2010} {
			x.check(x.s, from)
		}
		for _, seq := range []uint64{1, 2, 3, 4, 999, 2003, 2004, 2010} {
			for _, ms := range []int64{int64(seq)*1000 - 500, int64(seq) * 1000} {
				offset, found, err := x.s.ChunkAtTime(ms, 0)
				p, _ := x.s.Read(offset, new([]byte))
				if !found || err != nil || p.Offset != offset || seq <= p.Offset || seq > p.End {
					t.Fatalf("ChunkAtTime(%d): %d to %d, %v", ms, offset, p.End, err)
				}
			}
		}
		if _, found, err := x.s.ChunkAtTime(1<<60, 0); found || err != nil {
			t.Fatal(found, err)
		}
		if all := x.s.Segments(); len(all) != 2 || all[0].Newest != 2003000 || all[1].Start != 2003 ||
			all[1].End != 2010 || all[1].Oldest != 2004000 || all[1].Newest != 2010000 {
			t.Fatalf("%+v", all)
		}
		x.s = x.open()
	}
	if err := x.append(1, 1, false); err != nil {
		t.Fatal(err)
	}
	x.next = 5
	if err := x.append(1, 1, false); err == nil {
		t.Fatal("a message was appended twice")
	}
}

func TestStreamTrim(t *testing.T) {
	x := newStreamTest(t)
	for range 4 {
		x.mustAppend(10, 10, true)
	}
	for _, c := range []struct {
		first uint64
		files int
	}{{10, 4}, {11, 3}, {30, 2}, {31, 1}, {40, 1}, {^uint64(0), 0}} {
		if err := x.s.Trim(c.first - 1); err != nil {
			t.Fatal(err)
		}
		names, _ := x.fs.ReadDir(streamDir)
		if len(names) != c.files {
			t.Fatalf("%d files before %d, want %d", len(names), c.first, c.files)
		}
		if c.files > 0 {
			x.check(x.open(), uint64(41-10*c.files))
		}
	}
}

// Retention has removed some messages before they reached the files.
func TestStreamGap(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(10, 10, true)
	x.next = 21
	x.mustAppend(10, 10, false)
	for range 2 {
		var got []uint64
		_, err := readMessages(x.s, 11, func(seq uint64, _ int64, _ []byte) { got = append(got, seq) })
		if err != nil || len(got) != 10 || got[0] != 21 {
			t.Fatal(got, err)
		}
		x.s = x.open()
	}
}

// The power fails at each call in turn. Every successful Append must survive, and all recovered
// messages must be intact.
//
//tier:slow
func TestStreamPowerCut(t *testing.T) {
	work := func(x *streamTest) (confirmed uint64) {
		for i := range 6 {
			if x.append(3, 50+i%3*100_000, i%2 == 0) != nil { // some appends span several chunks
				return x.next
			}
		}
		return x.next
	}
	calls := func() int {
		x := newStreamTest(t)
		work(x)
		return x.fs.Calls()
	}()
	for cut := 1; cut <= calls; cut++ {
		x := newStreamTest(t)
		x.fs.SetFault(func(call int, _, _ string) error {
			if call == cut {
				return memfs.ErrPowerCut
			}
			return nil
		})
		confirmed := work(x)
		for seed := range uint64(4) {
			y := *x
			y.payloads, y.times = maps.Clone(x.payloads), maps.Clone(x.times)
			y.fs = x.fs.Crash(rand.New(rand.NewPCG(seed, uint64(cut))))
			y.s = y.open()
			_, y.next = fileStarts(y.s)
			if y.next < confirmed {
				t.Fatalf("cut at %d, seed %d: the stream ends at %d, want %d at least", cut, seed, y.next, confirmed)
			}
			y.check(y.s, 1)
			y.mustAppend(3, 10, false)
			y.check(y.open(), 1)
		}
	}
}

// After an error the same messages can be appended again.
func TestStreamFailedAppend(t *testing.T) {
	for _, op := range []string{"create", "write", "sync", "truncate", "syncdir"} {
		x := newStreamTest(t)
		x.mustAppend(10, 100, true)
		for _, begin := range []bool{false, true, false} {
			failed := false
			x.fs.SetFault(func(_ int, have, _ string) error {
				if have == op && !failed {
					failed = true
					return errors.New("not now")
				}
				return nil
			})
			if err := x.append(10, 100, begin); err != nil {
				x.mustAppend(10, 100, begin)
			}
			x.fs.SetFault(nil)
			x.check(x.s, 1)
			x.check(x.open(), 1)
		}
	}
}

// A failed append may leave a partial new file. If retention removes its messages before the next
// append, another file follows it, and recovery must not report corruption.
func TestStreamAppendAfterFailure(t *testing.T) {
	for _, op := range []string{"create", "write", "sync", "syncdir"} {
		t.Run(op, func(t *testing.T) {
			x := newStreamTest(t)
			x.mustAppend(10, 100, true)
			failed := false
			x.fs.SetFault(func(_ int, have, name string) error {
				if failed || have != op || name == streamName(7, 1) {
					return nil
				}
				failed = true
				return errors.New("not now")
			})
			if x.append(10, 100, true) == nil {
				t.Fatal("the append did not fail")
			}
			x.next += 5
			x.mustAppend(10, 100, true)
			x.check(x.open(), 16)
		})
	}
}

// After a failed fsync, the page cache may return data that never reaches the disk, and a later fsync
// succeeds. A restarted process must not find such messages, because it would release them in the log.
func TestStreamFailedSyncLeavesNoMessages(t *testing.T) {
	for _, existing := range []int{0, 10} {
		x := newStreamTest(t)
		x.mustAppend(existing, 100, true)
		x.fs.SetFault(func(_ int, op, _ string) error {
			if op == "sync" {
				return errors.New("I/O error")
			}
			return nil
		})
		if x.append(10, 100, false) == nil {
			t.Fatal("the append did not fail")
		}
		x.fs.SetFault(nil)
		if _, next := fileStarts(x.open()); next != x.next {
			t.Errorf("the files end at message %d, want %d", next, x.next)
		}
	}
}

// Appends must not fail forever after something else has deleted the newest file.
func TestStreamAppendAfterFileIsDeleted(t *testing.T) {
	for _, begin := range []bool{false, true} {
		x := newStreamTest(t)
		x.mustAppend(10, 100, true)
		if err := x.fs.Remove(streamName(7, 1)); err != nil {
			t.Fatal(err)
		}
		if x.append(10, 100, begin) == nil {
			t.Fatal("the missing file is not reported")
		}
		x.mustAppend(10, 100, begin)
		if _, err := x.s.Read(0, new([]byte)); !stream.IsCorrupt(err) {
			t.Fatalf("reading the missing file: %v", err)
		}
		x.check(x.open(), 11)
	}
}

// A process that is killed leaves its last append in the page cache. The next one releases those
// messages in the log, so they must survive a power cut from then on.
func TestStreamOpenSyncsLastAppend(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(10, 100, true)
	written, running := make([]byte, x.s.last().size), memfs.New()
	from, _ := x.fs.OpenFile(streamName(7, 1), false)
	to, _ := running.OpenFile(streamName(7, 1), true)
	_, _ = from.ReadAt(written, 0)
	_, _ = to.WriteAt(written, 0)
	x.fs = running
	x.open()
	for seed := range uint64(20) {
		x.fs = running.Crash(rand.New(rand.NewPCG(seed, 0)))
		if _, next := fileStarts(x.open()); next != x.next {
			t.Fatalf("seed %d: the stream ends at %d", seed, next)
		}
	}
}

// A crash may tear the only append to a file. The empty file must not stay, because the next append
// may start at later messages.
func TestStreamFirstAppendTorn(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(10, 100, true)
	x.mustAppend(10, 100, true)
	flipBit(t, x.fs, streamName(7, 11), streamHeaderSize+chunkHeaderSize)
	x.s = x.open()
	if next, err := readMessages(x.s, 11, nil); next != 11 || err != nil {
		t.Fatal(next, err)
	}
	x.next = 31
	x.mustAppend(10, 100, false)
	x.check(x.open(), 31)
}

// A corrupt header in the newest file counts as a torn write only if the file has a single append.
func TestStreamCorruptHeader(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(10, 100, true)
	x.mustAppend(10, 100, false)
	flipBit(t, x.fs, streamName(7, 1), 5)
	if _, err := openStream(x.fs, false); !errors.As(err, new(*CorruptionError)) {
		t.Errorf("error is %v", err)
	}
	if names, _ := x.fs.ReadDir(streamDir); len(names) != 1 {
		t.Error("the file was removed")
	}
}

// After one recovery with salvage, later recoveries succeed without it.
func TestStreamSalvage(t *testing.T) {
	for _, tt := range []struct {
		name       string
		corruption int64 // offset to corrupt in the second file, whose trailer is corrupted too
		want       []uint64
	}{
		{"header", 1, []uint64{1, 31}},
		{"first chunk", streamHeaderSize, []uint64{1, 31}},
		{"second chunk", streamHeaderSize + chunkHeaderSize + 10*(messagePrefixSize+100), []uint64{1, 11, 31}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			x := newStreamTest(t)
			x.mustAppend(10, 100, true)
			x.mustAppend(10, 100, true)
			x.mustAppend(10, 100, false)
			x.mustAppend(10, 100, true)
			name := streamName(7, 11)
			f, err := x.fs.OpenFile(name, false)
			if err != nil {
				t.Fatal(err)
			}
			size, _ := f.Size()
			flipBit(t, x.fs, name, size-1)
			flipBit(t, x.fs, name, tt.corruption)
			if _, err := openStream(x.fs, false); !errors.As(err, new(*CorruptionError)) {
				t.Fatalf("error is %v", err)
			}
			for _, salvage := range []bool{true, false} {
				s, err := openStream(x.fs, salvage)
				if err != nil {
					t.Fatal(err)
				}
				if firsts, _ := fileStarts(s); !slices.Equal(firsts, tt.want) {
					t.Errorf("files begin with messages %v, want %v", firsts, tt.want)
				}
				x.check(s, 31)
			}
		})
	}
}

// Few chunk tables of sealed files are in memory, whatever is read and trimmed.
func TestStreamCachesFewChunkTables(t *testing.T) {
	x := newStreamTest(t)
	for range 40 {
		x.mustAppend(10, 100, true)
	}
	for first := uint64(1); first < 60; first += 10 {
		x.check(x.s, first+10)
		if err := x.s.Trim(first + 9); err != nil {
			t.Fatal(err)
		}
	}
	loaded := 0
	for _, f := range x.s.files {
		if f.sealed && f.chunks != nil {
			loaded++
		}
	}
	if loaded > maxLoadedTables {
		t.Errorf("the chunks of %d sealed files are in memory", loaded)
	}
}

// Corruption is reported with its file and offset, and the messages after it stay readable.
func TestStreamCorruption(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(2000, 300, true)
	x.mustAppend(2000, 300, true)
	name := streamName(7, 1)
	file, err := x.fs.OpenFile(name, false)
	if err != nil {
		t.Fatal(err)
	}
	flip := func(at int64) {
		b := make([]byte, 1)
		if _, err := file.ReadAt(b, at); err != nil {
			t.Fatal(err)
		}
		b[0] ^= 1
		if _, err := file.WriteAt(b, at); err != nil {
			t.Fatal(err)
		}
	}
	size, _ := file.Size()
	flip(size - sealTrailerSize - 5) // the chunk table, which can be rebuilt from the chunks
	x.check(x.open(), 1)
	flip(1000)
	s := x.open()
	next, err := readMessages(s, 1, func(uint64, int64, []byte) { t.Fatal("visited a message of a corrupt chunk") })
	var corruption *CorruptionError
	if !errors.As(err, &corruption) || corruption.File != name || corruption.Offset != streamHeaderSize ||
		next < 2 || next > 2000 {
		t.Fatal(next, err)
	}
	x.check(s, next)
	flip(streamHeaderSize + 2) // the chunk header
	if next, err = readMessages(x.open(), 1, nil); !errors.As(err, &corruption) || next != 2001 {
		t.Fatal(next, err) // the chunk table is corrupt too
	}
	flip(0)
	flip(size - 1)
	if _, err := openStream(x.fs, false); !errors.As(err, &corruption) {
		t.Fatal(err)
	}
	s, err = openStream(x.fs, true)
	if err != nil {
		t.Fatal(err)
	}
	x.check(s, 2001)
}

func TestStreamsLeftUnopened(t *testing.T) {
	fsys := OS(t.TempDir())
	all, err := OpenStreams(fsys, false, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []uint64{3, 1, 2} {
		s, err := all.Open(id, false)
		if err == nil {
			err = appendMessages(s, 1, true, []int64{5}, []uint32{1}, []byte("x"))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if all, err = OpenStreams(fsys, false, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	s, err := all.Open(2, false)
	if err != nil || fmt.Sprint(all.Unopened()) != "[1 3]" {
		t.Fatal(all.Unopened(), err)
	}
	if err := s.Trim(^uint64(0)); err != nil {
		t.Fatal(err)
	}
	if _, err := readMessages(s, 1, nil); err != nil {
		t.Fatal(err)
	}
	if _, _, ok := parseStreamName("0000000000000003-0000000000000001.sex"); ok {
		t.Fatal("parseStreamName accepted a wrong extension")
	}
	if _, err := os.Stat("stream"); err == nil {
		t.Fatal("files were created outside the data directory")
	}
}

// Opening and reading a file with any contents terminates without a panic.
func FuzzStream(f *testing.F) {
	x := newStreamTest(&testing.T{})
	x.mustAppend(5, 10, true)
	grab := func(first uint64) []byte {
		file, _ := x.fs.OpenFile(streamName(7, first), false)
		size, _ := file.Size()
		b := make([]byte, size)
		file.ReadAt(b, 0)
		return b
	}
	f.Add(grab(1))
	x.mustAppend(5, 10, true)
	f.Add(grab(1))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		fsys := memfs.New()
		file, _ := fsys.OpenFile(streamName(7, 1), true)
		file.WriteAt(b, 0)
		s, err := openStream(fsys, false)
		if err != nil {
			return
		}
		for seq := uint64(1); ; {
			next, err := readMessages(s, seq, func(uint64, int64, []byte) {})
			if next <= seq || err != nil && next == 0 {
				break
			}
			seq = next
		}
		s.ChunkAtTime(2000, 0)
		_, n := fileStarts(s)
		if appendMessages(s, n, false, []int64{1}, []uint32{1}, []byte("x")) == nil {
			seen := false
			readMessages(s, n, func(seq uint64, _ int64, _ []byte) { seen = seen || seq == n })
			if !seen {
				t.Fatalf("message %d cannot be read back", n)
			}
		}
	})
}

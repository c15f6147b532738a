package persistence

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// flipBit flips one bit of a file.
func flipBit(t testing.TB, fs FS, name string, off int64) {
	t.Helper()
	f, err := fs.OpenFile(name, false)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	if _, err := f.ReadAt(b[:], off); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 1 << (off % 8)
	if _, err := f.WriteAt(b[:], off); err != nil {
		t.Fatal(err)
	}
}

// segmentsOf returns the names of the segments, oldest first.
func segmentsOf(t testing.TB, m *memfs.FS) []string {
	t.Helper()
	names, err := m.ReadDir(logDir)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, n := range names {
		if _, isSpare, ok := parseName(n); ok && !isSpare {
			out = append(out, logDir+"/"+n)
		}
	}
	return out
}

// writeBatches writes n batches of two messages each. It returns the file system as a process kill
// would leave it, the name of the segment, and the end offset of each batch.
func writeBatches(t testing.TB, n int) (fs *memfs.FS, name string, ends []uint32) {
	t.Helper()
	fs = memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 32 << 10, SyncInterval: time.Hour}) // only await ends a batch
	for i := range uint64(n) {
		w.publish([]uint64{1, 2*i + 1}, 0, "", 40)
		await(t, l, w.publish([]uint64{1, 2*i + 2}, 0, "12345678", 60))
		ends = append(ends, offsetOf(l.Durable()))
	}
	fs = fs.CloneSynced()
	l.Close()
	return fs, segmentName(1), ends
}

// countRecoveredBatches opens the log and returns the number of complete batches, or -1 if Open
// reports corruption. Any other outcome fails the test.
func countRecoveredBatches(t testing.TB, fs *memfs.FS, o Options) int {
	t.Helper()
	w := newOwner()
	o.FS, o.Owner, o.SegmentSize = fs, w, 32<<10
	l, err := Open(o)
	if bad := (*CorruptionError)(nil); errors.As(err, &bad) {
		return -1
	}
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	w.log = l
	n := len(w.live) / 2
	for i := range uint64(n) * 2 {
		if _, ok := w.live[pair{1, i + 1}]; !ok || len(w.live) != 2*n {
			t.Fatalf("not a whole number of batches from the first on: %v", w.entries())
		}
	}
	w.check(t)
	return n
}

func TestBitFlips(t *testing.T) {
	const n = 5
	fs, name, ends := writeBatches(t, n)
	if got := countRecoveredBatches(t, fs.CloneSynced(), Options{}); got != n {
		t.Fatalf("%d batches without corruption, want %d", got, n)
	}
	for off := uint32(0); off < ends[n-1]; off++ {
		if off == 40 {
			off = segHeaderSize
		}
		m := fs.CloneSynced()
		flipBit(t, m, name, int64(off))
		got := countRecoveredBatches(t, m, Options{})
		switch {
		case off < 36, off >= segHeaderSize && off < ends[n-2]:
			if got != -1 {
				t.Errorf("offset %d: opened with %d batches, want a CorruptionError", off, got)
			}
		case off >= segHeaderSize:
			if got != n-1 {
				t.Errorf("offset %d in the last batch: %d batches, want %d", off, got, n-1)
			}
		}
	}
}

func TestTornTail(t *testing.T) {
	const n = 4
	fs, name, ends := writeBatches(t, n)
	for cut := ends[1]; cut <= ends[n-1]; cut += testkit.Size[uint32](1, 3, 17) {
		want := 2
		for want < n && cut >= ends[want] {
			want++
		}
		for _, how := range []string{"zeros", "short", "noise"} {
			m := fs.CloneSynced()
			f := m.Names[name]
			switch how {
			case "zeros":
				f.Write(make([]byte, ends[n-1]-cut), int64(cut))
			case "short":
				f.Resize(int64(cut))
			case "noise":
				f.Write([]byte(strings.Repeat("\xa5", int(ends[n-1]-cut))), int64(cut))
			}
			if got := countRecoveredBatches(t, m, Options{}); got != want {
				t.Fatalf("%s from %d: %d batches, want %d", how, cut, got, want)
			}
			if got := countRecoveredBatches(t, m, Options{}); got != want {
				t.Fatalf("%s from %d: %d batches after the second recovery, want %d", how, cut, got, want)
			}
		}
	}
}

// stopWorkers stops the log's goroutines, so that a test can run the committer's rounds itself.
func stopWorkers(l *Log) *committer {
	close(l.work.stop)
	l.work.wg.Wait()
	return l.work.committer
}

// writeUnsynced makes the committer write all appends without syncing them.
func writeUnsynced(l *Log) {
	l.mu.Lock()
	l.closeBatchLocked()
	l.mu.Unlock()
	l.work.committer.runRound(false)
}

// Unsynced batches may reach the disk in any order, so the log ends at the first one that is
// missing. A missing batch that had been synced is corruption.
func TestMissingBatchIsCorruptionOnlyIfSynced(t *testing.T) {
	tests := []struct {
		name   string
		synced int // batches synced before the others are written
		hole   int // batch that did not reach the disk
		want   int
	}{
		{"unsynced batch missing", 2, 3, 3},
		{"first unsynced batch missing", 2, 2, 2},
		{"last batch missing", 2, 4, 4},
		{"synced batch missing", 2, 1, -1},
		{"first batch missing", 2, 0, -1},
		{"nothing synced, first missing", 0, 0, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			fs := memfs.New()
			l, w := open(t, Options{FS: fs, SegmentSize: 32 << 10})
			c := stopWorkers(l)
			ends := []uint32{segHeaderSize}
			for i := range uint64(5) {
				w.publish([]uint64{1, 2*i + 1}, 0, "", 40)
				w.publish([]uint64{1, 2*i + 2}, 0, "", 40)
				if int(i) < tt.synced {
					c.runRound(true)
				} else {
					writeUnsynced(l)
				}
				ends = append(ends, offsetOf(l.end))
			}
			m := fs.CloneSynced()
			m.Names[segmentName(1)].Write(make([]byte, ends[tt.hole+1]-ends[tt.hole]), int64(ends[tt.hole]))
			if got := countRecoveredBatches(t, m, Options{}); got != tt.want {
				t.Errorf("%d batches, want %d", got, tt.want)
			}
		})
	}
}

// fillSegments fills several segments with 600 live messages.
func fillSegments(t testing.TB) (*memfs.FS, *owner) {
	t.Helper()
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
	for i := uint64(1); i <= 600; i++ {
		w.publish([]uint64{1, i}, 0, "", 100)
		if i%50 == 0 {
			await(t, l, everything)
		}
	}
	await(t, l, everything)
	fs = fs.CloneSynced()
	l.Close()
	return fs, w
}

func TestCorruptSegments(t *testing.T) {
	base, _ := fillSegments(t)
	names := segmentsOf(t, base)
	if len(names) < 5 {
		t.Fatalf("only %d segments", len(names))
	}
	tests := []struct {
		name       string
		corruption func(m *memfs.FS)
		reason     string // expected in the error; empty if Open must succeed
		minimum    int    // minimum number of messages that Salvage must recover
	}{
		{"sealed segment missing", func(m *memfs.FS) { delete(m.Names, names[2]) }, "missing", 450},
		{"header of a sealed segment", func(m *memfs.FS) { flipBit(t, m, names[1], 3) }, "header", 450},
		{"version of a segment", func(m *memfs.FS) {
			b := newSegmentHeader(2, 9, 1)
			b[8] = 2
			sum := checksum(b[:32])
			b[32], b[33], b[34], b[35] = byte(sum), byte(sum>>8), byte(sum>>16), byte(sum>>24)
			m.Names[names[1]].Write(b, 0)
		}, "version 2", 450},
		{"segment under the wrong name", func(m *memfs.FS) { m.Names[names[2]] = m.Names[names[1]] }, "number", 450},
		{"trailer of a sealed segment", func(m *memfs.FS) { flipBit(t, m, names[1], m.Names[names[1]].Size-5) }, "", 600},
		{"footer of a sealed segment", func(m *memfs.FS) { flipBit(t, m, names[1], m.Names[names[1]].Size-trailerSize-3) }, "", 600},
		{"footer and a record", func(m *memfs.FS) {
			flipBit(t, m, names[1], m.Names[names[1]].Size-5)
			flipBit(t, m, names[1], segHeaderSize+200)
		}, "synced is corrupt", 450},
		{"footer and the last records", func(m *memfs.FS) {
			f := m.Names[names[1]]
			f.Write(make([]byte, f.Size-segHeaderSize-5000), segHeaderSize+5000)
		}, "records are missing between", 450},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m := base.CloneSynced()
			tt.corruption(m)
			w := newOwner()
			l, err := Open(Options{FS: m, Owner: w, SegmentSize: 16 << 10})
			if tt.reason == "" {
				if err != nil {
					t.Fatal(err)
				}
				l.Close()
			} else if bad := (*CorruptionError)(nil); !errors.As(err, &bad) ||
				!strings.Contains(err.Error(), tt.reason) {
				t.Fatalf("error is %v, want one with %q", err, tt.reason)
			}
			checkSalvage(t, m, tt.minimum, tt.reason != "")
		})
	}
}

// checkSalvage opens a corrupt log with Salvage, appends to it, and reopens it without Salvage.
func checkSalvage(t *testing.T, m *memfs.FS, minimum int, corrupt bool) {
	t.Helper()
	l, w := open(t, Options{FS: m, SegmentSize: 16 << 10, Salvage: true})
	if n := len(w.live); n < minimum {
		t.Errorf("%d messages salvaged, want %d at least", n, minimum)
	}
	if got := l.Stats().Salvaged > 0; got != corrupt {
		t.Errorf("Stats.Salvaged > 0 is %v", got)
	}
	w.mu.Lock()
	w.check(t)
	n := len(w.live)
	w.mu.Unlock()
	for i := range uint64(300) {
		w.publish([]uint64{2, i}, 0, "", 100)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l, w = open(t, Options{FS: m, SegmentSize: 16 << 10})
	defer l.Close()
	if len(w.live) != n+300 {
		t.Errorf("%d messages after a restart, want %d", len(w.live), n+300)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.check(t)
}

// A stray file has the name of a segment with a very high number. Salvage must not fill the gap
// before it with placeholders.
func TestSalvageIgnoresStraySegmentFile(t *testing.T) {
	m, w := fillSegments(t)
	name := segmentName(1 << 40)
	if err := writeFile(m, name, []byte("not a segment")); err != nil {
		t.Fatal(err)
	}
	_, err := Open(Options{FS: m, Owner: newOwner()})
	if !errors.As(err, new(*CorruptionError)) || !strings.Contains(err.Error(), name) {
		t.Errorf("error is %v", err)
	}
	for _, salvage := range []bool{true, false} {
		l, again := open(t, Options{FS: m, Salvage: salvage})
		if len(again.live) != len(w.live) {
			t.Errorf("%d messages, want %d", len(again.live), len(w.live))
		}
		l.Close()
	}
}

// countingFS counts the bytes read from a file system.
type countingFS struct {
	FS
	n *atomic.Int64
}

type countingFile struct {
	File
	n *atomic.Int64
}

func (r countingFS) OpenFile(name string, create bool) (File, error) {
	f, err := r.FS.OpenFile(name, create)
	return countingFile{f, r.n}, err
}

func (f countingFile) ReadAt(b []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(b, off)
	f.n.Add(int64(n))
	return n, err
}

// To resume after a corrupt batch, Salvage searches for all later COMMIT records. It must read the
// segment only a few times, not once per record.
func TestSalvageReadVolumeIsBounded(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 8 << 20})
	const n = 2000
	for i := range uint64(n) {
		await(t, l, w.publish([]uint64{1, i}, 0, "", 1000))
	}
	fs = fs.CloneSynced()
	l.Close()
	name := segmentsOf(t, fs)[1]
	flipBit(t, fs, name, segHeaderSize+100)
	size := fs.Names[name].Size
	r := countingFS{fs, new(atomic.Int64)}
	l, w = open(t, Options{FS: r, Salvage: true})
	defer l.Close()
	if len(w.live) != n-1 {
		t.Errorf("%d messages, want %d", len(w.live), n-1)
	}
	if r.n.Load() > 10*size {
		t.Errorf("%d bytes were read for a segment of %d", r.n.Load(), size)
	}
}

// Stale batches in a recycled file are never mistaken for part of the log.
func TestRecycledSegmentIgnoresStaleBatches(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
	for i := uint64(1); oldestSegment(l) < 3; i++ {
		w.publish([]uint64{1, i}, 0, "", 100)
		w.settle(1, i, i)
		await(t, l, w.publish([]uint64{1, 1 << 40}, 0, "", 10))
		w.settle(1, 1<<40, 1<<40)
		await(t, l, everything)
	}
	await(t, l, w.publish([]uint64{2, 1}, 0, "", 100))
	m := fs.CloneSynced()
	l.Close()
	names := segmentsOf(t, m)
	stale := 0
	for _, name := range names {
		f := m.Names[name]
		b := make([]byte, f.Size)
		f.Read(b, 0)
		stale += strings.Count(string(b), "1/")
	}
	if stale == 0 {
		t.Fatal("no segment was recycled")
	}
	l, w = open(t, Options{FS: m, SegmentSize: 16 << 10})
	defer l.Close()
	if fmt.Sprint(w.entries()) != "[{2 1}]" {
		t.Errorf("live messages are %v, want 2/1 only", w.entries())
	}
}

// Whatever is corrupted, recovery terminates without a panic and finds only messages that were
// published.
//
//tier:slow
func TestRandomCorruption(t *testing.T) {
	base, published := fillSegments(t)
	rng := rand.New(rand.NewPCG(7, 7))
	for range testkit.Size(300, 150, 20) {
		m := base.CloneSynced()
		names := segmentsOf(t, m)
		for range 1 + rng.IntN(3) {
			f := m.Names[names[rng.IntN(len(names))]]
			b := make([]byte, 1+rng.IntN(64))
			for i := range b {
				b[i] = byte(rng.Uint32())
			}
			f.Write(b, rng.Int64N(f.Size-64))
		}
		w := newOwner()
		l, err := Open(Options{FS: m, Owner: w, SegmentSize: 16 << 10, Salvage: rng.IntN(2) == 0})
		if err != nil {
			if bad := (*CorruptionError)(nil); !errors.As(err, &bad) {
				t.Fatal(err)
			}
			continue
		}
		for p := range w.live {
			if _, ok := published.live[p]; !ok {
				t.Fatalf("%v was never published", p)
			}
		}
		l.Close()
	}
}

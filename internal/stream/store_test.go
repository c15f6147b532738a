package stream_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// node is a Stores with its files.
type node struct {
	*stream.Stores
	t       *testing.T
	fs      *memfs.FS
	blocked atomic.Bool
}

func newNode(t *testing.T, fs *memfs.FS, flushBytes int) *node {
	t.Helper()
	n, logger := &node{t: t, fs: fs}, slog.New(slog.DiscardHandler)
	dir, err := persistence.OpenStreams(fs, false, logger)
	if err != nil {
		t.Fatal(err)
	}
	n.Stores = stream.NewStores(stream.Options{Directory: dir, FlushBytes: flushBytes, Logger: logger,
		OnBlocked: n.blocked.Store})
	t.Cleanup(n.Close)
	return n
}

func (n *node) open(id uint64) *stream.Store {
	n.t.Helper()
	s, err := n.Open(id, stream.Name{}, false)
	if err != nil {
		n.t.Fatal(err)
	}
	return s
}

func (n *node) files() []string {
	names, _ := n.fs.ReadDir("stream")
	return names
}

// batchAt returns a batch whose data and time follow from its offset.
func batchAt(offset uint64, count uint32, size int) *stream.Record {
	b := stream.Batch{Offset: offset, Time: int64(offset) + 1, Count: count, Entries: 1, Format: stream.FormatEntries,
		Data: fmt.Appendf(nil, "%0*d", size, offset)}
	return new(b.Record(nil))
}

// add appends and commits n batches of ten messages.
func add(t *testing.T, s *stream.Store, n, size int) {
	t.Helper()
	for range n {
		end := s.Status().End
		if err := s.Append(batchAt(end, 10, size)); err != nil {
			t.Fatal(err)
		}
		s.Commit(end + 10)
	}
}

// offsetsFrom reads and checks all intact, committed batches from offset on, and returns their offsets.
func offsetsFrom(t *testing.T, s *stream.Store, offset uint64) (offsets []uint64) {
	t.Helper()
	var buf []byte
	for {
		p, err := s.Read(offset, &buf)
		if damage, ok := errors.AsType[stream.DamageError](err); ok {
			offset = damage.End
			continue
		}
		if err != nil || !p.Valid() {
			t.Fatalf("offset %d: %+v, %v", offset, p, err)
		}
		if p.Empty() {
			return offsets
		}
		for b := range p.Batches() {
			want := batchAt(b.Offset, b.Count, len(b.Data))
			if string(b.Data) != string(want.Body) || b.Time != want.Time {
				t.Fatalf("offset %d has other data", b.Offset)
			}
			offsets = append(offsets, b.Offset)
		}
		offset = p.End
	}
}

// TestStoreAgainstModel appends, commits, trims and flushes at random, and reads from any offset.
//
//tier:slow
func TestStoreAgainstModel(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := newNode(t, memfs.New(), 20_000).open(1)
		if seed%4 == 0 {
			s = stream.NewMemoryStore()
		}
		s.SetLimits(stream.Limits{SegmentBytes: 10_000 << (seed % 7)})
		bounds, start, committed := []uint64{0}, 0, 0 // bounds[i] is the offset of batch i
		for range 400 {
			switch n := random.IntN(20); {
			case n < 10:
				r := batchAt(bounds[len(bounds)-1], 1+random.Uint32N(50), 8+random.IntN(1<<random.IntN(16)))
				if err := errors.Join(s.Append(r), s.Append(r)); err != nil { // the second call does nothing
					t.Fatal(err)
				}
				bounds = append(bounds, r.Offset+uint64(r.Count))
			case n < 14:
				committed += random.IntN(len(bounds) - committed)
				s.Commit(bounds[committed])
			case n == 14 && committed > start:
				start += random.IntN(committed - start)
				s.Trim(bounds[start])
			case n == 15:
				if err := s.Flush(); err != nil || s.Status().Flushed > bounds[committed] {
					t.Fatalf("seed %d: %+v, %v", seed, s.Status(), err)
				}
			case committed > 0:
				i := random.IntN(committed)
				offset := bounds[i] + random.Uint64N(bounds[i+1]-bounds[i])
				if got := offsetsFrom(t, s, offset); !slices.Equal(got, bounds[max(i, start):committed]) {
					t.Fatalf("seed %d: from %d: %v, want %v", seed, offset, got, bounds[max(i, start):committed])
				}
				got, err := s.OffsetAtTime(t.Context(), int64(bounds[i])+1)
				if got != bounds[max(i, start)] || err != nil {
					t.Fatalf("seed %d: offset at the time of %d: %d, %v", seed, bounds[i], got, err)
				}
			}
		}
	}
}

func TestNextWaitsForCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, results := stream.NewMemoryStore(), make(chan string, 1)
		next := func(next func(context.Context, uint64, *[]byte) (stream.Page, error), offset uint64) {
			go func() {
				p, err := next(t.Context(), offset, new([]byte))
				results <- fmt.Sprint(p.Offset, p.End, err)
			}()
			synctest.Wait()
		}
		expect := func(want string) {
			t.Helper()
			if got := <-results; got != want {
				t.Fatalf("%s, want %s", got, want)
			}
		}
		_ = s.Append(batchAt(0, 10, 8))
		if next(s.Next, 3); len(results) > 0 || !s.WantsCommit() {
			t.Fatal("the reader does not wait for the commit")
		}
		s.Commit(10)
		expect("0 10 <nil>")
		next(stream.Follower{Store: s}.Next, 10)
		s.Suspend(true)
		expect("0 0 " + stream.ErrUnavailable.Error())
		next(s.Next, 10)
		s.Delete()
		expect("0 0 " + stream.ErrDeleted.Error())
	})
}

func TestAppendDetectsGapsAndDivergence(t *testing.T) {
	s := stream.NewMemoryStore()
	add(t, s, 2, 8)
	later := batchAt(10, 10, 8)
	later.Time += 100
	for _, r := range []*stream.Record{later, batchAt(15, 10, 8)} {
		if err := s.Append(r); !errors.Is(err, stream.ErrDiverged) {
			t.Errorf("offset %d: %v", r.Offset, err)
		}
	}
	if err := s.Append(batchAt(40, 10, 8)); !errors.Is(err, stream.ErrGap) {
		t.Error(err)
	}
	s.Commit(50)
	if got := fmt.Sprint(offsetsFrom(t, s, 0)); got != "[0 10 40]" {
		t.Error(got)
	}
}

// keepingOwner does not let readers skip corrupt messages.
type keepingOwner struct{}

func (keepingOwner) Flushed(uint64)             {}
func (keepingOwner) Corrupt(uint64, error) bool { return false }

// TestMissingFile deletes each file in turn. Recovery must notice, and the messages count as lost
// only if the owner agrees.
func TestMissingFile(t *testing.T) {
	for missing := range 3 {
		n := newNode(t, memfs.New(), 0)
		s := n.open(1)
		s.SetLimits(stream.Limits{SegmentBytes: 1})
		add(t, s, 3, 8)
		if err := errors.Join(s.Flush(), n.fs.Remove("stream/"+n.files()[missing])); err != nil {
			t.Fatal(err)
		}
		restarted := newNode(t, n.fs, 0).open(1)
		if restarted.Expect(0, 30) {
			t.Errorf("recovery does not miss file %d", missing)
		}
		for _, s := range []*stream.Store{s, restarted} {
			want := slices.Delete([]uint64{0, 10, 20}, missing, missing+1)
			if got := offsetsFrom(t, s, 0); !slices.Equal(got, want) {
				t.Errorf("%v, want %v", got, want)
			}
			s.SetOwner(keepingOwner{})
			if _, err := s.Read(uint64(10*missing), new([]byte)); !stream.IsCorrupt(err) {
				t.Error(err)
			}
		}
	}
}

// TestReadersStopAtDamage covers a missing file, and messages that were stored as lost.
func TestReadersStopAtDamage(t *testing.T) {
	for _, stored := range []bool{false, true} {
		n := newNode(t, memfs.New(), 0)
		s, lost := n.open(1), stream.Range{First: 10, End: 20}
		if !stored {
			s.SetLimits(stream.Limits{SegmentBytes: 1})
		}
		middle := batchAt(10, 10, 8)
		if add(t, s, 1, 8); stored {
			lost := stream.Batch{Offset: 10, Count: 10, Time: middle.Time, Format: stream.FormatLost}
			middle = new(lost.Record(nil))
		}
		err := s.Append(middle)
		add(t, s, 1, 8)
		if err = errors.Join(err, s.Flush()); err == nil && !stored {
			err = n.fs.Remove("stream/" + n.files()[1])
		}
		if err != nil {
			t.Fatal(err)
		}
		expect := func(offset, end uint64, want error) {
			t.Helper()
			for _, next := range []func(context.Context, uint64, *[]byte) (stream.Page, error){
				s.Next, stream.Follower{Store: s}.Next, stream.Uncommitted{Store: s}.Next} {
				if p, err := next(t.Context(), offset, new([]byte)); p.End != end || err != want {
					t.Errorf("stored=%t: offset %d has a page up to %d and the error %v", stored, offset, p.End, err)
				}
			}
		}
		expect(0, 10, nil)
		expect(10, 0, stream.DamageError{Range: lost})
		if at, err := s.OffsetAtTime(t.Context(), batchAt(10, 10, 8).Time); at != 10 || err != nil {
			t.Errorf("stored=%t: a search by time returns %d, %v", stored, at, err)
		}
		if p, err := s.NextWithLost(t.Context(), 10, new([]byte)); p.End < 20 || err != nil {
			t.Errorf("stored=%t: the archive gets %+v, %v", stored, p, err)
		}
		s.AcceptDamage(stream.Range{First: 10, End: 15})
		expect(10, 15, nil)
		expect(15, 0, stream.DamageError{Range: stream.Range{First: 15, End: 20}})
		if s.AcceptDamage(lost); len(n.Damaged()) > 0 {
			t.Errorf("stored=%t: %v is still reported", stored, s.Damage())
		}
		if p, err := s.Read(15, new([]byte)); p.End < 20 || err != nil {
			t.Errorf("stored=%t: %+v, %v after the decision", stored, p, err)
		}
	}
}

// TestMemoryBudget checks that streams that are too small to be flushed are flushed when there are many.
func TestMemoryBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, memfs.New(), 1000)
		for id := range uint64(100) {
			add(t, n.open(id), 1, 500)
		}
		if synctest.Wait(); n.Stats().Buffered > 16_000 || len(n.files()) == 100 || n.Backlogged() {
			t.Fatalf("%+v with %d files", n.Stats(), len(n.files()))
		}
	})
}

// TestFlushLeavesNothingDue checks that a flush includes the open chunk if that alone is a backlog.
// Publishers wait meanwhile, so no later commit would schedule it.
func TestFlushLeavesNothingDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, memfs.New(), 1000)
		s := n.open(1)
		s.SetLimits(stream.Limits{SegmentBytes: 100})
		_ = s.Append(batchAt(0, 10, 200))
		_ = s.Append(batchAt(10, 10, 8000))
		s.Commit(20)
		if synctest.Wait(); n.Backlogged() {
			t.Fatalf("%+v", s.Status())
		}
	})
}

// TestOverlappingForcedFlushes forces a flush while another forced flush is writing.
func TestOverlappingForcedFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, memfs.New(), 1<<20)
		s := n.open(1)
		add(t, s, 1, 8)
		overlap := sync.OnceFunc(func() {
			add(t, s, 1, 8)
			s.Force()
		})
		n.fs.SetFault(func(int, string, string) error { overlap(); return nil })
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); s.Status().Flushed != 20 {
			t.Fatalf("%+v", s.Status())
		}
	})
}

// TestFailingFlushRaisesAlarm checks that publishers do not wait forever for a flush that fails, and
// that the flush is retried.
func TestFailingFlushRaisesAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, release := newNode(t, memfs.New(), 1000), make(chan struct{})
		s := n.open(1)
		n.fs.SetFault(func(int, string, string) error { return errors.New("no space") })
		s.SetOwner(keepingOwner{})
		for i := range uint64(20) {
			_ = s.Append(batchAt(10*i, 10, 500))
		}
		if !n.AfterBacklog(func() { close(release) }) {
			t.Fatal("the node is not backlogged")
		}
		s.Commit(200)
		if <-release; !n.blocked.Load() || n.Stats().Errors == 0 {
			t.Fatal("no alarm has replaced the wait")
		}
		n.fs.SetFault(nil)
		time.Sleep(2 * time.Second)
		if status := s.Status(); n.blocked.Load() || status.Flushed != 200 || status.Buffered != 0 {
			t.Fatalf("%+v", status)
		}
	})
}

// TestCreateReplacesFiles checks that a late Delete of the old Store leaves the files of the new one.
func TestCreateReplacesFiles(t *testing.T) {
	n := newNode(t, memfs.New(), 0)
	old := n.open(1)
	add(t, old, 3, 8)
	if err := old.Flush(); err != nil {
		t.Fatal(err)
	}
	s, err := n.Create(1, stream.Name{})
	if err != nil || len(n.files()) > 0 || s.Status().End != 0 {
		t.Fatal(n.files(), err)
	}
	add(t, s, 1, 8)
	old.Delete()
	if err := errors.Join(s.Flush(), old.Flush()); err != nil || len(n.files()) != 1 {
		t.Fatal(n.files(), err)
	}
}

// TestOpenReplacesClosedStore declares a stream again before its deletion is durable.
func TestOpenReplacesClosedStore(t *testing.T) {
	n := newNode(t, memfs.New(), 0)
	old := n.open(1)
	add(t, old, 3, 8)
	if err := old.Flush(); err != nil {
		t.Fatal(err)
	}
	old.Close()
	s := n.open(1)
	if len(n.files()) > 0 || s.Status().End != 0 {
		t.Fatal(n.files(), s.Status())
	}
	add(t, s, 1, 8)
	old.Delete()
	if err := errors.Join(s.Flush(), old.Flush()); err != nil || len(n.files()) != 1 {
		t.Fatal(n.files(), err)
	}
}

// FuzzPage checks that any bytes from another node can be validated, iterated and appended.
func FuzzPage(f *testing.F) {
	s := stream.NewMemoryStore()
	_ = s.Append(batchAt(0, 3, 8))
	_ = s.Append(&stream.Record{Offset: 3, Count: 1, Route: []byte{0, 0}, Props: []byte{0, 0}, Body: []byte("x")})
	s.Commit(4)
	p, _ := s.Read(0, new([]byte))
	f.Add(p.Data)
	f.Fuzz(func(t *testing.T, data []byte) {
		p := stream.Page{Data: data}
		for b := range p.Batches() {
			p.End = b.End()
			b.Message()
			b.Filter(1)
		}
		if copied := stream.NewMemoryStore(); p.Valid() {
			if err := copied.AppendPage(p); err != nil || copied.Status().Committed != p.End {
				t.Fatalf("%+v after a page up to %d: %v", copied.Status(), p.End, err)
			}
		}
	})
}

// TestStartWithinBatch is the recovery of a replica, which learns its start before it gets its records.
func TestStartWithinBatch(t *testing.T) {
	s := newNode(t, memfs.New(), 1<<20).open(1)
	s.Trim(12)
	if err := errors.Join(s.Flush(), s.Append(batchAt(10, 5, 10))); err != nil {
		t.Fatal(err)
	}
	if status := s.Status(); status.Start != 12 || status.Flushed > 10 || status.End != 15 {
		t.Fatalf("the batch is missing, or its record may be released: %+v", status)
	}
	s.Commit(15)
	var buf []byte
	err := s.Flush()
	if p, readErr := s.Read(0, &buf); err != nil || readErr != nil || p.Offset != 10 || p.End != 15 {
		t.Fatalf("got the offsets %d to %d, %v, %v", p.Offset, p.End, err, readErr)
	}
}

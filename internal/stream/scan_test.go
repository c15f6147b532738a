package stream_test

import (
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// segmented returns a stream with three files of 20 messages each.
func (n *node) segmented() *stream.Store {
	s := n.open(1)
	s.SetLimits(stream.Limits{SegmentBytes: 2 * largeBatch})
	add(n.t, s, 6, largeBatch)
	n.must(s.Flush())
	return s
}

func TestVerifyReportsAMissingSegment(t *testing.T) {
	n, owner := newNode(t, memfs.New(), 1<<30), new(countingOwner)
	n.segmented()
	n.must(n.fs.Remove("stream/" + n.files()[1]))
	s := newNode(t, n.fs, 1<<30).open(1)
	s.SetOwner(owner)
	next, _, err := s.Verify(20, 60, true, new([]byte))
	if next != 40 || !stream.IsCorrupt(err) || owner.reports.Load() != 1 {
		t.Errorf("next offset %d, %d reports, %v", next, owner.reports.Load(), err)
	}
}

// faultyFS calls onOpen before it opens a file, and fails the next reads with readErrors.
type faultyFS struct {
	persistence.FS
	onOpen     func()
	readErrors []error
}

type faultyFile struct {
	persistence.File
	fs *faultyFS
}

func (fs *faultyFS) OpenFile(name string, create bool) (persistence.File, error) {
	if fs.onOpen != nil {
		fs.onOpen()
	}
	f, err := fs.FS.OpenFile(name, create)
	return faultyFile{f, fs}, err
}

func (f faultyFile) ReadAt(b []byte, at int64) (int, error) {
	if errs := f.fs.readErrors; len(errs) > 0 {
		f.fs.readErrors = errs[1:]
		return 0, errs[0]
	}
	return f.File.ReadAt(b, at)
}

func newFaultyNode(t *testing.T) (*node, *faultyFS) {
	n, logger := &node{t: t, fs: memfs.New()}, slog.New(slog.DiscardHandler)
	fs := &faultyFS{FS: n.fs}
	dir, err := persistence.OpenStreams(fs, false, logger)
	n.must(err)
	n.Stores = stream.NewStores(stream.Options{Directory: dir, FlushBytes: 1 << 30, Logger: logger,
		OnBlocked: n.blocked.Store})
	t.Cleanup(n.Close)
	return n, fs
}

func TestVerifyAcceptsRemovedMessages(t *testing.T) {
	n, fs := newFaultyNode(t)
	s := n.segmented()
	verifyAll := func(s *stream.Store) {
		t.Helper()
		for offset := range uint64(70) {
			_, _, err := s.Verify(offset, 70, true, new([]byte))
			n.must(err)
		}
	}
	fs.onOpen = func() { // retention or archiving overtakes the first read
		fs.onOpen = nil
		s.Trim(25)
		n.must(s.Flush())
	}
	verifyAll(s)
	verifyAll(s)

	n = newNode(t, memfs.New(), 1<<30)
	s = n.segmented()
	s.SetLimits(stream.Limits{SegmentBytes: 2 * largeBatch, Compacted: true})
	s.KnowOutcomes(60)
	s.Compact(40)
	w, err := s.Rewrite(0)
	n.must(err)
	defer w.Close()
	w.Skip(40, 31)
	n.must(w.Commit(40, 0, true))
	verifyAll(s)
}

func TestVerifyClassifiesReadErrors(t *testing.T) {
	for _, c := range []struct {
		errs                            []error
		onDisk, fails, suspect, corrupt bool
	}{
		{errs: []error{syscall.EMFILE}, onDisk: true, fails: true},
		{errs: []error{syscall.EIO}, onDisk: true},
		{errs: []error{syscall.EIO, nil, syscall.EIO}, onDisk: true, fails: true, suspect: true, corrupt: true},
		{errs: []error{syscall.EIO, syscall.EIO}, onDisk: true, fails: true, suspect: true}, // an outage
		{errs: []error{syscall.EIO, syscall.EIO}, fails: true, suspect: true},
	} {
		n, fs := newFaultyNode(t)
		s, owner := n.filled(1, 4), new(countingOwner)
		s.SetOwner(owner)
		fs.readErrors = c.errs
		next, _, err := s.Verify(0, 40, c.onDisk, new([]byte))
		suspect, corrupt := s.Extents(0) == nil, owner.reports.Load() > 0
		if next != 20 || (err != nil) != c.fails || suspect != c.suspect || corrupt != c.corrupt {
			t.Errorf("%+v: next offset %d, suspect %t, corrupt %t, %v", c, next, suspect, corrupt, err)
		}
	}
}

// TestRestartFindsCorruptionAgain gives each run the time for one of two corrupt streams.
func TestRestartFindsCorruptionAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, memfs.New(), 1<<30)
		for id := uint64(1); id <= 2; id++ {
			n.filled(id, 2)
			n.filled(id, 2) // startup verifies only the last append
			n.flip(largeBatch, 1)
		}
		for run, want := range []stream.ScanStats{{Errors: 1}, {Errors: 2}, {Errors: 2, Passes: 1}, {Errors: 2}} {
			n = newNode(t, n.fs, 1<<30)
			s := n.open(1)
			n.open(2)
			stop := n.StartScan(largeBatch, persistence.ScanBookmark{FS: n.fs})
			time.Sleep(time.Minute + time.Second)
			stop()
			if got := n.Stats().Scan; got.Errors != want.Errors || got.Passes != want.Passes || s.Extents(0) != nil {
				t.Fatalf("run %d: %+v, want %+v and no unverified reads", run, got, want)
			}
		}
	})
}

package stream_test

import (
	"bytes"
	"hash/crc32"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

const (
	largeBatch = 100_000 // two fit in a chunk
	firstHead  = 32 + 48 // the position of a file's first batch
)

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// filled returns a stream with flushed large batches of ten messages.
func (n *node) filled(id uint64, batches int) *stream.Store {
	s := n.open(id)
	add(n.t, s, batches, largeBatch)
	n.must(s.Flush())
	return s
}

// flip inverts bits of a byte in the node's last file.
func (n *node) flip(at int64, bits byte) {
	names, b := n.files(), []byte{0}
	f, err := n.fs.OpenFile("stream/"+names[len(names)-1], false)
	n.must(err)
	defer f.Close()
	_, err = f.ReadAt(b, at)
	n.must(err)
	_, err = f.WriteAt([]byte{b[0] ^ bits}, at)
	n.must(err)
}

func expectExtent(t *testing.T, r *stream.ExtentReader, offset uint64, want bool) {
	t.Helper()
	e, ok := r.Next(offset)
	if ok != want {
		t.Fatalf("offset %d: found %t, want %t", offset, ok, want)
	}
	if !ok {
		return
	}
	data, b := make([]byte, e.Size), batchAt(offset, 10, largeBatch)
	if _, err := e.File.ReadAt(data, e.At); err != nil || !bytes.Equal(data, b.Body) || e.Time != b.Time ||
		e.Offset != offset || e.Count != 10 || e.Entries != 1 || e.CRC != crc32.ChecksumIEEE(data) {
		t.Fatalf("offset %d: %+v, %v", offset, e.Batch, err)
	}
}

func TestExtentsAreWholeReadableBatches(t *testing.T) {
	n := newNode(t, memfs.New(), 1<<30)
	s := n.filled(1, 6)
	old := batchAt(60, 10, largeBatch)
	if !stream.IsBatchRoute(old.Route) {
		t.Error("IsBatchRoute does not know stamps")
	}
	old.Route = []byte{0, 0} // as data format 7 wrote it
	n.must(s.Append(old))
	s.Commit(70)
	n.must(s.Flush())
	add(t, s, 1, largeBatch)
	r := s.Extents(0)
	defer r.Close()
	for offset := uint64(0); offset <= 80; offset += 5 {
		expectExtent(t, r, offset, offset < 60 && offset%10 == 0)
	}
	s.SetOutcome(stream.Outcome{State: stream.Open, First: 40})
	s.Trim(30)
	for offset := uint64(0); offset < 60; offset += 10 {
		expectExtent(t, r, offset, offset == 30)
	}
	s.Suspend(true)
	expectExtent(t, r, 30, false)
	s.Suspend(false)
	s.Delete()
	expectExtent(t, r, 30, false)
}

func TestExtentsFollowCompaction(t *testing.T) {
	fsys := memfs.New()
	fsys.AllowReplacingOpenFiles() // only Linux reads extents
	n := newNode(t, fsys, 1<<30)
	n.filled(1, 4)
	dir, err := persistence.OpenStreams(n.fs, false, nil)
	n.must(err)
	files, err := dir.Open(1, false)
	n.must(err)
	finder := files.(stream.DirectFiles).Finder()
	defer finder.Close()
	finder.Find(0, false)
	w, err := files.Replace(0)
	n.must(err)
	defer w.Close()
	n.must(w.Write(stream.Chunk{Page: stream.Page{End: 40, Data: []byte("new")}}))
	n.must(w.Seal(40, 0))
	n.must(w.Install())
	if _, ok := finder.Find(20, true); ok {
		t.Error("the replacement counts as the same file")
	}
	c, _ := finder.Find(20, false)
	data := make([]byte, c.To-c.From)
	if _, err := c.File.ReadAt(data, c.From); err != nil || string(data) != "new" {
		t.Fatalf("read %.10q, %v", data, err)
	}
}

//tier:slow
func TestExtentsVerifyEveryBitBeforeTheData(t *testing.T) {
	n := newNode(t, memfs.New(), 1<<30)
	r := n.filled(1, 2).Extents(0)
	defer r.Close()
	e, _ := r.Next(0)
	for bit := int64(8 * firstHead); bit < 8*e.At; bit++ {
		for _, intact := range []bool{false, true} {
			n.flip(bit/8, 1<<(bit%8))
			expectExtent(t, r, 0, intact)
			expectExtent(t, r, 10, intact)
		}
	}
}

func TestExtentReadersAreLimited(t *testing.T) {
	s := newNode(t, memfs.New(), 1<<30).filled(1, 1)
	for range stream.MaxExtentReaders {
		s.Extents(0).Close()
		defer s.Extents(0).Close()
	}
	if s.Extents(0) != nil {
		t.Error("a further reader has opened")
	}
}

func TestCopiedPageKeepsItsStamps(t *testing.T) {
	n, replica := newNode(t, memfs.New(), 1<<30), stream.NewMemoryStore()
	p, err := n.filled(1, 2).Read(0, new([]byte))
	n.must(err)
	n.must(replica.AppendPage(p))
	if copied, err := replica.Read(0, new([]byte)); err != nil || !bytes.Equal(copied.Data, p.Data) {
		t.Errorf("the copy differs: %v", err)
	}
	for b := range p.Batches() {
		crc, whole := b.CRC()
		want := crc32.ChecksumIEEE(b.Data)
		b.Data = b.Data[1:]
		if _, part := b.CRC(); !whole || part || crc != want {
			t.Errorf("CRC %x, want %x; found for the batch %t, for a part %t", crc, want, whole, part)
		}
	}
}

type countingOwner struct {
	keepingOwner
	reports atomic.Int32
}

func (o *countingOwner) Corrupt(uint64, error) bool { return o.reports.Add(1) > 0 }

// TestScanContinuesAfterRestarts gives each run the time for two chunks, while the first stream grows faster than that.
func TestScanContinuesAfterRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, owner := newNode(t, memfs.New(), 1<<30), new(countingOwner)
		n.filled(1, 8)
		s := n.filled(2, 8)
		s.SetOwner(owner)
		n.flip(7*largeBatch, 1)
		run := func(d time.Duration, chunks, passes, reports uint64) {
			t.Helper()
			stop := n.StartScan(largeBatch, persistence.ScanBookmark{FS: n.fs})
			time.Sleep(time.Minute + d)
			stop()
			if got := n.Stats().Scan; got.Bytes/(2*largeBatch) != chunks || got.Passes != passes ||
				got.Errors != reports || owner.reports.Load() != int32(reports) {
				t.Fatalf("%+v and %d reports, want %d chunks, %d passes and %d reports",
					got, owner.reports.Load(), chunks, passes, reports)
			}
		}
		for i := range uint64(3) {
			run(3*time.Second, 2*i+2, 0, 0)
			n.filled(1, 6)
		}
		run(3*time.Second, 7, 1, 1)
		if s.Extents(0) != nil {
			t.Error("a corrupt replica still allows unverified reads")
		}
		run(23*time.Hour, 7, 1, 2) // each restart reports the corruption again
		run(2*time.Hour, 7+13+3, 2, 4)
	})
}

func TestScanWithoutFilesWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, memfs.New(), 1<<30)
		bookmark := persistence.ScanBookmark{FS: n.fs}
		defer n.StartScan(stream.DefaultScanRate, bookmark)()
		if time.Sleep(48 * time.Hour); bookmark.Load() != nil {
			t.Error("the node has a bookmark")
		}
	})
}

package persistence

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// One message that is never acknowledged must not keep later segments from being reclaimed.
func TestUnackedMessageDoesNotPinDiskSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segment = 256 << 10
		fs := memfs.New()
		l, w := open(t, Options{FS: fs, SegmentSize: segment})
		w.publish([]uint64{1, 0}, 0, "", 200)
		maximum := int64(0)
		for i := uint64(1); i <= 60_000; i++ {
			w.publish([]uint64{1, i}, 0, "", 100)
			w.settle(1, i, i)
			if i%500 == 0 {
				await(t, l, everything)
				synctest.Wait()
				s := l.Stats()
				maximum = max(maximum, s.Bytes-2*s.Live)
			}
		}
		if maximum > 4*segment {
			t.Errorf("disk use exceeds twice the live bytes by %.2f segments, want at most 4", float64(maximum)/segment)
		}
		if l.Stats().Relocated == 0 {
			t.Error("nothing was copied forward")
		}
		w.check(t)
		l.Close()
		l, w = open(t, Options{FS: fs, SegmentSize: segment})
		defer l.Close()
		if fmt.Sprint(w.entries()) != "[{1 0}]" {
			t.Errorf("live messages are %v, want 1/0 only", w.entries())
		}
	})
}

// Every other message of a backlog is settled early. Disk use must stay proportional to the live
// bytes, and the bytes written proportional to the bytes published.
func TestSpaceAndWriteAmplificationAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segment = 64 << 10
		l, w := open(t, Options{FS: memfs.New(), SegmentSize: segment})
		defer l.Close()
		published := int64(0)
		for i := uint64(1); i <= 20_000; i++ {
			w.publish([]uint64{1, i}, 0, "", 100)
			published += 150
			if i > 2000 { // about 1000 live, half of them old
				w.settle(1, i-2000+i%2*1500, i-2000+i%2*1500)
			}
			if i%100 == 0 {
				await(t, l, everything)
				synctest.Wait()
				if s := l.Stats(); s.Bytes > 2*s.Live+4*segment {
					t.Fatalf("%d bytes on disk for %d live bytes", s.Bytes, s.Live)
				}
			}
		}
		if s := l.Stats(); s.Written > 4*published {
			t.Errorf("%d bytes written for %d published", s.Written, published)
		}
		w.check(t)
	})
}

func TestFanOutRelocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		l, w := open(t, Options{FS: fs, SegmentSize: 32 << 10})
		for i := uint64(1); i <= 300; i++ {
			w.publish([]uint64{1, i, 2, i, 3, i}, 0, "attr", 300)
			w.settle(2, i, i)
			if i%10 != 0 {
				w.settle(1, i, i)
				w.settle(3, i, i)
			} else if i%20 == 0 {
				w.settle(1, i, i)
			}
		}
		await(t, l, everything)
		synctest.Wait()
		if l.Stats().Relocated == 0 {
			t.Error("nothing was copied forward")
		}
		check := func() {
			w.check(t)
			if n := len(w.live); n != 45 {
				t.Errorf("%d live refs, want 45", n)
			}
			for p, e := range w.live {
				if e.attr != "attr" || e.flags != flagShared {
					t.Errorf("%v has flags %d, attr %q", p, e.flags, e.attr)
				}
			}
		}
		check()
		l.Close()
		l, w = open(t, Options{FS: fs, SegmentSize: 32 << 10})
		defer l.Close()
		check()
	})
}

// Records of groups that the owner does not know survive compaction and restarts, until their group
// has a tombstone.
func TestOrphansSurviveUntilTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		o := Options{FS: fs, SegmentSize: 32 << 10}
		l, w := open(t, o)
		for i := uint64(1); i <= 10; i++ {
			w.publish([]uint64{9, i, 8, i}, 0, "", 500)
			w.publish([]uint64{1, i, 9, 100 + i}, 0, "", 500)
		}
		w.settle(9, 3, 4)
		w.cut(KindCut, 9, 2)
		l.Close()
		var last uint64
		for round := range uint64(3) {
			w = newOwner()
			w.unknown[9], w.unknown[8] = true, round < 2
			o.Owner = w
			l, err := Open(o)
			if err != nil {
				t.Fatal(err)
			}
			w.log = l
			if want := 16 + 10; round < 2 && l.Stats().Orphans != want {
				t.Errorf("round %d: %d orphans, want %d", round, l.Stats().Orphans, want)
			}
			for i := uint64(1000); i < 1400; i++ {
				w.publish([]uint64{2, i}, 0, "", 300)
				w.settle(2, i, i)
			}
			await(t, l, everything)
			synctest.Wait()
			if oldestSegment(l) <= last {
				t.Errorf("round %d: the oldest segment is still %d", round, last)
			}
			last = oldestSegment(l)
			if round == 2 && len(w.live) != 20 {
				t.Errorf("%d live, want the 10 of group 1 and the 10 of group 8", len(w.live))
			}
			if round == 2 {
				w.cut(KindTombstone, 9, 1<<62)
			}
			l.Close()
		}
		l, w = open(t, o)
		defer l.Close()
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.tombstones[9] || l.Stats().Orphans != 0 {
			t.Errorf("tombstone seen: %v, %d orphans", w.tombstones[9], l.Stats().Orphans)
		}
		for p := range w.live {
			if p.group == 9 {
				t.Errorf("%v outlived its tombstone", p)
			}
		}
		w.check(t)
	})
}

// A log that has lost its metadata holds only orphans, and possibly a settle for each. Recovery
// must not scan all records for every settle, which would take hours.
func TestManyOrphansReplayQuickly(t *testing.T) {
	var o orphans
	const n = 1 << 17
	for i := range uint64(n) {
		o.put(1, i, location{i, 1})
	}
	for i := range uint64(n) {
		o.apply(&recordHeader{kind: KindSettle, group: 1, x: i, y: i})
	}
	o.put(1, 5, location{})
	o.put(1, 1<<62, location{})
	o.apply(&recordHeader{kind: KindCut, group: 1, x: 1 << 61})
	if n := o.count(); n != 1 {
		t.Errorf("%d orphans, want 1", n)
	}
}

// While the cleaner relocates records, a reader gets either the right payload or ErrMoved.
func TestReadDuringRelocation(t *testing.T) {
	l, w := open(t, Options{FS: memfs.New(), SegmentSize: 16 << 10, CacheBytes: 1})
	defer l.Close()
	const keep = 50
	for i := range uint64(keep) {
		w.publish([]uint64{1, i}, 0, "", 200)
	}
	stop := make(chan struct{})
	var wg sync.WaitGroup
	var read atomic.Bool
	defer wg.Wait()
	defer close(stop)
	wg.Go(func() {
		for i := uint64(0); ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			p := pair{1, i % keep}
			w.mu.Lock()
			e := w.live[p]
			w.mu.Unlock()
			got, err := l.Read(e.pos, e.size, nil)
			switch {
			case errors.Is(err, ErrMoved):
			case err != nil:
				t.Errorf("read %v: %v", p, err)
				return
			case string(got[10:]) != string(body(p, 200)):
				t.Errorf("%v is %.30q", p, got)
				return
			default:
				read.Store(true)
			}
		}
	})
	testkit.Eventually(t, "the reader has read a message", read.Load)
	for i := uint64(1000); i < 5000 || l.Stats().Relocated < keep; i++ {
		w.publish([]uint64{1, i}, 0, "", 200)
		w.settle(1, i, i)
		if i%100 == 0 {
			await(t, l, w.settle(1, i, i))
		}
	}
	read.Store(false)
	testkit.Eventually(t, "the reader has read a relocated message", read.Load)
}

// annotatingOwner is an owner that records which copies are reported as corrupt.
type annotatingOwner struct {
	*owner
	corrupt []uint64
}

func (c *annotatingOwner) AnnotateCopy(refs []uint64, flags uint8, attr []byte, corruption error) (uint8, []byte) {
	if corruption != nil {
		c.corrupt = append(c.corrupt, refs...)
	}
	return flags, attr
}

// A corrupt record is still detected as corrupt after it is copied forward, and the owner is
// notified.
func TestRelocatedCorruptRecordStaysCorrupt(t *testing.T) {
	for _, part := range []int64{2, 100} { // offsets in the header and in the payload
		t.Run(fmt.Sprint(part), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := memfs.New()
				l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10, CacheBytes: 1})
				defer l.Close()
				reported := &annotatingOwner{owner: w}
				l.opts.Owner = reported
				w.publish([]uint64{1, 1}, 0, "", 200)
				pos := w.publish([]uint64{1, 2}, 0, "", 200)
				w.publish([]uint64{1, 3}, 0, "", 200)
				await(t, l, everything)
				flipBit(t, fs, segmentName(segmentOf(pos)), int64(offsetOf(pos))+part)
				for i := uint64(10); oldestSegment(l) == segmentOf(pos); i++ {
					w.publish([]uint64{2, i}, 0, "", 1000)
					await(t, l, w.settle(2, i, i))
					synctest.Wait()
				}
				for i := uint64(10_000); i < 10_200; i++ { // evict the copy from the cache
					w.publish([]uint64{3, i}, 0, "", 2000)
				}
				await(t, l, everything)
				synctest.Wait()
				e := w.live[pair{1, 2}]
				if e.pos == pos {
					t.Fatal("the record was not relocated")
				}
				if _, err := l.Read(e.pos, e.size, nil); err == nil {
					t.Error("Read of a corrupt record succeeded")
				}
				if !slices.Equal(reported.corrupt, []uint64{1, 2}) {
					t.Errorf("refs reported as corrupt: %v, want [1 2]", reported.corrupt)
				}
				delete(w.live, pair{1, 2})
				w.check(t)
			})
		})
	}
}

// However many sealed segments there are, only maxOpenFiles files stay open.
func TestOpenFilesAreBounded(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10, CacheBytes: 1})
	defer l.Close()
	for i := range uint64(1500) {
		w.publish([]uint64{1, i}, 0, "", 1000)
		if i%10 == 0 {
			await(t, l, everything)
		}
	}
	await(t, l, everything)
	if n := l.Stats().Segments; n < 100 {
		t.Fatalf("only %d segments", n)
	}
	w.mu.Lock()
	w.check(t)
	w.mu.Unlock()
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	if n := len(l.files.open); n > maxOpenFiles {
		t.Errorf("%d files of sealed segments are open", n)
	}
	for _, s := range l.files.open {
		if s.file.file == nil || s.file.users != 0 {
			t.Errorf("segment %d in the list with file %v, %d users", s.number, s.file.file, s.file.users)
		}
	}
}

// If the footer of the oldest segment is corrupt, the cleaner rebuilds it from the records. If a
// record is corrupt too, the segment is not reclaimed.
func TestReclaimRebuildsCorruptFooter(t *testing.T) {
	for _, tt := range []struct {
		name    string
		records bool // also corrupt a record
	}{{"footer", false}, {"footer and records", true}} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				fs := memfs.New()
				l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10, CacheBytes: 1,
					Logger: slog.New(slog.NewTextHandler(&log, nil))})
				defer l.Close()
				for i := range uint64(30) { // the first segments are fully live
					w.publish([]uint64{1, i}, 0, "", 900)
				}
				await(t, l, everything)
				synctest.Wait()
				if oldestSegment(l) != 1 {
					t.Fatal("reclaimed too early")
				}
				flipBit(t, fs, segmentName(1), 16<<10-trailerSize-1)
				if tt.records {
					flipBit(t, fs, segmentName(1), segHeaderSize+1)
				}
				for i := uint64(100); i < 400; i++ {
					w.publish([]uint64{2, i}, 0, "", 900)
					await(t, l, w.settle(2, i, i))
				}
				synctest.Wait()
				if stays := oldestSegment(l) == 1; stays != tt.records {
					t.Errorf("the oldest segment is %d", oldestSegment(l))
				}
				if n := strings.Count(log.String(), "cannot compact"); (n == 1) != tt.records {
					t.Errorf("unexpected log output %q", log.String())
				}
				for p, e := range w.live {
					if offsetOf(e.pos) == segHeaderSize && segmentOf(e.pos) == 1 {
						delete(w.live, p) // the corrupt record
					}
				}
				w.check(t)
			})
		})
	}
}

package compaction

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// smallDisk limits the size of the files of streams.
type smallDisk struct {
	*memfs.FS
	capacity  atomic.Int64
	noReserve atomic.Bool // the reserve neither grows nor has space to lend
}

func newSmallDisk(fs *memfs.FS) *smallDisk {
	d := &smallDisk{FS: fs}
	d.capacity.Store(1 << 40)
	return d
}

func (d *smallDisk) used() (sum int64) {
	names, _ := d.ReadDir("stream")
	for _, name := range names {
		if f, err := d.FS.OpenFile("stream/"+name, false); err == nil {
			size, _ := f.Size()
			sum, _ = sum+size, f.Close()
		}
	}
	return sum
}

func (d *smallDisk) leave(free int64)     { d.capacity.Store(d.used() + free) }
func (d *smallDisk) Free() (int64, error) { return d.capacity.Load() - d.used(), nil }

func (d *smallDisk) OpenFile(name string, create bool) (persistence.File, error) {
	if d.noReserve.Load() && strings.Contains(name, "reserve") {
		return nil, syscall.ENOSPC
	}
	f, err := d.FS.OpenFile(name, create)
	return smallFile{f, d}, err
}

type smallFile struct {
	persistence.File
	d *smallDisk
}

func (f smallFile) fits(end int64) bool {
	size, _ := f.Size()
	free, _ := f.d.Free()
	return end-size <= free
}

func (f smallFile) WriteAt(b []byte, at int64) (int, error) {
	if !f.fits(at + int64(len(b))) {
		return 0, syscall.ENOSPC
	}
	return f.File.WriteAt(b, at)
}

func (f smallFile) Allocate(size int64) error {
	if !f.fits(size) {
		return syscall.ENOSPC
	}
	return f.File.Allocate(size)
}

const (
	testSegment = 1 << 20
	margin      = 8 << 20 // that a rewrite leaves on the disk
)

// addKeys writes 10 kB for each of the keys from first to below end.
func addKeys(first, end int, to ...*replica) {
	for i := first; i < end; i++ {
		for _, r := range to {
			r.add(set(fmt.Sprint(i), strings.Repeat("v", 10_000)))
		}
	}
}

// Every segment stays almost as large as it is, the newest messages cannot be flushed, and the node restarts.
func TestCompletelyFullDisk(t *testing.T) {
	for _, restart := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			disk := newSmallDisk(memfs.New())
			r, original := openOn(t, disk, testSegment), open(t, nil, 1<<30)
			for first := 10; first < 400; first += 90 {
				addKeys(first, first+90, r, original)
				addKeys(0, 10, r, original)
			}
			testkit.Check(t, r.Flush())
			if disk.leave(0); restart {
				r.Stores().Close()
				r = openOn(t, disk, testSegment)
				time.Sleep(time.Hour)
			}
			addKeys(0, 2, r, original)
			end := r.Status().End
			if r.compact(end); r.Progress().Cleaned != end || len(r.verify(original)) != 460 {
				t.Fatalf("got %+v, want offset %d", r.Progress(), end)
			}
			r.SetLimits(stream.DefaultLimits)
			synctest.Wait()
			if used, want := disk.used(), r.Status().Bytes; used > want+want/100 {
				t.Errorf("without compaction, %d bytes of messages take %d", want, used)
			}
		})
	}
}

func TestOnlySegmentIsNotFlushedOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(memfs.New())
		r := openOn(t, disk, testSegment)
		for i := range 60 {
			if addKeys(0, 1, r); i == 50 {
				testkit.Check(t, r.Flush())
				disk.leave(0)
			}
		}
		r.compact(60)
		r.expectOffsets(59)
	})
}

// The disk never had space for a reserve. The oldest segment does not fit, and has a value whose tombstone is due.
func TestLaterSegmentsShrinkFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng, original, base := rand.New(rand.NewPCG(1, 0)), open(t, nil, 1<<30), open(t, memfs.New(), 0)
		base.SetLimits(stream.Limits{SegmentBytes: testSegment})
		addKeys(0, 110, base, original)
		base.add(set("50", "-"))
		original.add(set("50", "-"))
		for range 100 {
			addKeys(0, 3, base, original)
		}
		testkit.Check(t, base.Flush())
		end := base.Status().End
		for at, failed := 1, true; failed; at++ {
			disk := newSmallDisk(base.fs.Crash(rng))
			disk.leave(margin + testSegment/4)
			r, syncs := openOn(t, disk, testSegment), 0
			synctest.Wait()
			failed = false
			disk.SetFault(func(_ int, op, _ string) error {
				if op == "rename" || op == "syncdir" {
					syncs++
				}
				if failed = syncs >= at; failed {
					return memfs.ErrPowerCut
				}
				return nil
			})
			r.SetPurge(end)
			r.compact(end)
			restarted := open(t, disk.Crash(rng), testSegment)
			if got := restarted.verify(original); !failed && (len(got) != 109 || restarted.Progress().Cleaned != end) {
				t.Fatalf("%d messages remain after %+v", len(got), r.Progress())
			}
			r.Stores().Close()
		}
	})
}

func TestDiskAlarmCompactsEverythingOlderThanTheLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, alarm := open(t, nil, testSegment), new(atomic.Bool)
		r.node.opt.DiskAlarm = alarm.Load
		r.compact(r.add(set("a", strings.Repeat("1", 1000))))
		r.lead(stream.CompactionPolicy{DirtyPercent: 50, MinLag: time.Minute})
		r.add(set("a", "2"))
		alarm.Store(true)
		r.expectAfter(50*time.Second, 0, 1)
		r.expectAfter(20*time.Second, 1)
	})
}

// Transactions abort or stay open, tombstones are due, the disk is too small for most rewrites, and the power fails.
//
//tier:slow
func TestRandomHistoriesOnASmallDisk(t *testing.T) {
	for seed := range uint64(testkit.Size(300, 40, 10)) {
		synctest.Test(t, func(t *testing.T) { testRandomHistoryOnASmallDisk(t, seed) })
	}
}

func testRandomHistoryOnASmallDisk(t *testing.T, seed uint64) {
	const segment = 20_000
	rng, original := rand.New(rand.NewPCG(seed, 0)), open(t, nil, 1<<30)
	disk := newSmallDisk(memfs.New())
	r := openOn(t, disk, segment)
	var aborts []stream.Outcome
	var end, known uint64 // the transactions from known on are open
	restart := func() {
		r.Stores().Close()
		disk = newSmallDisk(disk.Crash(rng))
		r = openOn(t, disk, segment)
		r.RestoreOutcomes(slices.Clone(aborts), known)
	}
	defer func() {
		if t.Failed() {
			t.Log("seed", seed)
		}
	}()
	for round := range 8 {
		for range 1 + rng.IntN(25) {
			key, value := fmt.Sprint(rng.IntN(4)), strings.Repeat("v", 1500)
			if end < 15 { // the first segment is mostly current
				key = fmt.Sprint(end)
			} else if rng.IntN(5) == 0 {
				key, value = fmt.Sprint(rng.IntN(6)), "-"
			}
			if end = max(original.add(set(key, value)), r.add(set(key, value))); rng.IntN(6) == 0 {
				aborts = append(aborts, stream.Outcome{ProducerID: -1, State: stream.Aborted, First: end - 1, End: end})
			}
		}
		testkit.Check(t, r.Flush())
		known = max(known, end-rng.Uint64N(min(end, 3)))
		original.RestoreOutcomes(slices.Clone(aborts), known)
		r.RestoreOutcomes(slices.Clone(aborts), known)
		synctest.Wait()
		_ = disk.Remove("stream/reserve.compacting")
		if disk.leave(margin + rng.Int64N(segment)); round == 7 {
			disk.leave(1 << 30)
		}
		disk.noReserve.Store(true)
		steps := rng.IntN(12)
		disk.SetFault(func(_ int, op, _ string) error {
			if op == "rename" || op == "syncdir" {
				steps--
			}
			if steps < 0 && round < 7 {
				return memfs.ErrPowerCut
			}
			return nil
		})
		r.SetPurge(rng.Uint64N(known + 1)) // as in a replica that has copied files which are not compacted
		r.compact(end)
		restart()
		r.ForgetAborts(r.Progress().Cleaned)
		r.verify(original)
	}
	if r.Progress().Cleaned != known {
		t.Fatalf("got %+v, want offset %d", r.Progress(), known)
	}
}

// Streams whose messages are all current borrow for their flushes, and have nothing to give back.
func TestCurrentStreamsLeaveTheReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(memfs.New())
		r := openOn(t, disk, testSegment)
		for range 10 {
			addKeys(0, 10, r)
		}
		testkit.Check(t, r.Flush())
		synctest.Wait()
		disk.leave(0)
		for id := range uint64(40) {
			s, err := r.Stores().Open(id+2, stream.Name{}, false)
			testkit.Check(t, err)
			s.SetLimits(stream.Limits{SegmentBytes: testSegment, SegmentAge: time.Hour, Compacted: true})
			other := &replica{Store: s, t: t, node: r.node}
			addKeys(0, 3, other)
			other.compact(3)
		}
		if r.compact(100); r.Progress().Cleaned != 100 {
			t.Fatalf("got %+v", r.Progress())
		}
	})
}

// The newest file shrinks before anything is compacted in order. Its segment must not continue after a restart:
// recovery would not recognize a file that has replaced two, without Progress.Cleaned.
func TestNewestSegmentShrinksFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segment = 100_000
		rng, original := rand.New(rand.NewPCG(1, 0)), open(t, nil, 1<<30)
		disk := newSmallDisk(memfs.New())
		for round := range 2 {
			disk.noReserve.Store(true)
			r := openOn(t, disk, segment)
			if round == 0 {
				addKeys(0, 10, r, original)
			}
			for range 3 {
				addKeys(20, 21, r, original)
			}
			testkit.Check(t, r.Flush())
			disk.leave(margin + segment/2)
			disk.SetFault(func(_ int, op, name string) error {
				if op == "remove" && strings.HasSuffix(name, ".seg") {
					return memfs.ErrPowerCut
				}
				return nil
			})
			r.compact(r.Status().End)
			r.Stores().Close()
			disk = newSmallDisk(disk.Crash(rng))
		}
		if got := openOn(t, disk, segment).verify(original); len(got) != 11 {
			t.Errorf("%d messages remain", len(got))
		}
	})
}

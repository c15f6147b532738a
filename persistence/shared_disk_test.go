package persistence

import (
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// sharedDisk is a small disk that other processes fill and free at random, and that is occasionally
// slow. If it is copy-on-write, writes fail while it is full.
type sharedDisk struct {
	*smallDisk
	mu             sync.Mutex // guards the fields below
	random         *rand.Rand
	isCOW          bool
	writeSuccesses int // how many of three writes succeed on a full copy-on-write disk
	powerCutAt     int // number of the call at which the power fails
}

func (d *sharedDisk) randIntN(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.random.IntN(n)
}

// mount puts the files of m on the disk.
func (d *sharedDisk) mount(m *memfs.FS) {
	small := &smallDisk{FS: m, left: d.size, size: d.size, sizes: map[string]*int64{}}
	for name, f := range m.Names {
		size := f.Size
		small.sizes[name] = &size
		small.left -= size
	}
	d.smallDisk = small
	m.SetFault(d.fault)
}

func (d *sharedDisk) fault(call int, op, name string) error {
	if d.randIntN(8) == 0 {
		for range d.randIntN(200) {
			runtime.Gosched()
		}
	}
	d.mu.Lock()
	cut := d.powerCutAt > 0 && call >= d.powerCutAt
	d.mu.Unlock()
	if cut {
		return memfs.ErrPowerCut
	}
	if left, _ := d.Free(); d.isCOW && left == 0 && (op == "write" || op == "sync") && d.randIntN(3) >= d.writeSuccesses {
		return fmt.Errorf("%s %s: %w", op, name, syscall.ENOSPC)
	}
	return nil
}

// Other processes use the disk, and the power fails. Durable data must never be lost, and
// publishers must be unblocked once all messages are settled and the disk has space.
//
//tier:slow
func TestRandomFaultsOnSharedDisk(t *testing.T) {
	seeds := []uint64{0, 1, 2, 3, 4, 5, 23, 29, 109, 1020} // the last four have found bugs
	if os.Getenv("LEVERET_CRASH") == "all" {
		seeds = nil
		for seed := range uint64(1000) {
			seeds = append(seeds, seed)
		}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runOnSharedDisk(t, seed) })
		})
	}
}

func runOnSharedDisk(t *testing.T, seed uint64) {
	d := newDriver(t, seed)
	disk := &sharedDisk{
		smallDisk: &smallDisk{size: int64(12+d.rng.IntN(40)) << 20},
		random:    rand.New(rand.NewPCG(seed, 2)),
		isCOW:     d.rng.IntN(3) == 0,
	}
	disk.writeSuccesses = rand.New(rand.NewPCG(seed, 7)).IntN(2)
	d.o.SegmentSize = 1 << 20 << d.rng.IntN(7)
	d.sizeFactor = 1 + d.rng.IntN(1000)
	d.disk = disk
	d.start(0)
	for range 4 {
		for range 100 + d.rng.IntN(400) {
			d.stepOnDisk()
		}
		disk.setExternalUse(0)
		for _, g := range d.groups {
			o := d.removal(g, d.next[g])
			o.pos = d.w.cut(KindCut, g, d.next[g])
			d.m.ops = append(d.m.ops, o)
		}
		time.Sleep(2 * time.Minute)
		if s := d.l.Stats(); s.Full || s.Backlog > 0 || d.l.Err() != nil {
			t.Fatalf("publishers are blocked on a drained log: %+v, err %v, disk of %d bytes", s, d.l.Err(), disk.size)
		}
		for range 100 {
			d.stepOnDisk()
		}
		if d.rng.IntN(2) == 0 {
			disk.mu.Lock()
			disk.powerCutAt = d.fs.Calls() + 1 + d.rng.IntN(30)
			disk.mu.Unlock()
		}
		d.crashOnDisk()
	}
	d.l.Close()
}

// stepOnDisk makes a random append, as publishers and consumers do. Other processes may first take
// or free space.
func (d *driver) stepOnDisk() {
	switch d.rng.IntN(30) {
	case 0:
		d.disk.setExternalUse(d.rng.Int64N(2 * d.disk.size))
	case 1:
		d.disk.setExternalUse(0)
	case 2:
		time.Sleep(time.Duration(d.rng.IntN(2000)) * time.Millisecond)
	}
	if d.l.Backlogged() {
		d.settle()
		return
	}
	d.step()
}

// crashOnDisk closes the log, with or without a power failure, and recovers from what is left.
func (d *driver) crashOnDisk() {
	d.t.Helper()
	durable := d.l.Durable()
	if d.l.Close() == nil {
		durable = 1 << 63
	}
	d.disk.mu.Lock()
	d.disk.powerCutAt = 0
	d.disk.mu.Unlock()
	d.fs = d.fs.Crash(d.rng)
	d.start(durable)
}

// copyOnWrite makes every later write and fsync need free space.
func (d *smallDisk) copyOnWrite() {
	d.FS.(*memfs.FS).SetFault(func(_ int, op, name string) error {
		if d.free() == 0 && (op == "write" || op == "sync") {
			return fmt.Errorf("%s %s: %w", op, name, syscall.ENOSPC)
		}
		return nil
	})
}

// The file of the active segment holds the last space of a full copy-on-write disk. The settles in
// the previous segment cannot be written until the log deletes that file.
func TestFullCOWDiskReleasesUnusedSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(3 << 20)
		l, w := open(t, Options{FS: disk, SegmentSize: 2 << 20})
		defer l.Close()
		for i := range uint64(4) {
			await(t, l, w.publish([]uint64{1, i + 1}, 0, "", 100_000))
		}
		synctest.Wait()
		if !l.Full() || disk.free() > 0 {
			t.Fatalf("%d bytes of the disk are free: %+v", disk.free(), l.Stats())
		}
		disk.copyOnWrite()
		w.settle(1, 1, 4) // the cleaner rolls the segment, which is all garbage now
		time.Sleep(time.Minute)
		if s := l.Stats(); s.Full || s.Backlog > 0 || oldestSegment(l) == 1 {
			t.Errorf("publishers are blocked on a drained log: %+v", s)
		}
	})
}

// A copy-on-write disk has just enough space for the file of the next segment, and so none to write
// its header. The log deletes a spare to free the space.
func TestFullCOWDiskReleasesSpareForHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(4 << 20)
		file, err := disk.OpenFile(spareName(1), true)
		if err == nil {
			err = file.Allocate(2 << 20)
		}
		if err != nil {
			t.Fatal(err)
		}
		l, w := open(t, Options{FS: disk, SegmentSize: 1 << 20})
		defer l.Close()
		synctest.Wait()
		if free := disk.free(); free != 1<<20 {
			t.Fatalf("%d bytes of the disk are free", free)
		}
		disk.copyOnWrite()
		w.publish([]uint64{1, 1}, 0, "", 1000)
		time.Sleep(time.Minute)
		if s := l.Stats(); s.Full || s.Backlog > 0 {
			t.Errorf("publishers are blocked on a nearly empty log: %+v", s)
		}
	})
}

// The file of a segment that the log has already rolled past may shrink below its planned size, as
// long as the records and the footer fit.
func TestShrinkRolledSegment(t *testing.T) {
	l := &Log{opts: Options{SegmentSize: 1 << 20}}
	ended := &segment{number: 1, size: 1 << 20, end: 5000, minSize: 5000 + 4000 + trailerSize}
	l.segs.push(ended)
	l.segs.push(&segment{number: 2, size: 1 << 20})
	for l.shrink(ended) {
	}
	if ended.size != 3*4096 {
		t.Errorf("the file still needs %d bytes for %d", ended.size, ended.minSize)
	}
}

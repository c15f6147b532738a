package persistence

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// smallDisk is a file system with a limited capacity.
type smallDisk struct {
	FS
	size        int64
	mu          sync.Mutex // guards the fields below
	left        int64
	externalUse int64 // bytes used by other processes
	sizes       map[string]*int64
}

// setExternalUse makes other processes use up to n bytes of the disk in total.
func (d *smallDisk) setExternalUse(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n = min(n, d.externalUse+d.left)
	d.left += d.externalUse - n
	d.externalUse = n
}

func newSmallDisk(capacity int64) *smallDisk {
	return &smallDisk{FS: memfs.New(), size: capacity, left: capacity, sizes: map[string]*int64{}}
}

func (d *smallDisk) OpenFile(name string, create bool) (File, error) {
	f, err := d.FS.OpenFile(name, create)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil && d.sizes[name] == nil {
		d.sizes[name] = new(int64)
	}
	return &smallFile{f, d, d.sizes[name]}, err
}

func (d *smallDisk) Free() (int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.left, nil
}

func (d *smallDisk) free() int64 {
	free, _ := d.Free()
	return free
}

func (d *smallDisk) Rename(from, to string) error {
	if err := d.FS.Rename(from, to); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sizes[to] = d.sizes[from]
	delete(d.sizes, from)
	return nil
}

func (d *smallDisk) Remove(name string) error {
	if err := d.FS.Remove(name); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if size := d.sizes[name]; size != nil {
		d.left += *size
	}
	delete(d.sizes, name)
	return nil
}

type smallFile struct {
	File
	d    *smallDisk
	size *int64
}

func (f *smallFile) Allocate(size int64) error {
	before, err := f.account(size)
	if err != nil {
		return err
	}
	if err = f.File.Allocate(size); err != nil {
		_, _ = f.account(before) // roll back
	}
	return err
}

// Truncate frees the end of the file. Like a write, it is not charged for growth.
func (f *smallFile) Truncate(size int64) error {
	err := f.File.Truncate(size)
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if err == nil && size < *f.size {
		f.d.left += *f.size - size
		*f.size = size
	}
	return err
}

// account charges the disk for a new size of the file, and returns the previous size.
func (f *smallFile) account(size int64) (before int64, err error) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	before = *f.size
	if size-before > f.d.left {
		return before, syscall.ENOSPC
	}
	f.d.left -= size - before
	*f.size = size
	return before, nil
}

// On a nearly full disk the log uses smaller segments. Once the disk is full and the messages are
// settled, the log frees space by itself.
func TestSmallDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 10 << 20
		d := newSmallDisk(capacity)
		l, w := open(t, Options{FS: d})
		defer l.Close()
		n := uint64(0)
		for ; !l.Full(); n++ {
			w.publish([]uint64{1, n + 1}, 0, "", 50_000)
			synctest.Wait()
			if n > capacity/50_000 {
				t.Fatal("the disk never fills up")
			}
		}
		if got := int64(n) * 50_000; got < capacity/4 {
			t.Errorf("full after %d of %d bytes", got, int64(capacity))
		}
		for i := uint64(1); i <= n; i++ {
			w.settle(1, i, i)
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if l.Full() {
			t.Errorf("still full: %+v", l.Stats())
		}
	})
}

// While disk space is low, a drained log keeps only the files that it needs. Otherwise the disk
// alarm would never clear, since nothing else can free space.
//
//tier:slow
func TestSetLowDiskReleasesSpace(t *testing.T) {
	for _, tt := range []struct {
		name          string
		size          int
		left, restart bool
	}{
		{"all consumed", 50_000, false, false},
		{"one message is left", 50_000, true, false},
		{"after a restart", 50_000, true, true},
		{"large messages", 700_000, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newSmallDisk(200 << 20)
				l, w := open(t, Options{FS: d})
				n := uint64(0)
				for d.free() > 50<<20 {
					n++
					w.publish([]uint64{1, n}, 0, "", tt.size)
					synctest.Wait()
				}
				if tt.restart {
					if err := l.Close(); err != nil {
						t.Fatal(err)
					}
					l, w = open(t, Options{FS: d})
				}
				defer func() { l.Close() }()
				l.SetLowDisk(true)
				if tt.left {
					n--
				}
				w.settle(1, 1, n)
				time.Sleep(time.Minute)
				if s := l.Stats(); s.Bytes > 5<<20 || l.Full() {
					t.Errorf("the log keeps %d bytes for %d live bytes: %+v", s.Bytes, s.Live, s)
				}
				w.check(t)
				least := d.free() - l.PreallocationSize()
				l.SetLowDisk(false)
				if synctest.Wait(); d.free() < least {
					t.Errorf("the log took back %d bytes more than it announced", least-d.free())
				}
				for d.free() > 50<<20 { // the log grows again
					n += 2
					w.publish([]uint64{1, n}, 0, "", tt.size)
					synctest.Wait()
				}
				if s := l.Stats(); s.Live < 30<<20 {
					t.Errorf("only %d bytes fit", s.Live)
				}
			})
		})
	}
}

// A large message raises the planned size of the next segment to its old value, while the cleaner is about to
// truncate the file.
func TestSegmentGrowsWhileItIsShrunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		l, w := open(t, Options{FS: disk})
		defer func() { l.Close() }()
		w.publish([]uint64{1, 1}, 0, "", 100)
		synctest.Wait()
		var stalled atomic.Bool
		disk.SetFault(func(_ int, op, _ string) error {
			if op == "allocate" && !stalled.Swap(true) {
				time.Sleep(time.Second)
			}
			return nil
		})
		l.SetLowDisk(true)
		synctest.Wait()
		if !stalled.Load() {
			t.Fatal("the cleaner does not shrink the next segment")
		}
		w.publish([]uint64{1, 2}, 0, "", 2*minSegmentSize-segHeaderSize*3/2)
		if !l.waitSynced() {
			t.Fatal("the log has stopped")
		}
		time.Sleep(2 * time.Second)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l, w = open(t, Options{FS: disk})
		if live := l.Stats().Live; live < minSegmentSize {
			t.Errorf("only %d bytes are left", live)
		}
		w.check(t)
	})
}

// The cleaner has found the disk full and shrinks a segment, while the committer is creating its file. The
// committer would put the trailer at the planned size, where recovery does not look for it.
func TestSegmentKeepsItsSizeWhileItIsCreated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		l, _ := open(t, Options{FS: disk})
		defer l.Close()
		synctest.Wait()
		disk.SetFault(func(int, string, string) error {
			time.Sleep(time.Second)
			return nil
		})
		s := &segment{number: 100, size: 4 * minSegmentSize, minSize: minSegmentSize}
		created := make(chan error)
		go func() { created <- l.ensureFile(s) }()
		synctest.Wait()
		shrunk := l.shrink(s)
		if err := <-created; err != nil {
			t.Fatal(err)
		}
		if shrunk || s.size != s.allocated.Load() {
			t.Errorf("shrink returned %v, and %d bytes are planned for a file of %d", shrunk, s.size, s.allocated.Load())
		}
	})
}

// The committer finds the disk full, but the cleaner then creates the file. The committer must not wait for space.
func TestFileIsCreatedWhileShrinkWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		l, _ := open(t, Options{FS: disk})
		defer l.Close()
		synctest.Wait()
		s := &segment{number: 100, size: 4 * minSegmentSize, minSize: minSegmentSize}
		var failed atomic.Bool
		disk.SetFault(func(_ int, op, _ string) error {
			time.Sleep(time.Second)
			if op == "create" && !failed.Swap(true) {
				return syscall.ENOSPC
			}
			return nil
		})
		errs := make(chan error)
		for range 2 {
			go func() { errs <- l.ensureFileOrShrink(s) }()
			synctest.Wait()
		}
		if err := errors.Join(<-errs, <-errs); err != nil {
			t.Errorf("the file has %d bytes, but the error is %v", s.allocated.Load(), err)
		}
	})
}

// A spare must not pass for a smaller file, or the trailer of its next segment would lie in its middle.
func TestUnusedSegmentIsRecycledAtItsRealSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := open(t, Options{FS: memfs.New()})
		defer l.Close()
		synctest.Wait()
		s := &segment{number: 100, size: 8 * minSegmentSize}
		if err := l.ensureFile(s); err != nil {
			t.Fatal(err)
		}
		s.size /= 2
		if err := errors.Join(l.files.recycleUnused(s), l.ensureFile(s)); err != nil {
			t.Fatal(err)
		}
		if size, err := s.file.file.Size(); err != nil || size != s.size {
			t.Errorf("the file has %d bytes instead of %d (error %v)", size, s.size, err)
		}
	})
}

// Messages that grow when they move to another queue, as dead letters do, never fill the disk so
// far that consumers cannot free space.
//
//tier:slow
func TestMovesOnSmallDisk(t *testing.T) {
	for _, capacity := range []int64{10 << 20, 30 << 20, 60 << 20} {
		synctest.Test(t, func(t *testing.T) {
			l, w := open(t, Options{FS: newSmallDisk(capacity)})
			defer l.Close()
			n, consumed := uint64(0), uint64(0)
			for ; !l.Full(); n++ {
				w.publish([]uint64{1, n + 1}, 0, "", 50_000)
				synctest.Wait()
			}
			for i := uint64(0); i < n; i += 10 {
				for began := time.Now(); l.ThrottleMove(0); time.Sleep(10 * time.Millisecond) {
					if time.Since(began) < time.Minute {
						continue
					}
					if consumed == i {
						t.Fatalf("of %d messages %d were moved and consumed: %+v", n, i, l.Stats())
					}
					w.settle(2, consumed+1, i)
					consumed, began = i, time.Now()
				}
				w.move(1, 2, i+1, min(i+10, n), 62_500)
			}
			w.settle(2, consumed+1, n)
			time.Sleep(time.Minute)
			if s := l.Stats(); s.Full || s.Backlog > 0 {
				t.Errorf("still full: %+v", s)
			}
		})
	}
}

// Only preallocation finds out that the disk is full. Moves must not use up the space for settles while it is late.
func TestMovesWaitForPreallocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(30 << 20)
		l, w := open(t, Options{FS: disk})
		defer l.Close()
		const n = 130
		for i := range uint64(n) {
			w.publish([]uint64{1, i + 1}, 0, "", 50_000)
			synctest.Wait()
		}
		disk.setExternalUse(disk.size)
		l.work.preallocMu.Lock()
		moved := uint64(0)
		for ; moved < n && !l.Full() && !l.ThrottleMove(0); moved++ {
			w.move(1, 2, moved+1, moved+1, 200_000)
			synctest.Wait()
		}
		l.work.preallocMu.Unlock()
		w.settle(2, 1, moved)
		w.settle(1, moved+1, n)
		time.Sleep(time.Minute)
		if s := l.Stats(); moved == 0 || s.Full || s.Backlog > 0 {
			t.Errorf("after %d moves, and with all messages consumed: %+v", moved, s)
		}
	})
}

// move moves messages to another group, in one append.
func (o *owner) move(from, to, first, last uint64, size int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	a := o.log.Begin()
	rel := map[pair]uint64{}
	for i := first; i <= last; i++ {
		a.Release(o.live[pair{from, i}].pos, o.live[pair{from, i}].size)
		delete(o.live, pair{from, i})
		p := pair{to, i}
		rel[p] = a.Store([]uint64{to, i}, 0, nil, []byte("\x01e\x01k"), []byte("pp"), body(p, size))
	}
	a.Control(KindSettle, from, first, last)
	base := a.Commit()
	for p, at := range rel {
		o.live[p] = entry{pos: base + at, size: uint32(10 + size)}
	}
}

// Messages of all sizes are published and consumed on a small disk. Whenever publishers are
// blocked, consumers must be able to free space.
//
//tier:slow
func TestRandomOnSmallDisk(t *testing.T) {
	seeds := []uint64{9, 40, 57} // these have found bugs
	if os.Getenv("LEVERET_CRASH") == "all" {
		seeds = nil
		for seed := range uint64(500) {
			seeds = append(seeds, seed)
		}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { randomOnSmallDisk(t, rand.New(rand.NewPCG(seed, 3))) })
		})
	}
}

func randomOnSmallDisk(t *testing.T, rng *rand.Rand) {
	capacity := int64(10+rng.IntN(50)) << 20
	l, w := open(t, Options{FS: newSmallDisk(capacity), SegmentSize: 1 << 20 << rng.IntN(7)})
	defer l.Close()
	stopped := make(chan struct{}) // so that Wait does not block
	close(stopped)
	published := uint64(0)
	for range 300 {
		size := rng.IntN(50_000)
		if rng.IntN(5) == 0 {
			size = rng.IntN(int(capacity / 8))
		}
		large := size >= maxSmallAppend
		if l.Wait(size, stopped) != nil || large && !l.Reserve(size+100) {
			w.consumeSome(rng)
			time.Sleep(time.Second)
			continue
		}
		published++
		w.publish([]uint64{1, published}, 0, "", size)
		if large {
			l.Release(size + 100)
		}
		synctest.Wait()
	}
	w.settle(1, 1, published)
	time.Sleep(2 * time.Minute)
	if s := l.Stats(); s.Full || s.Backlog > 0 {
		t.Errorf("no space on an empty disk of %d bytes after %d messages: %+v", capacity, published, s)
	}
}

// consumeSome settles up to ten messages.
func (o *owner) consumeSome(rng *rand.Rand) {
	o.mu.Lock()
	all := o.entries()
	o.mu.Unlock()
	for range min(len(all), 1+rng.IntN(10)) {
		p := all[rng.IntN(len(all))]
		o.settle(p.group, p.index, p.index)
	}
}

// Publishers that never pause append a lot before the log detects the full disk. Their appends must
// still be written, and there must be space again once all messages are consumed. Each case once
// blocked the log permanently.
//
//tier:slow
func TestBurstsOnSmallDisk(t *testing.T) {
	for _, tt := range []struct {
		seed     uint64
		capacity int64 // in MiB
	}{{0, 20}, {1, 30}, {8, 24}, {9, 24}, {14, 20}, {31, 20}, {34, 24}, {36, 30}, {78, 20}} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(tt.seed, uint64(tt.capacity)))
				size := []int{300, 3000, 30_000, 300_000, 700_000}[random.IntN(5)]
				l, w := open(t, Options{FS: newSmallDisk(tt.capacity << 20)})
				defer l.Close()
				n := uint64(0)
				for range 30 {
					for i := 0; i < 20_000 && !l.Backlogged() && !l.Full(); i++ {
						n++
						w.publish([]uint64{1, n}, 0, "", size/2+random.IntN(size))
					}
					time.Sleep(time.Duration(random.IntN(3)) * time.Millisecond)
					if random.IntN(3) == 0 && n > 0 {
						from := 1 + random.Uint64N(n)
						w.settle(1, from, min(n, from+random.Uint64N(n)))
					}
				}
				w.settle(1, 1, n)
				time.Sleep(2 * time.Minute)
				if s := l.Stats(); s.Backlog > 0 || s.Full {
					t.Errorf("%d messages of about %d bytes: %+v", n, size, s)
				}
			})
		})
	}
}

// slowDisk blocks allocations until the channel in slow is closed.
type slowDisk struct {
	*smallDisk
	slow atomic.Pointer[chan struct{}]
}

type slowFile struct {
	File
	d *slowDisk
}

func (d *slowDisk) OpenFile(name string, create bool) (File, error) {
	f, err := d.smallDisk.OpenFile(name, create)
	return slowFile{f, d}, err
}

func (f slowFile) Allocate(size int64) error {
	if slow := f.d.slow.Load(); slow != nil {
		<-*slow
	}
	return f.File.Allocate(size)
}

// The rest of the active segment may be the only space left for settles, so publishers must not use
// it until the log knows whether the disk has space for more files.
func TestPublishersWaitForTheReserve(t *testing.T) {
	for _, tt := range []struct {
		capacity int64
		waits    bool
	}{{30 << 20, true}, {defaultSegmentSize + 10<<20, false}} {
		synctest.Test(t, func(t *testing.T) {
			d := &slowDisk{smallDisk: newSmallDisk(tt.capacity)}
			l, w := open(t, Options{FS: d})
			defer l.Close()
			w.publish([]uint64{1, 1}, 0, "", 1000)
			synctest.Wait() // let the next segment get its file
			slow := make(chan struct{})
			d.slow.Store(&slow)
			active := func() uint64 {
				l.mu.Lock()
				defer l.mu.Unlock()
				return segmentOf(l.end)
			}
			for i := uint64(2); active() == 1; i++ {
				w.publish([]uint64{1, i}, 0, "", 1000)
			}
			synctest.Wait()
			if l.Backlogged() != tt.waits {
				t.Errorf("disk of %d bytes: Backlogged is %v", tt.capacity, l.Backlogged())
			}
			close(slow)
			synctest.Wait()
			if l.Backlogged() {
				t.Error("publishers are blocked although all files are preallocated")
			}
		})
	}
}

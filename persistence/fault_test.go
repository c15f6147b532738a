package persistence

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// diskFullFault fails allocations with ENOSPC while full is set.
type diskFullFault struct{ full atomic.Bool }

func (d *diskFullFault) fault(_ int, op, _ string) error {
	if d.full.Load() && op == "allocate" {
		return fmt.Errorf("allocate: %w", syscall.ENOSPC)
	}
	return nil
}

func TestDiskFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d diskFullFault
		fs := memfs.New()
		fs.SetFault(d.fault)
		var full []bool
		l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10, OnFull: func(b bool) { full = append(full, b) }})
		defer l.Close()
		n := uint64(0)
		publish := func() {
			n++
			w.publish([]uint64{1, n}, 0, "", 1000)
			synctest.Wait()
		}
		l.Begin().Commit() // wake the cleaner while the log is still empty
		synctest.Wait()
		publish()
		d.full.Store(true)
		for !l.Full() {
			publish()
		}
		if fmt.Sprint(full) != "[true]" || !l.Stats().Full {
			t.Fatalf("OnFull was called with %v", full)
		}

		stop := make(chan struct{})
		waited := make(chan error, 2)
		go func() { waited <- l.Wait(100, stop) }()
		go func() { waited <- l.Wait(100, nil) }()
		synctest.Wait()
		close(stop)
		if err := <-waited; !errors.Is(err, ErrStopped) {
			t.Fatalf("a stopped Wait returned %v", err)
		}
		// Settles need no new space, and they free some.
		first := oldestSegment(l)
		for i := uint64(1); i <= n; i++ {
			w.settle(1, i, i)
		}
		await(t, l, everything)
		synctest.Wait()
		if err := <-waited; err != nil || l.Full() {
			t.Fatalf("Wait returned %v, full is %v", err, l.Full())
		}
		if oldestSegment(l) == first || fmt.Sprint(full) != "[true false]" {
			t.Errorf("oldest segment is %d, OnFull was called with %v", oldestSegment(l), full)
		}
	})
}

func TestFormatIsRaisedOnceDiskHasSpace(t *testing.T) {
	fs := memfs.New()
	if err := writeFile(fs, formatName, []byte("2\n")); err != nil {
		t.Fatal(err)
	}
	var full atomic.Bool
	full.Store(true)
	fs.SetFault(func(_ int, op, name string) error {
		if full.Load() && op == "write" && name == formatName {
			return syscall.ENOSPC
		}
		return nil
	})
	l, w := open(t, Options{FS: fs})
	defer l.Close()
	for i, want := range []string{"2\n", fmt.Sprintln(FormatVersion)} {
		w.publish([]uint64{1, uint64(i) + 1}, 0, "", 10)
		await(t, l, everything)
		if got, err := readFile(fs, formatName, 64); string(got) != want {
			t.Errorf("the format is %q (%v), want %q", got, err, want)
		}
		full.Store(false)
	}
}

// When the reserve is exhausted too, appends stay in memory until there is space.
func TestAppendsWaitInMemoryWhenReserveIsExhausted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d diskFullFault
		fs := memfs.New()
		fs.SetFault(d.fault)
		l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
		d.full.Store(true)
		for i := uint64(1); i <= 200; i++ { // publishers that do not call Wait
			w.publish([]uint64{1, i}, 0, "", 1000)
		}
		done := make(durableChan, 1)
		if l.Notify(everything, done) {
			t.Fatal("durable although the disk is full")
		}
		time.Sleep(10 * time.Second)
		if len(done) > 0 || l.Err() != nil {
			t.Fatalf("err %v, notified %d", l.Err(), len(done))
		}
		w.check(t)
		d.full.Store(false)
		<-done
		synctest.Wait()
		if l.Full() {
			t.Error("still full")
		}
		w.check(t)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l, w = open(t, Options{FS: fs, SegmentSize: 16 << 10})
		defer l.Close()
		if len(w.live) != 200 {
			t.Errorf("%d messages, want 200", len(w.live))
		}
	})
}

// On some file systems, writes and fsyncs can hit a full disk although the file was preallocated.
// The kernel then drops the pages that it could not write (see memfs.Contents). The log must
// repeat both, so that a power failure loses nothing that was confirmed.
func TestDiskFullAtWriteAndSync(t *testing.T) {
	for _, op := range []string{"write", "sync"} {
		for seed := range testkit.Seeds[uint64](0, 30, 5) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 1))
				var full atomic.Bool
				var mu sync.Mutex // guards chance, which two goroutines use
				chance := rand.New(rand.NewPCG(seed, 2))
				fails := func() bool {
					mu.Lock()
					defer mu.Unlock()
					return chance.IntN(10) > 0
				}
				fs := memfs.New()
				l, w := open(t, Options{FS: fs, SegmentSize: 64 << 10, CacheBytes: 1})
				defer l.Close()
				fs.SetFault(func(_ int, o, name string) error {
					if full.Load() && (o == op || o == "allocate") && fails() {
						return fmt.Errorf("%s %s: %w", o, name, syscall.ENOSPC)
					}
					return nil
				})
				n := uint64(0)
				for range 10 {
					for range 1 + random.IntN(30) {
						n++
						w.publish([]uint64{1, n}, 0, "", random.IntN(3000))
						if random.IntN(10) == 0 {
							synctest.Wait()
						}
					}
					full.Store(true)
					done := make(durableChan, 1)
					l.Notify(everything, done)
					time.Sleep(10 * time.Second)
					if l.Err() != nil {
						t.Fatalf("seed %d: %v", seed, l.Err())
					}
					full.Store(false)
					if !l.Notify(everything, done) {
						<-done
					}
					crashed, found := open(t, Options{FS: fs.Crash(random), SegmentSize: 64 << 10})
					if len(found.live) != int(n) {
						t.Fatalf("seed %d: %d messages of %d that were durable", seed, len(found.live), n)
					}
					found.check(t)
					crashed.Close()
				}
			})
		}
	}
}

// A message larger than a segment needs more space than the preallocated file has.
func TestDiskFullForLargeRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d diskFullFault
		fs := memfs.New()
		fs.SetFault(d.fault)
		l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
		defer l.Close()
		await(t, l, w.publish([]uint64{1, 1}, 0, "", 100))
		synctest.Wait()
		d.full.Store(true)
		pos := w.publish([]uint64{1, 2}, 0, "", 100_000)
		done := make(durableChan, 1)
		l.Notify(pos, done)
		time.Sleep(5 * time.Second)
		if len(done) > 0 {
			t.Fatal("durable on a full disk")
		}
		d.full.Store(false)
		<-done
		w.check(t)
	})
}

// failOnce makes the next call of kind op fail. failed reports whether that has happened.
func failOnce(fs *memfs.FS, op string) (failed *atomic.Bool) {
	failed = new(atomic.Bool)
	fs.SetFault(func(_ int, o, name string) error {
		if o != op || failed.Swap(true) {
			return nil
		}
		return fmt.Errorf("%s %s: %w", o, name, syscall.EIO)
	})
	return failed
}

// After a write or fsync error, nothing becomes durable.
func TestWriteErrors(t *testing.T) {
	for _, op := range []string{"write", "sync"} {
		t.Run(op, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := memfs.New()
				var reported []error
				l, w := open(t, Options{FS: fs, OnError: func(err error) { reported = append(reported, err) }})
				await(t, l, w.publish([]uint64{1, 1}, 0, "", 100))
				synctest.Wait()
				failOnce(fs, op)
				durable := l.Durable()
				done := make(durableChan, 100)
				for i := uint64(2); i < 10; i++ {
					if l.Notify(w.publish([]uint64{1, i}, 0, "", 900), done) {
						t.Error("durable before any sync")
					}
				}
				time.Sleep(time.Second)
				synctest.Wait()
				if !errors.Is(l.Err(), syscall.EIO) || len(reported) != 1 || reported[0] != l.Err() {
					t.Fatalf("Err is %v, OnError was called with %v", l.Err(), reported)
				}
				if len(done) > 0 || l.Durable() != durable {
					t.Errorf("%d confirmed after the error", len(done))
				}
				checkFailedLog(t, l, w)
				if err := l.Close(); !errors.Is(err, syscall.EIO) {
					t.Errorf("Close returned %v", err)
				}
				l, w = open(t, Options{FS: fs})
				defer l.Close()
				if _, ok := w.live[pair{1, 1}]; !ok || l.CleanShutdown() {
					t.Errorf("clean after an error: %v, or the first message is lost", l.CleanShutdown())
				}
			})
		})
	}
}

// checkFailedLog checks that using a failed log is harmless and has no effect.
func checkFailedLog(t *testing.T, l *Log, w *owner) {
	t.Helper()
	if err := l.Wait(1, nil); !errors.Is(err, l.Err()) {
		t.Errorf("Wait returned %v", err)
	}
	last := uint64(0)
	for i := range uint64(5) {
		pos := w.publish([]uint64{1, 1000 + i}, 0, "", 20_000)
		if pos <= last {
			t.Errorf("position %x after %x", pos, last)
		}
		last = pos
	}
	w.settle(1, 1000, 1004)
	if l.Notify(last, make(durableChan, 1)) {
		t.Error("durable after the log failed")
	}
	if e := w.live[pair{1, 1}]; e.size > 0 {
		if _, err := l.Read(e.pos, e.size, nil); err != nil {
			t.Errorf("cannot read a synced record: %v", err)
		}
	}
}

// If the next segment cannot be preallocated, the log tries again.
func TestPrepareErrors(t *testing.T) {
	for _, op := range []string{"create", "allocate", "rename", "syncdir"} {
		t.Run(op, func(t *testing.T) {
			fs := memfs.New()
			l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
			await(t, l, w.publish([]uint64{1, 0}, 0, "", 100))
			failed := failOnce(fs, op)
			n := 1
			for ; !failed.Load() || n%100 > 0; n++ {
				awaitOrStop(l, w.publish([]uint64{1, uint64(n)}, 0, "", 900))
			}
			if err := l.Close(); err != nil && !errors.Is(err, syscall.EIO) {
				t.Fatal(err)
			} else if err != nil { // the error hit the committer's attempt, which is fatal
				return
			}
			l, w = open(t, Options{FS: fs, SegmentSize: 16 << 10})
			defer l.Close()
			if len(w.live) != n {
				t.Errorf("%d messages, want %d", len(w.live), n)
			}
			w.check(t)
		})
	}
}

// Every failed attempt to preallocate a segment must delete its file, or the files fill the disk.
func TestPrepareErrorsLeaveNoFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		l, w := open(t, Options{FS: fs})
		defer l.Close()
		await(t, l, w.publish([]uint64{1, 0}, 0, "", 100))
		synctest.Wait()
		fs.SetFault(func(_ int, op, _ string) error {
			if op == "rename" {
				return syscall.EIO
			}
			return nil
		})
		l.next = nil // force another preallocation of the next segment
		for range 20 {
			l.wakeCleaner()
			synctest.Wait()
		}
		names, _ := fs.ReadDir(logDir)
		if len(names) > 4 {
			t.Errorf("%d files: %v", len(names), names)
		}
		fs.SetFault(nil)
	})
}

func TestOpenErrors(t *testing.T) {
	base, _ := fillSegments(t)
	for n := 1; ; n++ {
		m := base.CloneSynced()
		first := 0
		m.SetFault(func(call int, _, _ string) error {
			if first == 0 {
				first = call
			}
			if call == n {
				return syscall.EIO
			}
			return nil
		})
		l, err := Open(Options{FS: m, Owner: newOwner(), SegmentSize: 16 << 10})
		if err == nil {
			l.Close()
			if n < 3 {
				t.Errorf("Open ignored the failure of call %d", n)
			}
			return
		}
		if !errors.Is(err, syscall.EIO) {
			t.Fatalf("call %d: %v", n, err)
		}
		m.SetFault(nil) // the lock was released, so a retry succeeds
		l, err = Open(Options{FS: m, Owner: newOwner(), SegmentSize: 16 << 10})
		if err != nil {
			t.Fatalf("after call %d failed: %v", n, err)
		}
		l.Close()
	}
}

func TestReadErrors(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10, CacheBytes: 1})
	defer l.Close()
	for i := uint64(1); i <= 100; i++ {
		w.publish([]uint64{1, i}, 0, "", 1000)
		if i%10 == 0 {
			await(t, l, everything)
		}
	}
	e := w.live[pair{1, 5}]
	tests := []struct {
		name string
		off  int64
	}{
		{"header", 12}, {"payload", 500}, {"length", 5}, {"kind", 8},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			name, at := segmentName(segmentOf(e.pos)), int64(offsetOf(e.pos))+tt.off
			flipBit(t, fs, name, at)
			defer flipBit(t, fs, name, at)
			_, err := l.Read(e.pos, e.size, nil)
			if bad := (*CorruptionError)(nil); !errors.As(err, &bad) || !strings.Contains(bad.File, "seg") {
				t.Fatalf("Read returned %v", err)
			}
			err = l.ReadBatch([]uint64{e.pos}, []uint32{e.size}, nil, func(int, []byte) { t.Error("visited") })
			if bad := (*CorruptionError)(nil); !errors.As(err, &bad) {
				t.Fatalf("ReadBatch returned %v", err)
			}
		})
	}
	if _, err := l.Read(e.pos, e.size+1, nil); err == nil {
		t.Error("a wrong size was accepted")
	}
	if _, err := l.Read(1, 10, nil); !errors.Is(err, ErrMoved) {
		t.Errorf("a position before the log: %v", err)
	}
	if got, err := l.Read(e.pos, e.size, []byte("kept")); err != nil || string(got[:4]) != "kept" {
		t.Errorf("Read after repair: %v", err)
	}
}

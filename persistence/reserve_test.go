package persistence

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// Reserve refuses a message that is larger than the free space, and raises the disk alarm. The
// message fits once other messages have been consumed.
//
//tier:slow
func TestReserveRefusesLargeAppendOnSmallDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large = 6 << 20
		l, w := open(t, Options{FS: newSmallDisk(40 << 20)})
		defer l.Close()
		n := uint64(0)
		for ; l.Reserve(large); n++ {
			w.publish([]uint64{1, n + 1}, 0, "", large)
			l.Release(large)
			if n > 10 {
				t.Fatal("the disk never fills up")
			}
		}
		if !l.Full() || n == 0 {
			t.Fatalf("refused after %d, full is %v", n, l.Full())
		}
		await(t, l, everything)
		w.settle(1, 1, n)
		await(t, l, everything)
		time.Sleep(10 * time.Second)
		if l.Full() || !l.Reserve(large) {
			t.Fatalf("no space for the next message: %+v", l.Stats())
		}
		await(t, l, w.publish([]uint64{1, n + 1}, 0, "", large))
		l.Release(large)
		w.check(t)
	})
}

// A new log allocates files for an append of any size.
func TestReserveInNewLog(t *testing.T) {
	for _, n := range []int{1, maxSmallAppend - 1, maxSmallAppend, maxSmallAppend + 1, 10 << 20} {
		l, _ := open(t, Options{FS: memfs.New()})
		if !l.Reserve(n) {
			t.Errorf("Reserve refused %d bytes", n)
		}
		l.Close()
	}
}

// An I/O error is no reason to wait for space. The committer hits the error too, and fails the log
// if it persists.
func TestReserveOnBrokenDisk(t *testing.T) {
	fs := memfs.New()
	l, _ := open(t, Options{FS: fs})
	defer l.Close()
	fs.SetFault(func(_ int, op, _ string) error {
		if op == "allocate" {
			return syscall.EIO
		}
		return nil
	})
	if !l.Reserve(10 << 20) {
		t.Error("Reserve refused although the disk is not full")
	}
	l.Release(10 << 20)
}

// A publisher was refused and has disconnected. A larger append that arrives before that demand
// expires gets the space that is free now.
func TestReserveAfterSmallerDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large = 6 << 20
		l, w := open(t, Options{FS: newSmallDisk(60 << 20), SegmentSize: 4 << 20})
		defer l.Close()
		n := uint64(0)
		for ; l.Reserve(large); n++ {
			w.publish([]uint64{1, n + 1}, 0, "", large)
			l.Release(large)
		}
		w.settle(1, 1, n)
		await(t, l, everything)
		time.Sleep(10 * time.Second)
		if l.Full() || !l.Reserve(3*large) {
			t.Errorf("no space on an empty disk: %+v", l.Stats())
		}
		l.Release(3 * large)
		if l.Reserve(9 * large) {
			t.Error("Reserve granted space for two copies of 54 MiB on a disk of 60 MiB")
		}
	})
}

// Other processes have used up the rest of the disk. The log's own files are enough for a large
// message once the messages in them are consumed.
func TestReserveReusesReclaimedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large, small = 5 << 20, 200
		d := newSmallDisk(60 << 20)
		l, w := open(t, Options{FS: d, SegmentSize: 1 << 20})
		defer l.Close()
		for i := range uint64(small) {
			w.publish([]uint64{1, i + 1}, 0, "", 100_000)
			await(t, l, everything)
		}
		synctest.Wait()
		d.mu.Lock()
		d.left = 0 // used by other processes
		d.mu.Unlock()
		if l.Reserve(large) || !l.Full() {
			t.Fatalf("Reserve succeeded or the log is not full: %+v", l.Stats())
		}
		w.settle(1, 1, small)
		time.Sleep(10 * time.Second)
		if l.Full() || !l.Reserve(large) {
			t.Fatalf("no space after all messages were consumed: %+v", l.Stats())
		}
		await(t, l, w.publish([]uint64{1, small + 1}, 0, "", large))
	})
}

// Large messages move to another queue, as dead letters do, only if there is space for them. The
// log therefore never blocks, and consumers of either queue can free space.
//
//tier:slow
func TestLargeMovesOnSmallDisk(t *testing.T) {
	for _, capacity := range []int64{30 << 20, 60 << 20, 100 << 20} {
		synctest.Test(t, func(t *testing.T) {
			const large = 5 << 20
			l, w := open(t, Options{FS: newSmallDisk(capacity)})
			defer l.Close()
			n, consumed := uint64(0), uint64(0) // consumed from the destination queue
			for ; l.Reserve(large); n++ {
				w.publish([]uint64{1, n + 1}, 0, "", large)
				l.Release(large)
			}
			for i := uint64(1); i <= n; i++ {
				gone := false
				for began := time.Now(); l.ThrottleMove(large + 1000); time.Sleep(10 * time.Millisecond) {
					if time.Since(began) < 5*time.Second {
						continue
					}
					if consumed == i-1 { // the destination is empty, so consume from the source
						w.settle(1, i, i)
						gone = true
						break
					}
					w.settle(2, consumed+1, i-1)
					consumed, began = i-1, time.Now()
				}
				if !gone {
					w.move(1, 2, i, i, large+500)
				}
			}
			w.settle(2, consumed+1, n)
			time.Sleep(2 * time.Minute)
			if s := l.Stats(); s.Full || s.Backlog > 0 || n < 2 {
				t.Errorf("%d messages, and still full: %+v", n, s)
			}
		})
	}
}

// A publisher that was refused and has disconnected does not keep the disk alarm raised forever.
func TestDemandExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := open(t, Options{FS: newSmallDisk(20 << 20)})
		defer l.Close()
		synctest.Wait() // let the cleaner become idle
		if l.Reserve(30<<20) || !l.Full() {
			t.Fatal("Reserve granted more than the size of the disk")
		}
		time.Sleep(demandTimeout + 2*diskFullRetryInterval)
		if l.Full() {
			t.Error("still full after the demand expired")
		}
	})
}

// If CanFit accepts a size, Reserve succeeds once the log is drained. CanFit accepts up to about a
// third of the disk.
//
//tier:slow
func TestCanFit(t *testing.T) {
	for size := 1 << 20; size < 24<<20; size += 1 << 20 {
		synctest.Test(t, func(t *testing.T) {
			l, w := open(t, Options{FS: newSmallDisk(40 << 20)})
			defer l.Close()
			n := uint64(0)
			for ; !l.Full(); n++ {
				w.publish([]uint64{1, n + 1}, 0, "", 500_000)
				await(t, l, everything)
				synctest.Wait() // or else the appends can use up the disk before the cleaner sets Full
			}
			fits := l.CanFit(size)
			if l.Reserve(size) {
				l.Release(size)
			}
			w.settle(1, 1, n)
			time.Sleep(10 * time.Second)
			if got := l.Reserve(size); fits && !got || !fits && size < 12<<20 {
				t.Errorf("%d bytes: CanFit returned %v, Reserve on the drained log %v: %+v", size, fits, got, l.Stats())
			}
		})
	}
}

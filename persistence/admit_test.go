package persistence

import (
	"testing"
	"testing/synctest"
	"time"
)

// Only preallocation finds out that the disk is full. Other nodes must not use up the space for settles meanwhile.
func TestAdmitDoesNotRelyOnPreallocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(30 << 20)
		l, w := open(t, Options{FS: disk})
		defer l.Close()
		w.publish([]uint64{1, 1}, 0, "", 50_000)
		synctest.Wait()
		disk.setExternalUse(disk.size)
		l.work.preallocMu.Lock()
		n := uint64(1)
		for ; n < 1000 && l.Admit(50_000); n++ {
			w.publish([]uint64{1, n + 1}, 0, "", 50_000)
			synctest.Wait()
		}
		if !l.Full() {
			t.Error("the alarm is not raised")
		}
		l.work.preallocMu.Unlock()
		w.settle(1, 1, n)
		time.Sleep(time.Minute)
		if s := l.Stats(); n < 20 || s.Full || s.Backlog > 0 {
			t.Errorf("after %d messages, all of which are consumed: %+v", n, s)
		}
	})
}

// The files that low-disk mode has released would take the disk below its limit again.
func TestLargeAppendKeepsLowDiskMode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(200 << 20)
		l, w := open(t, Options{FS: disk})
		defer l.Close()
		for i := range uint64(40) {
			w.publish([]uint64{1, i + 1}, 0, "", 500_000)
			synctest.Wait()
		}
		l.SetLowDisk(true)
		synctest.Wait()
		before := disk.free()
		if !l.Reserve(1 << 20) {
			t.Fatal("the disk is full")
		}
		time.Sleep(2 * diskFullRetryInterval)
		if taken := before - disk.free(); taken > 3<<20 {
			t.Errorf("a reservation of 1 MiB takes %d bytes", taken)
		}
		l.Release(1 << 20)
	})
}

func TestFailedResizeKeepsTheSpares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSmallDisk(30 << 20)
		l, w := open(t, Options{FS: disk})
		defer l.Close()
		w.publish([]uint64{1, 1}, 0, "", 1000)
		synctest.Wait()
		disk.setExternalUse(disk.size)
		f, before := &l.files, l.files.spareBytes()
		f.prepMu.Lock()
		err := f.resize(l.next, l.next.size, 20<<20)
		f.unlockPrep()
		if got := f.spareBytes(); !IsNoSpace(err) || got != before || got == 0 {
			t.Errorf("after the error %v, the spares have %d of %d bytes", err, got, before)
		}
	})
}

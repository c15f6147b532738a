package persistence

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// reclaimedLog returns a killed log whose first segments were reclaimed, and whose other segments have live messages.
func reclaimedLog(t *testing.T) (fs *memfs.FS, live int) {
	fs = memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
	defer l.Close()
	for i := uint64(1); i <= 900; i++ {
		if await(t, l, w.publish([]uint64{1, i}, 0, "", 100)); i == 300 {
			w.settle(1, 1, i)
		}
	}
	if synctest.Wait(); oldestSegment(l) == 1 {
		t.Fatal("no segment was reclaimed")
	}
	return fs.CloneSynced(), 600
}

func expectMissing(t *testing.T, fs FS) {
	t.Helper()
	_, err := Open(Options{FS: fs, Owner: newOwner(), SegmentSize: 16 << 10})
	for _, err := range []error{err, inspectLog(fs)} {
		if !errors.As(err, new(*CorruptionError)) || !strings.Contains(err.Error(), "segment is missing") {
			t.Fatalf("error is %v, want a missing segment", err)
		}
	}
}

func TestMissingSegmentsAtEitherEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base, _ := reclaimedLog(t)
		names := segmentsOf(t, base) // the last one is only preallocated
		var losses [][]string
		for i := 1; i < len(names); i++ {
			losses = append(losses, names[:i], names[i-1:])
		}
		for _, lost := range losses {
			fs := base.CloneSynced()
			for _, name := range lost {
				delete(fs.Names, name)
			}
			expectMissing(t, fs)
			checkSalvage(t, fs, 0, true)
		}
	})
}

// The segments of earlier formats have no bounds. They open, and are protected from then on.
func TestBoundsAreAddedToOldSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, live := reclaimedLog(t)
		delete(fs.Names, inUseName)
		for _, name := range segmentsOf(t, fs) {
			fs.Names[name].Write(make([]byte, boundsEnd-oldestOffset), oldestOffset)
		}
		l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
		defer l.Close()
		if synctest.Wait(); len(w.live) != live {
			t.Fatalf("%d messages, want %d", len(w.live), live)
		}
		names := segmentsOf(t, fs)
		for _, lost := range [][]string{names[:1], names[2:]} {
			damaged := fs.CloneSynced()
			for _, name := range lost {
				delete(damaged.Names, name)
			}
			expectMissing(t, damaged)
		}
	})
}

// The power fails at every step of reclaiming segments, down to the last one.
func TestCrashWhileReclaimingLosesNoSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, _ := reclaimedLog(t)
		l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
		defer l.Close()
		synctest.Wait()
		crashes := make(chan *memfs.FS, 4096)
		fs.SetFault(func(call int, _, _ string) error {
			for seed := range uint64(4) {
				crashes <- fs.Crash(rand.New(rand.NewPCG(uint64(call), seed)))
			}
			return nil
		})
		await(t, l, w.settle(1, 1, 900))
		l.SetLowDisk(true) // the active segment is reclaimed too
		synctest.Wait()
		if fs.SetFault(nil); oldestSegment(l) <= segmentOf(l.work.committer.prevEnd) {
			t.Fatal("a segment with records remains")
		}
		for len(crashes) > 0 {
			for crashed, start := <-crashes, 0; start < 2; start++ {
				again, _ := open(t, Options{FS: crashed, SegmentSize: 16 << 10})
				synctest.Wait()
				crashed = crashed.CloneSynced()
				again.Close()
			}
		}
	})
}

// A full copy-on-write disk refuses the bound. Segments are reclaimed nevertheless, and the next bound that is written
// protects the log again.
func TestSegmentIsReclaimedWithoutItsBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, _ := reclaimedLog(t)
		l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
		defer l.Close()
		synctest.Wait()
		oldest, sealed := oldestSegment(l), segmentsOf(t, fs)
		sealed = sealed[:len(sealed)-2]
		fs.SetFault(func(_ int, op, name string) error {
			if op == "write" && slices.Contains(sealed, name) {
				return syscall.ENOSPC
			}
			return nil
		})
		await(t, l, w.settle(1, 1, 600))
		if synctest.Wait(); oldestSegment(l) == oldest || l.Err() != nil {
			t.Fatalf("no segment was reclaimed: %v", l.Err())
		}
		if err := inspectLog(fs.CloneSynced()); err != nil {
			t.Fatal(err)
		}
		fs.SetFault(nil)
		await(t, l, w.settle(1, 1, 800))
		synctest.Wait()
		damaged := fs.CloneSynced()
		delete(damaged.Names, segmentsOf(t, damaged)[0])
		expectMissing(t, damaged)
	})
}

// A backup has its own bounds, whatever the running log writes to the headers meanwhile.
func TestBackupHasItsOwnBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, live := reclaimedLog(t)
		l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
		defer l.Close()
		out := &hookWriter{f: func() {
			w.settle(1, 1, 1000)
			await(t, l, w.publish([]uint64{1, 1000}, 0, "", 8000))
			synctest.Wait()
		}}
		if err := newTestStore(t, fs, l).Backup(t.Context(), out, new(Checker)); err != nil {
			t.Fatal(err)
		}
		if _, restored, _ := restoredLog(t, out.Bytes()); len(restored.live) != live {
			t.Fatalf("%d messages, want %d", len(restored.live), live)
		}
		for _, newest := range []bool{false, true} {
			dir := filepath.Join(t.TempDir(), "data")
			err := Restore(dir, bytes.NewReader(out.Bytes()))
			names, _ := filepath.Glob(filepath.Join(dir, logDir, "0*.seg"))
			if newest {
				names = names[len(names)-1:]
			}
			if err = errors.Join(err, os.Remove(names[0])); err != nil {
				t.Fatal(err)
			}
			expectMissing(t, OS(dir))
		}
	})
}

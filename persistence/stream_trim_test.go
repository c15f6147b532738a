package persistence

import (
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// fiveFiles returns a stream with one batch in each of five files.
func fiveFiles(t *testing.T, fsys FS) *sideloadModel {
	m := newSideloadModel(t, fsys, 1<<20, false)
	for range 5 {
		m.add(100)
		m.sync()
		m.flush(m.acknowledged, true)
	}
	return m
}

func TestTrimLeavesNoGap(t *testing.T) {
	for _, backup := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			fsys, rng := memfs.New(), rand.New(rand.NewPCG(1, 1))
			m, failed := fiveFiles(t, fsys), false
			all, _ := fsys.ReadDir(streamDir)
			fsys.SetFault(func(_ int, _, name string) error {
				if !strings.HasPrefix(name, streamDir) {
					return nil
				}
				for range 10 {
					if left, _ := fsys.Crash(rng).ReadDir(streamDir); !slices.Equal(left, all[len(all)-len(left):]) {
						t.Errorf("backup %v: a power cut leaves %v", backup, left)
					}
				}
				if name == streamName(1, 2) && !failed {
					failed = true
					return syscall.EIO
				}
				return nil
			})
			release := func() {}
			if backup {
				release, _ = m.streams.pin()
			}
			_ = m.files.Trim(3) // the next one repeats it
			release()
			m.must(m.files.Trim(4))
			if left, _ := fsys.ReadDir(streamDir); len(left) != 1 {
				t.Errorf("backup %v: the files are %v", backup, left)
			}
		})
	}
}

func TestStreamDeletionSyncsOnce(t *testing.T) {
	for _, backup := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			fsys := memfs.New()
			m, syncs, release := fiveFiles(t, fsys), 0, func() {}
			fsys.SetFault(func(_ int, op, name string) error {
				if op == "syncdir" && name == streamDir {
					syncs++
				}
				return nil
			})
			if backup {
				release, _ = m.streams.pin()
			}
			m.must(m.streams.Remove(1))
			if release(); syncs != 1 {
				t.Errorf("backup %v: %d directory syncs", backup, syncs)
			}
		})
	}
}

// During a backup, retention removes the newest file and messages that never reached it. The node
// crashes before the backup ends, so that file is still there, followed by a gap.
func TestStreamCrashAfterTrimDuringBackup(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(10, 10, true)
	if _, err := x.s.streams.pin(); err != nil {
		t.Fatal(err)
	}
	if err := x.s.Trim(20); err != nil {
		t.Fatal(err)
	}
	x.next = 21
	x.mustAppend(10, 10, true)
	x.check(x.open(), 21)
}

// A stream leaves the node and returns while a backup copies. Its new file has the old name, and other chunks.
func TestBackupRefusesRecreatedStreamFile(t *testing.T) {
	x := newStreamTest(t)
	x.mustAppend(10, 10, true)
	all := x.s.streams
	for _, recreate := range []bool{true, false} {
		release, _ := all.pin()
		listed := all.takeCut(func() {}).list()
		if recreate {
			removeErr := all.Remove(7)
			files, err := all.Open(7, false)
			if removeErr != nil || err != nil {
				t.Fatal(removeErr, err)
			}
			x.s, x.next = files.(*Stream), 1
			x.mustAppend(50, 10, true)
		}
		w := newBackupWriter(t.Context(), io.Discard, new(Checker))
		if err := all.copyStream(w, listed[0]); (err != nil) != recreate {
			t.Errorf("recreated %v: the copy returned %v", recreate, err)
		}
		release()
	}
}

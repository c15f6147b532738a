package metalog_test

import (
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// Each file system call in succession finds the disk full for a while. No write fails, and a power
// cut afterwards loses nothing.
func TestWALWaitsForDiskSpace(t *testing.T) {
	for first, reached := 1, true; reached; first++ {
		synctest.Test(t, func(t *testing.T) {
			disk := memfs.New()
			j, _ := openWAL(t, disk)
			defer j.Close()
			full := disk.Calls() + first
			disk.SetFault(func(call int, _, _ string) error {
				if call >= full && call < full+3 {
					return syscall.ENOSPC
				}
				return nil
			})
			appendAndSync(t, j, "a")
			j.Replace([][]byte{[]byte("b")}, nil)
			j.Append([]byte("c"), nil)
			appendAndSync(t, j, "d")
			reached = disk.Calls() >= full
			after, found := openWAL(t, disk.Crash(rand.New(rand.NewPCG(1, uint64(first)))))
			defer after.Close()
			if found != "b c d" {
				t.Errorf("disk full from call %d: found %q, want b c d", first, found)
			}
		})
	}
}

// Deletions must reach the log of a full disk, although it has no space for a snapshot.
func TestCompactionDoesNotWaitForDiskSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		j, _ := openWAL(t, disk)
		defer j.Close()
		appendAndSync(t, j, "a")
		disk.SetFault(func(_ int, _, name string) error {
			if strings.HasSuffix(name, ".new") {
				return syscall.ENOSPC
			}
			return nil
		})
		j.Compact([][]byte{[]byte("A")}, nil)
		appendAndSync(t, j, "b")
		expect := func(want string) {
			t.Helper()
			after, found := openWAL(t, disk.Crash(rand.New(rand.NewPCG(1, 0))))
			if after.Close(); found != want {
				t.Errorf("found %q, want %q", found, want)
			}
		}
		expect("a b")
		disk.SetFault(nil)
		j.Compact([][]byte{[]byte("AB")}, nil)
		appendAndSync(t, j, "c")
		expect("AB c")
	})
}

func TestWALClosesOnFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		j, _ := openWAL(t, disk)
		disk.SetFault(func(int, string, string) error { return syscall.ENOSPC })
		synced := make(chan error, 1)
		j.Append([]byte("a"), func(err error) { synced <- err })
		synctest.Wait()
		if len(synced) > 0 {
			t.Fatalf("the append ended while the disk was full: %v", <-synced)
		}
		if err := j.Close(); err != nil {
			t.Error(err)
		}
		if err := <-synced; !persistence.IsNoSpace(err) {
			t.Errorf("the append ended with %v, want ENOSPC", err)
		}
	})
}

package metalog_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cluster/metalog"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

func openWAL(t *testing.T, fsys persistence.FS) (*metalog.WAL, string) {
	t.Helper()
	j, err := metalog.OpenWAL(fsys, "metalog/log")
	if err != nil {
		t.Fatal(err)
	}
	records, err := j.Records()
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, r := range records {
		all = append(all, string(r))
	}
	return j, strings.Join(all, " ")
}

// appendAndSync appends a record and waits until it is durable.
func appendAndSync(t *testing.T, j *metalog.WAL, record string) {
	t.Helper()
	synced := make(chan error)
	j.Append([]byte(record), func(err error) { synced <- err })
	if err := <-synced; err != nil {
		t.Fatal(err)
	}
}

func TestWALSurvivesReopen(t *testing.T) {
	for name, fsys := range map[string]persistence.FS{"memory": memfs.New(), "disk": persistence.OS(t.TempDir())} {
		j, _ := openWAL(t, fsys)
		j.Append([]byte("a"), nil)
		appendAndSync(t, j, "b")
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		j, found := openWAL(t, fsys)
		if found != "a b" {
			t.Errorf("%s: found %q", name, found)
		}
		j.Replace([][]byte{[]byte("c"), []byte("d")}, nil)
		appendAndSync(t, j, "e")
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		j.Append([]byte("late"), func(err error) {
			if !errors.Is(err, fs.ErrClosed) {
				t.Errorf("%s: after Close: %v", name, err)
			}
		})
		j, found = openWAL(t, fsys)
		if found != "c d e" {
			t.Errorf("%s: found %q after Replace", name, found)
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// The power fails at a random file system call. All records that were synced since the last Replace
// must survive, and any later records must follow them without a gap.
func TestWALKeepsSyncedRecordsAfterPowerCuts(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 300, 60) {
		rng := rand.New(rand.NewPCG(seed, 1))
		fsys := memfs.New()
		synced, next := -1, 0
		replaced := map[int]bool{}
		for range 4 {
			j, found := openWAL(t, fsys)
			first, last := 0, -1
			if found != "" {
				all := strings.Fields(found)
				for i, r := range all {
					n := 0
					if _, err := fmt.Sscanf(r, "%d-", &n); err != nil {
						t.Fatal(err)
					}
					if i == 0 {
						first = n
					} else if n != last+1 {
						t.Fatalf("seed %d: record %d follows record %d", seed, n, last)
					}
					last = n
				}
			}
			if last < synced || first > 0 && !replaced[first] {
				t.Fatalf("seed %d: found records %d to %d, but record %d was synced", seed, first, last, synced)
			}
			next = last + 1
			at := fsys.Calls() + 1 + rng.IntN(20)
			fsys.SetFault(func(call int, _, _ string) error {
				if call >= at {
					return memfs.ErrPowerCut
				}
				return nil
			})
			for failed := false; !failed; next++ {
				result := make(chan error, 1)
				record := []byte(fmt.Sprint(next, "-", strings.Repeat("x", rng.IntN(1500))))
				if replaced[next] = rng.IntN(5) == 0; replaced[next] {
					j.Replace([][]byte{record}, func(err error) { result <- err })
				} else {
					j.Append(record, func(err error) { result <- err })
				}
				if rng.IntN(3) > 0 {
					if failed = <-result != nil; !failed {
						synced = next
					}
				}
			}
			_ = j.Close() // fails, because the power is off
			fsys = fsys.Crash(rng)
		}
	}
}

// A write or an fsync fails, and the process restarts with a record in the page cache. Whatever it replays counts as
// synced, and must survive a power cut.
func TestWALReplaysOnlyDurableRecords(t *testing.T) {
	record := strings.Repeat("b", 10_000)
	for failing, want := range map[string]string{"write": "a " + record, "sync": "a"} {
		fsys := memfs.New()
		j, _ := openWAL(t, fsys)
		appendAndSync(t, j, "a")
		_ = j.Close()
		j, _ = openWAL(t, fsys) // drops the preallocated zeros
		before := fsys.Calls()
		fsys.SetFault(func(call int, op, _ string) error {
			if call > before+1 && (op == "write" || op == failing) { // the file ends with the record
				return errors.New("input/output error")
			}
			return nil
		})
		if failing == "sync" {
			j.Append([]byte(record), func(error) {})
		} else {
			j.Append([]byte(record), nil)
		}
		_ = j.Close()
		fsys.SetFault(nil)
		j, replayed := openWAL(t, fsys)
		defer j.Close()
		for seed := range uint64(20) {
			j, found := openWAL(t, fsys.Crash(rand.New(rand.NewPCG(seed, 1))))
			if err := j.Close(); err != nil || replayed != want || found != want {
				t.Fatalf("%s, seed %d: replayed %d bytes, and found %d after the power cut, want %d; error %v",
					failing, seed, len(replayed), len(found), len(want), err)
			}
		}
	}
}

// The loss of a synced record must be reported, because the node has acknowledged that record to
// other nodes.
func TestWALReportsCorruption(t *testing.T) {
	fsys := memfs.New()
	j, _ := openWAL(t, fsys)
	for _, r := range []string{"a", "turn", "c"} {
		appendAndSync(t, j, r)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	f, err := fsys.OpenFile("metalog/log", false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err = f.WriteAt([]byte{0}, 42); err != nil {
		t.Fatal(err)
	}
	if _, err = metalog.OpenWAL(fsys, "metalog/log"); err == nil || !strings.Contains(err.Error(), "corrupt at byte 21") {
		t.Errorf("OpenWAL returned %v, want corruption at byte 21", err)
	}
}

// Synced increases with every fsync, including across Replace, and is lower if the WAL has lost a
// record.
func TestWALSyncedPositionIncreases(t *testing.T) {
	fsys := memfs.New()
	last := uint64(0)
	for round := range 5 {
		j, _ := openWAL(t, fsys)
		if at := j.Synced(); at != last {
			t.Errorf("round %d: Synced was %d before reopening and is %d afterwards", round, last, at)
		}
		appendAndSync(t, j, fmt.Sprint("a", round))
		synced := make(chan error)
		j.Replace([][]byte{[]byte("b")}, func(err error) { synced <- err })
		if err := <-synced; err != nil {
			t.Fatal(err)
		}
		middle := j.Synced()
		appendAndSync(t, j, "c")
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		if at := j.Synced(); middle <= last || at <= middle {
			t.Errorf("round %d: positions %d, %d, %d do not increase", round, last, middle, at)
		}
		last = j.Synced()
	}
	f, err := fsys.OpenFile("metalog/log", false)
	if err != nil {
		t.Fatal(err)
	}
	size, err := f.Size()
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, size)
	if n, err := f.ReadAt(b, 0); int64(n) < size {
		t.Fatal(err)
	}
	records := bytes.TrimRight(b, "\x00")
	if err = errors.Join(f.Truncate(int64(len(records)-1)), f.Close()); err != nil {
		t.Fatal(err)
	}
	if j, found := openWAL(t, fsys); found != "b" || j.Synced() >= last {
		t.Errorf("after losing a record the WAL has %q at position %d, want b below position %d", found, j.Synced(), last)
	}
}

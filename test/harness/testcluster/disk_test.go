package testcluster

import (
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/persistence"
)

func openOnNewDisk(t *testing.T, seed uint64) (*mount, persistence.File) {
	m := (&disk{dir: t.TempDir(), free: DiskSize, random: rand.New(rand.NewPCG(seed, 0))}).mount()
	f, err := m.OpenFile("file", true)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return m, f
}

func write(f persistence.File, text string, offset int64) error {
	_, err := f.WriteAt([]byte(text), offset)
	return err
}

func TestPowerCutKeepsOnlySyncedWritesForSure(t *testing.T) {
	outcomes := map[string]bool{}
	for seed := range uint64(100) {
		synctest.Test(t, func(t *testing.T) {
			m, f := openOnNewDisk(t, seed)
			time.AfterFunc(syncTime/2, func() { _ = write(f, "XY", 3) }) // too late for the running fsync
			err := errors.Join(write(f, "abcd", 0), f.Datasync(), m.Rename("file", "renamed"), m.cutPower())
			if err != nil || write(f, "z", 0) == nil || f.Datasync() == nil {
				t.Fatalf("the disk works after the power cut, or failed before it: %v", err)
			}
			text, _ := os.ReadFile(filepath.Join(m.dir, "renamed"))
			outcomes[string(text)] = true
		})
	}
	got, want := slices.Sorted(maps.Keys(outcomes)), []string{"abcX\x00", "abcXY", "abcd", "abcd\x00"}
	if !slices.Equal(got, want) {
		t.Errorf("the power cuts left %q, want %q", got, want)
	}
}

func TestFullDiskRefusesOnlyGrowth(t *testing.T) {
	m, f := openOnNewDisk(t, 1)
	err := f.Allocate(4)
	m.FillDisk()
	if err = errors.Join(err, write(f, "abcd", 0), f.Truncate(2), write(f, "cd", 2)); err != nil {
		t.Fatal(err)
	}
	if err := write(f, "e", 4); !persistence.IsNoSpace(err) {
		t.Errorf("an append returned %v", err)
	}
}

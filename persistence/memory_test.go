package persistence

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

func mustCreate(t *testing.T, fsys FS, name string) File {
	t.Helper()
	f, err := fsys.OpenFile(name, true)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func mustWrite(t *testing.T, f File, s string, off int64) {
	t.Helper()
	if n, err := f.WriteAt([]byte(s), off); n != len(s) || err != nil {
		t.Fatalf("wrote %d: %v", n, err)
	}
}

// The in-memory and the real file system behave alike.
func TestFileSystems(t *testing.T) {
	for name, fsys := range map[string]FS{"memory": memfs.New(), "disk": OS(t.TempDir())} {
		t.Run(name, func(t *testing.T) {
			if _, err := fsys.OpenFile("log/a", false); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("missing file: %v", err)
			}
			if names, err := fsys.ReadDir("log"); len(names) > 0 || err != nil {
				t.Errorf("missing directory: %v, %v", names, err)
			}
			f := mustCreate(t, fsys, "log/a")
			mustWrite(t, f, "hello", 70_000)
			b := make([]byte, 10)
			if n, err := f.ReadAt(b, 69_998); n != 7 || err != io.EOF || string(b[:7]) != "\x00\x00hello" {
				t.Errorf("read %q, %v", b[:n], err)
			}
			if n, err := f.ReadAt(b, 80_000); n != 0 || err != io.EOF {
				t.Errorf("read %d beyond the end, %v", n, err)
			}
			for _, size := range []int64{70_003, 10, 100_000} {
				if err := f.Truncate(size); err != nil {
					t.Fatal(err)
				}
				if got, _ := f.Size(); got != size {
					t.Errorf("size %d, want %d", got, size)
				}
			}
			all := make([]byte, 100_000)
			if _, err := f.ReadAt(all, 0); err != nil || strings.Trim(string(all), "\x00") != "" {
				t.Errorf("truncated data reappeared: %v", err)
			}
			if err := errors.Join(f.Allocate(200_000), f.Datasync()); err != nil {
				t.Fatal(err)
			}
			if got, _ := f.Size(); got != 200_000 {
				t.Errorf("size after Allocate is %d", got)
			}
			mustCreate(t, fsys, "log/c").Close()
			if err := errors.Join(fsys.Rename("log/a", "log/b"), fsys.Remove("log/c"), fsys.SyncDir("log"), f.Close()); err != nil {
				t.Fatal(err)
			}
			if names, _ := fsys.ReadDir("log"); fmt.Sprint(names) != "[b]" {
				t.Errorf("names are %v", names)
			}
			if err := fsys.Rename("log/a", "log/b"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("rename of a missing file: %v", err)
			}
			if err := fsys.Remove("log/a"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("remove of a missing file: %v", err)
			}
		})
	}
}

// Synced data survives every crash; unsynced data is kept, lost or torn.
func TestCrashKeepsWhatWasSynced(t *testing.T) {
	m := memfs.New()
	f := mustCreate(t, m, "log/a")
	mustWrite(t, f, strings.Repeat("s", 10_000), 0)
	f.Datasync()
	m.SyncDir("log")
	mustWrite(t, f, strings.Repeat("n", 5_000), 5_000)
	mustWrite(t, f, strings.Repeat("n", 5_000), 12_000)
	seen := map[string]bool{}
	for seed := range uint64(300) {
		c := m.Crash(rand.New(rand.NewPCG(seed, 0)))
		g, err := c.OpenFile("log/a", false)
		if err != nil {
			t.Fatal(err)
		}
		size, _ := g.Size()
		b := make([]byte, size)
		g.ReadAt(b, 0)
		if strings.Trim(string(b[:5_000]), "s") != "" || strings.Trim(string(b[5_000:10_000]), "sn") != "" {
			t.Fatal("synced bytes are corrupt")
		}
		seen[fmt.Sprint("size ", size)] = true
		seen[fmt.Sprint("all old ", !bytes.Contains(b, []byte("n")))] = true
		seen[fmt.Sprint("mixed ", bytes.Contains(b[5_000:10_000], []byte("sn")))] = true
	}
	for _, want := range []string{"size 10000", "size 17000", "all old true", "all old false", "mixed true"} {
		if !seen[want] {
			t.Errorf("never seen: %s", want)
		}
	}
	if size, _ := f.Size(); size != 17_000 {
		t.Error("the original has changed")
	}
}

func TestCrashKeepsOrLosesDirectoryChanges(t *testing.T) {
	m := memfs.New()
	mustCreate(t, m, "log/kept")
	mustCreate(t, m, "log/renamed")
	mustCreate(t, m, "log/removed")
	m.SyncDir("log")
	mustCreate(t, m, "log/created")
	m.Rename("log/renamed", "log/new")
	m.Remove("log/removed")
	seen := map[string]bool{}
	for seed := range uint64(200) {
		names, _ := m.Crash(rand.New(rand.NewPCG(seed, 0))).ReadDir("log")
		all := fmt.Sprint(names)
		seen[all] = true
		if !strings.Contains(all, "kept") || strings.Contains(all, "new") == strings.Contains(all, "renamed") {
			t.Fatalf("names are %v", names)
		}
	}
	if !seen["[kept removed renamed]"] || !seen["[created kept new]"] || len(seen) != 8 {
		t.Errorf("%d outcomes: %v", len(seen), seen)
	}
}

func TestFaultInjection(t *testing.T) {
	m := memfs.New()
	f := mustCreate(t, m, "a")
	broken := errors.New("broken")
	var ops []string
	m.SetFault(func(call int, op, name string) error {
		ops = append(ops, fmt.Sprint(call, " ", op, " ", name))
		switch call {
		case 3:
			return broken
		case 5:
			return memfs.ErrPowerCut
		}
		return nil
	})
	mustWrite(t, f, "x", 0)
	if _, err := f.WriteAt([]byte("y"), 0); !errors.Is(err, broken) {
		t.Errorf("call 3: %v", err)
	}
	b := make([]byte, 1)
	if f.ReadAt(b, 0); b[0] != 'x' {
		t.Error("a failed write had an effect")
	}
	if err := f.Datasync(); err != nil {
		t.Error(err)
	}
	if _, err := f.WriteAt([]byte("z"), 0); !errors.Is(err, memfs.ErrPowerCut) {
		t.Errorf("call 5: %v", err)
	}
	_, openErr := m.OpenFile("a", false)
	_, dirErr := m.ReadDir(".")
	_, lockErr := m.Lock("l")
	for i, err := range []error{
		f.Datasync(), f.Truncate(0), f.Allocate(9), m.SyncDir("."), m.Rename("a", "b"), openErr, dirErr, lockErr,
	} {
		if !errors.Is(err, memfs.ErrPowerCut) {
			t.Errorf("%d without power: %v", i, err)
		}
	}
	if fmt.Sprint(ops) != "[2 write a 3 write a 4 sync a 5 write a]" || m.Calls() != 5 {
		t.Errorf("calls were %v", ops)
	}
}

func TestMemoryFSRefusesToReplaceAnOpenFile(t *testing.T) {
	m := memfs.New()
	first, second := mustCreate(t, m, "a"), mustCreate(t, m, "a")
	defer mustCreate(t, m, "b").Close()
	if err := errors.Join(first.Close(), first.Close(), m.Rename("a", "c")); err != nil {
		t.Fatal(err)
	}
	if err := m.Rename("b", "c"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("rename over an open file: %v", err)
	}
	if err := errors.Join(second.Close(), m.Rename("b", "c")); err != nil {
		t.Errorf("rename over a closed file: %v", err)
	}
}

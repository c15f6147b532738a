package persistence

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

func smallestBackup(t *testing.T) io.Reader {
	return bytes.NewReader(archive(t, backupName, "1", metaName, "", manifestName, "00000000 0 meta.db\n"))
}

func TestFailedRestoreChangesNothing(t *testing.T) {
	cause := errors.New("the cause")
	lateError := func() io.Reader { return io.MultiReader(smallestBackup(t), iotest.ErrReader(cause)) }
	for name, restore := range map[string]func(dir string) error{
		"first read": func(dir string) error { return Restore(dir, iotest.ErrReader(cause)) },
		"last read":  func(dir string) error { return Restore(dir, lateError()) },
		"verify":     func(string) error { return Verify(lateError(), new(Checker)) },
		"edit": func(dir string) error {
			return RestoreEdited(dir, smallestBackup(t), func(string) error { return cause })
		},
	} {
		parent := t.TempDir()
		for _, dir := range []string{parent, filepath.Join(parent, "new", "data")} {
			if err := restore(dir); !errors.Is(err, cause) {
				t.Errorf("%s: %v", name, err)
			}
			if left, err := os.ReadDir(parent); err != nil || len(left) > 0 {
				t.Errorf("%s: %v is left (error: %v)", name, left, err)
			}
		}
	}
}

// TestKilledRestoreIsRepeatable copies the directory as a kill after each step of the installation would leave it.
func TestKilledRestoreIsRepeatable(t *testing.T) {
	for moved := range len(restoredNames()) + 1 {
		running, killed := t.TempDir(), t.TempDir()
		if err := RestoreEdited(running, smallestBackup(t), func(string) error {
			if err := Restore(running, smallestBackup(t)); !errors.Is(err, ErrLocked) {
				t.Errorf("a concurrent restore: %v", err)
			}
			return os.CopyFS(killed, os.DirFS(running))
		}); err != nil {
			t.Fatal(err)
		}
		for _, name := range restoredNames()[:moved] {
			err := os.Rename(filepath.Join(running, name), filepath.Join(killed, name))
			if err != nil && !os.IsNotExist(err) {
				t.Fatal(err)
			}
		}
		if _, err := LockDir(killed); err == nil || !strings.Contains(err.Error(), "interrupted") {
			t.Fatalf("a node after step %d: %v", moved, err)
		}
		if err := Restore(killed, smallestBackup(t)); err != nil {
			t.Fatalf("a restore after step %d: %v", moved, err)
		}
		if err := Restore(killed, smallestBackup(t)); err == nil || !strings.Contains(err.Error(), "not empty") {
			t.Fatalf("a restore over a complete one: %v", err)
		}
	}
}

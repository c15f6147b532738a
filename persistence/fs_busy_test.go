package persistence

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// On Windows, os.Open denies deletion, as a virus scanner may.
func TestFileSystemsWaitForAnotherProgram(t *testing.T) {
	dir := t.TempDir()
	fsys := OS(dir)
	scan := func(name string) {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(50*time.Millisecond, func() { f.Close() })
	}
	if err := errors.Join(writeFile(fsys, "a", nil), writeFile(fsys, "b", nil)); err != nil {
		t.Fatal(err)
	}
	scan("b")
	if err := fsys.Rename("a", "b"); err != nil {
		t.Error(err)
	}
	scan("b")
	if err := fsys.Remove("b"); err != nil {
		t.Error(err)
	}
}

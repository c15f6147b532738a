package persistence

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
)

// writePlainMeta writes a file as the data formats 1 to 8 did.
func writePlainMeta(t *testing.T, path string, entries int) {
	db, err := bolt.Open(path, 0o600, nil)
	if err == nil {
		err = errors.Join(db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucket(plainBucket())
			for i := 0; err == nil && i < entries; i++ {
				err = b.Put(fmt.Appendf(nil, "key%04d", i), fmt.Appendf(nil, "value%04d", i))
			}
			return errors.Join(err, b.Put([]byte("empty"), []byte{}))
		}), db.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestMetaGetsChecksums(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, metaName)
	writePlainMeta(t, path, 1000)
	// start returns the entries and the file after a start in a directory of the given format.
	start := func(format int) (entries string, file []byte) {
		t.Helper()
		m, err := OpenMeta(path)
		if err = errors.Join(err, writeFile(OS(dir), formatName, fmt.Appendln(nil, format))); err != nil {
			t.Fatal(err)
		}
		err = errors.Join(m.AddChecksums(), m.Commit([]Change{set("new", "1")}))
		entries = contents(t, m)
		file, failed := os.ReadFile(path)
		if err = errors.Join(err, failed, m.Close()); err != nil {
			t.Fatal(err)
		}
		return entries, file
	}
	want, plain := start(8)
	if bytes.Contains(plain, checkedBucket()) || strings.Count(want, "=") != 1002 {
		t.Fatalf("the file was converted for an earlier format, or has %d entries", strings.Count(want, "="))
	}
	for range 2 {
		if got, _ := start(FormatVersion); got != want {
			t.Fatal("the entries have changed")
		}
	}

	file, _ := os.ReadFile(path)
	if err := os.WriteFile(path, bytes.ReplaceAll(file, []byte("value0500"), []byte("valve0500")), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenMeta(path); !errors.As(err, new(*CorruptionError)) || !strings.Contains(err.Error(), "key0500") {
		t.Fatalf("with a corrupt value: %v", err)
	}
	keepAll := func(found []Change) ([]Change, bool) { return found, true }
	if err := SalvageMeta(path, slog.New(slog.DiscardHandler), keepAll); err != nil {
		t.Fatal(err)
	}
	if got, _ := start(FormatVersion); got != strings.Replace(want, "key0500=value0500 ", "", 1) {
		t.Error("the salvage has not dropped exactly the corrupt entry")
	}
}

// bbolt writes a transaction's header last. A crash before that leaves the new pages beside the old headers.
func TestCrashWhileMetaGetsChecksums(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, metaName)
	writePlainMeta(t, path, 1000)
	m, err := OpenMeta(path)
	if err = errors.Join(err, writeFile(OS(dir), formatName, fmt.Appendln(nil, FormatVersion))); err != nil {
		t.Fatal(err)
	}
	want := contents(t, m)
	before, _ := os.ReadFile(path)
	err = errors.Join(m.AddChecksums(), m.Close())
	crashed, _ := os.ReadFile(path)
	copy(crashed, before[:2*os.Getpagesize()])
	if err = errors.Join(err, os.WriteFile(path, crashed, 0o600)); err == nil {
		m, err = OpenMeta(path)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if contents(t, m) != want || m.AddChecksums() != nil || contents(t, m) != want {
		t.Error("the entries have changed")
	}
}

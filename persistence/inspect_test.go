package persistence

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Inspect accepts a valid directory and names the problem in an invalid one.
func TestInspect(t *testing.T) {
	dir := t.TempDir()
	if err := Inspect(filepath.Join(dir, "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing directory: %v", err)
	}
	if err := Inspect(dir); err == nil || !strings.Contains(err.Error(), "not a Leveret data directory") {
		t.Errorf("a foreign directory: %v", err)
	}
	m, err := OpenMeta(filepath.Join(dir, metaName))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.Commit([]Change{{[]byte("k"), []byte("v")}}); err != nil {
		t.Fatal(err)
	}
	l, w := open(t, Options{FS: OS(dir), SegmentSize: 64 << 10})
	for i := uint64(1); i <= 1000; i++ {
		w.publish([]uint64{1, i}, 0, "", 300)
	}
	if err := Inspect(dir); !errors.Is(err, ErrLocked) {
		t.Errorf("while it is used: %v", err)
	}
	l.Close()
	m.Close()
	if err := Inspect(dir); err != nil {
		t.Errorf("after a clean shutdown: %v", err)
	}
	inspectStream(t, dir)
	var corruption *CorruptionError
	third := filepath.Join(dir, segmentName(3))
	b, err := os.ReadFile(third)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(third, flipped(b, 20), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Inspect(dir); !errors.As(err, &corruption) || corruption.File != segmentName(3) {
		t.Errorf("a corrupt header: %v", err)
	}
	_ = os.Remove(third)
	if err := Inspect(dir); !errors.As(err, &corruption) || corruption.Reason != "segment is missing" {
		t.Errorf("a missing segment: %v", err)
	}
	_ = os.WriteFile(third, b, 0o600)
	meta, _ := os.ReadFile(filepath.Join(dir, metaName))
	_ = os.WriteFile(filepath.Join(dir, metaName), meta[:10_000], 0o600)
	if err := Inspect(dir); !errors.As(err, &corruption) || corruption.File != metaName {
		t.Errorf("truncated metadata: %v", err)
	}
}

// inspectStream checks that Inspect accepts a stream with a torn append and rejects a corrupt
// stream.
func inspectStream(t *testing.T, dir string) {
	t.Helper()
	s, err := openStream(OS(dir), false)
	if err != nil {
		t.Fatal(err)
	}
	for first := range uint64(2) {
		if err := appendMessages(s, first+1, true, []int64{5}, []uint32{3}, []byte("one")); err != nil {
			t.Fatal(err)
		}
	}
	newest, older := filepath.Join(dir, streamName(7, 2)), filepath.Join(dir, streamName(7, 1))
	b, err := os.ReadFile(newest)
	if err != nil {
		t.Fatal(err)
	}
	torn := append(b, "half a chunk"...)
	if err := os.WriteFile(newest, torn, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Inspect(dir); err != nil {
		t.Errorf("a torn append: %v", err)
	}
	if now, _ := os.ReadFile(newest); string(now) != string(torn) {
		t.Error("a file was changed")
	}
	if b, err = os.ReadFile(older); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(older, flipped(b, 3), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Inspect(dir); !errors.As(err, new(*CorruptionError)) || !strings.Contains(err.Error(), streamName(7, 1)) {
		t.Errorf("a corrupt stream: %v", err)
	}
	if err := os.WriteFile(older, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

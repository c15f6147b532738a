package persistence

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// newTestStore combines l with a new metadata file and the streams of fs.
func newTestStore(t *testing.T, fs FS, l *Log) *Store {
	t.Helper()
	m, err := OpenMeta(filepath.Join(t.TempDir(), metaName))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	s, err := OpenStreams(fs, false, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return &Store{m, l, s}
}

// hookWriter is a buffer that calls f before each write.
type hookWriter struct {
	bytes.Buffer
	f func()
}

func (h *hookWriter) Write(p []byte) (int, error) {
	h.f()
	return h.Buffer.Write(p)
}

func restoredLog(t *testing.T, backup []byte) (*Log, *owner, string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	if err := Restore(dir, bytes.NewReader(backup)); err != nil {
		t.Fatal(err)
	}
	l, w := open(t, Options{FS: OS(dir), SegmentSize: 64 << 10})
	t.Cleanup(func() { _ = l.Close() })
	return l, w, dir
}

// Messages are published and settled, and segments are reclaimed, during a backup. The backup must
// hold exactly the messages that were live when it started.
func TestBackupDuringAppends(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 64 << 10})
	defer l.Close()
	rng := rand.New(rand.NewPCG(1, 2))
	next := uint64(0)
	step := func() {
		for range 20 {
			next++
			w.publish([]uint64{1, next}, 0, "", 100+rng.IntN(400))
			if next > 300 {
				w.settle(1, next-300, next-300+rng.Uint64N(2)) // some are settled twice
			}
		}
		if next%100 == 0 {
			w.publish([]uint64{2, next}, 0, "", 100) // never settled, so it is copied forward
		}
	}
	for range 200 {
		step()
	}
	for range 3 {
		await(t, l, everything)
		w.mu.Lock()
		before, oldestThen := maps.Clone(w.live), oldestSegment(l)
		w.mu.Unlock()
		out := &hookWriter{f: step}
		if err := newTestStore(t, fs, l).Backup(t.Context(), out, new(Checker)); err != nil {
			t.Fatal(err)
		}
		_, r, _ := restoredLog(t, out.Bytes())
		r.check(t)
		if len(r.live) != len(before) {
			t.Fatalf("%d messages, want %d", len(r.live), len(before))
		}
		for p, e := range before {
			if now, ok := r.live[p]; !ok || now.size != e.size {
				t.Fatalf("%v of %d bytes is %v", p, e.size, now)
			}
		}
		for range 300 {
			step()
		}
		await(t, l, everything)
		testkit.Eventually(t, "a segment is reclaimed", func() bool { return oldestSegment(l) > oldestThen })
	}
}

// While a backup waits for a slow reader, appends continue and the segments that the backup needs
// are not reclaimed.
func TestBackupPinsSegments(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 64 << 10})
	defer l.Close()
	for i := uint64(1); i <= 1000; i++ {
		w.publish([]uint64{1, i}, 0, "", 300)
	}
	await(t, l, everything)
	first, calls := oldestSegment(l), 0
	out := &hookWriter{f: func() {
		if calls++; calls != 2 { // after the metadata snapshot
			return
		}
		w.settle(1, 1, 990)
		for i := uint64(1001); i <= 3000; i++ {
			w.publish([]uint64{1, i}, 0, "", 300)
			w.settle(1, i, i)
		}
		await(t, l, everything)
		if oldestSegment(l) != first {
			t.Error("a segment that is to be copied was reclaimed")
		}
	}}
	s := newTestStore(t, fs, l)
	if err := s.Backup(t.Context(), out, new(Checker)); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "a segment is reclaimed", func() bool { return oldestSegment(l) > first })
	_, r, _ := restoredLog(t, out.Bytes())
	if r.check(t); len(r.live) != 1000 {
		t.Errorf("%d messages, want the 1000 from before the backup", len(r.live))
	}
}

// Stream files are deleted only after the backup, and a concurrent second backup is refused.
func TestBackupPinsStreamFiles(t *testing.T) {
	fs := memfs.New()
	l, _ := open(t, Options{FS: fs})
	defer l.Close()
	s := newTestStore(t, fs, l)
	stream, err := s.Streams.Open(7, false)
	if err != nil {
		t.Fatal(err)
	}
	for n := range uint64(3) {
		if err := appendMessages(stream, 1+2*n, true, []int64{5, 6}, []uint32{3, 4}, []byte("onetwo!")); err != nil {
			t.Fatal(err)
		}
	}
	tried := false
	out := &hookWriter{f: func() {
		if tried {
			return
		}
		tried = true
		if err := s.Backup(t.Context(), io.Discard, new(Checker)); !errors.Is(err, ErrBackupInProgress) {
			t.Errorf("a second backup at the same time: %v", err)
		}
		if err := stream.Trim(4); err != nil {
			t.Error(err)
		}
		// The backup must not have messages that are newer than its log.
		if err := appendMessages(stream, 7, false, []int64{7}, []uint32{5}, []byte("three")); err != nil {
			t.Error(err)
		}
	}}
	if err := s.Backup(t.Context(), out, new(Checker)); err != nil {
		t.Fatal(err)
	}
	if names, _ := fs.ReadDir(streamDir); len(names) != 1 {
		t.Errorf("%v are left after the backup", names)
	}
	_, _, dir := restoredLog(t, out.Bytes())
	copied, err := OpenStreams(OS(dir), false, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	again, err := copied.Open(7, false)
	if err != nil {
		t.Fatal(err)
	}
	if firsts, next := fileStarts(again); next != 7 || len(firsts) != 3 {
		t.Errorf("files from %v up to %d", firsts, next)
	}
}

// No commit completes while the callback of Snapshot runs.
func TestMetaSnapshot(t *testing.T) {
	m, err := OpenMeta(filepath.Join(t.TempDir(), metaName))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	set := func(v string) error { return m.Commit([]Change{{[]byte("k"), []byte(v)}}) }
	if err := set("old"); err != nil {
		t.Fatal(err)
	}
	var committed atomic.Bool
	done := make(chan error, 1)
	read, err := m.Snapshot(func() {
		go func() {
			err := set("new")
			committed.Store(true)
			done <- err
		}()
		if committed.Load() {
			t.Error("a commit completed during the snapshot callback")
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	b, err := read()
	if err := errors.Join(err, <-done); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), metaName)
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := OpenMeta(path)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.Load(func(_, v []byte) error {
		if string(v) != "old" {
			t.Errorf("the copy has %q", v)
		}
		return nil
	})
}

func TestBackupStopsOnCancelOrClose(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 64 << 10})
	for i := uint64(1); i <= 1000; i++ {
		w.publish([]uint64{1, i}, 0, "", 300)
	}
	s := newTestStore(t, fs, l)
	ctx, cancel := context.WithCancel(t.Context())
	if err := s.Backup(ctx, &hookWriter{f: cancel}, new(Checker)); !errors.Is(err, context.Canceled) {
		t.Errorf("with a cancelled context: %v", err)
	}
	if err := s.Backup(t.Context(), io.Discard, new(Checker)); err != nil {
		t.Errorf("the next backup: %v", err)
	}
	l.Close()
	if err := s.Backup(t.Context(), io.Discard, new(Checker)); err == nil {
		t.Error("a closed log was backed up")
	}
}

// Restore refuses a corrupt backup and leaves no files behind.
func TestRestoreRejectsCorruptBackup(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs, SegmentSize: 64 << 10})
	defer l.Close()
	for i := uint64(1); i <= 100; i++ {
		w.publish([]uint64{1, i}, 0, "", 300)
	}
	var out bytes.Buffer
	if err := newTestStore(t, fs, l).Backup(t.Context(), &out, new(Checker)); err != nil {
		t.Fatal(err)
	}
	valid := out.Bytes()
	segment := bytes.Index(valid, []byte(headerMagic))
	for name, c := range map[string]struct {
		backup []byte
		want   string
	}{
		"byte":      {flipped(valid, segment+5000), segmentName(1) + ": file is corrupt"},
		"metadata":  {flipped(valid, 2048+100), metaName + ": file is corrupt"},
		"header":    {flipped(valid, segment-512), "corrupt or truncated after " + metaName},
		"cut":       {valid[:segment+3000], segmentName(1) + ": file is truncated"},
		"no end":    {valid[:segment-512], "truncated after " + metaName},
		"not ours":  {bytes.Repeat([]byte("x"), 2000), "not a Leveret backup"},
		"gzipped":   {[]byte("\x1f\x8b\x08\x00"), "compressed with gzip"},
		"empty":     {nil, "not a Leveret backup"},
		"newer":     {archive(t, backupName, "99"), "newer version"},
		"odd":       {archive(t, backupName, "x"), "invalid format number"},
		"path":      {archive(t, backupName, "1", "../evil", "x"), "../evil: file does not belong"},
		"deep path": {archive(t, backupName, "1", "log/../../evil", "x"), "does not belong"},
		"absolute":  {archive(t, backupName, "1", "/etc/passwd", "x"), "does not belong"},
		"twice":     {archive(t, backupName, "1", metaName, "x", metaName, "x"), "duplicate entry"},
		"missing":   {archive(t, backupName, "1", manifestName, "00000000 0 meta.db\n"), metaName + ": file is missing"},
		"unlisted":  {archive(t, backupName, "1", metaName, "x", manifestName, ""), "not in the manifest"},
		"manifest":  {archive(t, backupName, "1", manifestName, "nonsense"), "manifest: file is corrupt"},
	} {
		dir := filepath.Join(t.TempDir(), "data")
		err := Restore(dir, bytes.NewReader(c.backup))
		var refused *BackupError
		if !errors.As(err, &refused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		err = Verify(bytes.NewReader(c.backup), new(Checker))
		if !errors.As(err, &refused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: Verify: %v, want %q", name, err, c.want)
		}
		if left, _ := os.ReadDir(dir); len(left) != 0 {
			t.Errorf("%s: %v is left", name, left)
		}
	}
}

func flipped(b []byte, at int) []byte {
	b = bytes.Clone(b)
	b[at] ^= 1
	return b
}

// archive builds a tar file from alternating names and contents.
func archive(t *testing.T, words ...string) []byte {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for i := 0; i < len(words); i += 2 {
		err := w.WriteHeader(&tar.Header{Name: words[i], Size: int64(len(words[i+1])), Mode: 0o600})
		if _, failed := w.Write([]byte(words[i+1])); err != nil || failed != nil {
			t.Fatal(err, failed)
		}
	}
	_ = w.Close()
	return out.Bytes()
}

func TestRestoreRequiresEmptyDirectory(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "mine"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Restore(dir, strings.NewReader("")); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%s is not empty: it contains \"mine\"", dir)) {
		t.Errorf("into a directory that is not empty: %v", err)
	}
}

// A node must never start on restored data without knowing it, so the mark precedes the metadata.
func TestInterruptedRestoreLeavesItsMark(t *testing.T) {
	dir := t.TempDir()
	// A directory in the place of the metadata file interrupts the last step.
	for _, name := range []string{filepath.Join(stagingDir, logDir), filepath.Join(stagingDir, streamDir), metaName} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, stagingDir, metaName), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if installRestored(dir) == nil {
		t.Fatal("the restore was not interrupted")
	}
	if _, err := os.Stat(filepath.Join(dir, RestoredFile)); err != nil {
		t.Error(err)
	}
}

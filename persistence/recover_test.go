package persistence

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// After a process kill, recovery finds everything that was written.
func TestRecoveryAfterKill(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs})
	for i := range uint64(100) {
		w.publish([]uint64{1, i}, 0, "", 100)
	}
	await(t, l, everything)
	m := fs.CloneSynced()
	l.Close()
	for range 2 {
		l, w = open(t, Options{FS: m})
		if l.CleanShutdown() {
			t.Error("clean after a kill")
		}
		if len(w.live) != 100 {
			t.Fatalf("%d messages", len(w.live))
		}
		m2 := m.CloneSynced()
		l.Close()
		m = m2
	}
}

// The clean shutdown marker lets recovery detect that the end of the log is missing.
func TestShutdownMarker(t *testing.T) {
	base := memfs.New()
	l, w := open(t, Options{FS: base, SegmentSize: 16 << 10})
	for i := range uint64(100) {
		w.publish([]uint64{1, i}, 0, "", 1000)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	names := segmentsOf(t, base)
	tests := []struct {
		name       string
		corruption func(m *memfs.FS)
		refuse     bool
		clean      bool
	}{
		{"untouched", func(*memfs.FS) {}, false, true},
		{"last segment missing", func(m *memfs.FS) { delete(m.Names, names[len(names)-1]) }, true, false},
		{"all segments missing", func(m *memfs.FS) {
			for _, n := range names {
				delete(m.Names, n)
			}
		}, true, false},
		{"marker corrupt", func(m *memfs.FS) { m.Names[markerName].Write([]byte{0}, 9) }, false, false},
		{"marker truncated", func(m *memfs.FS) { m.Names[markerName].Resize(10) }, false, false},
		{"marker missing", func(m *memfs.FS) { delete(m.Names, markerName); delete(m.Stable, markerName) }, false, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m := base.CloneSynced()
			tt.corruption(m)
			l, err := Open(Options{FS: m, Owner: newOwner(), SegmentSize: 16 << 10})
			if bad := (*CorruptionError)(nil); tt.refuse != errors.As(err, &bad) {
				t.Fatalf("error is %v", err)
			}
			if err != nil {
				l, err = Open(Options{FS: m, Owner: newOwner(), SegmentSize: 16 << 10, Salvage: true})
				if err != nil {
					t.Fatal(err)
				}
			}
			defer l.Close()
			if l.CleanShutdown() != tt.clean {
				t.Errorf("CleanShutdown is %v", l.CleanShutdown())
			}
			keepNothing := rand.New(rand.NewPCG(1, 1))
			if m.Crash(keepNothing).Names[markerName] != nil {
				t.Error("the shutdown marker was not removed durably")
			}
		})
	}
}

func TestEmptyLog(t *testing.T) {
	fs := memfs.New()
	for i := range 3 {
		l, w := open(t, Options{FS: fs})
		if !l.CleanShutdown() || len(w.live) != 0 {
			t.Errorf("start %d: clean is %v, %d messages", i, l.CleanShutdown(), len(w.live))
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// If all messages are removed before each shutdown, the log stays small across restarts.
func TestDrainedLogStaysSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		for i := range uint64(3) {
			l, w := open(t, Options{FS: fs, SegmentSize: 16 << 10})
			if len(w.live) != 0 {
				t.Fatalf("%d messages", len(w.live))
			}
			for k := range uint64(100) {
				w.publish([]uint64{i, k}, 0, "", 1000)
			}
			w.cut(KindTombstone, i, 100)
			await(t, l, everything)
			synctest.Wait()
			if s := l.Stats(); s.Segments > 2 || s.Live != 0 {
				t.Errorf("%+v", s)
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

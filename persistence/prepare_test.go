package persistence

import (
	"errors"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

func TestRecoveredSegmentIsNeverReplaced(t *testing.T) {
	fs := memfs.New()
	l, w := open(t, Options{FS: fs})
	for i := range uint64(100) {
		w.publish([]uint64{1, i}, 0, "", 100)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}

	l, _ = open(t, Options{FS: fs})
	if err := l.EnsureCreated(); err != nil {
		t.Errorf("EnsureCreated: %v", err)
	}
	// ensureFile must refuse a caller that mistakes a recovered segment for a planned one.
	if err := l.ensureFile(&segment{number: 1, size: minSegmentSize}); !errors.Is(err, errSegmentInUse) {
		t.Errorf("ensureFile returned %v, want errSegmentInUse", err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}

	l, w = open(t, Options{FS: fs})
	defer l.Close()
	if len(w.live) != 100 {
		t.Fatalf("%d messages after a restart, want 100", len(w.live))
	}
	w.check(t)
}

package mgmt

import (
	"io"
	"runtime/pprof"
	"strings"
	"testing"
)

// TestProfile checks that a profile is gzip-compressed, as pprof expects, and that only one runs at
// a time.
func TestProfile(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	if w := s.asOperator(t, "GET", "/api/leveret/profile?seconds=0", nil); w.Code != 200 ||
		!strings.HasPrefix(w.Body.String(), "\x1f\x8b") {
		t.Errorf("%d %q", w.Code, w.Body)
	}
	if err := pprof.StartCPUProfile(io.Discard); err != nil {
		t.Fatal(err)
	}
	defer pprof.StopCPUProfile()
	for query, want := range map[string]string{"seconds=0": "already being recorded",
		"seconds=61": "an integer from 0 to 60"} {
		if w := s.asOperator(t, "GET", "/api/leveret/profile?"+query, nil); w.Code != 400 ||
			!strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %d %s", query, w.Code, w.Body)
		}
	}
}

//go:build unix

package frontend

import (
	"errors"
	"testing"
)

// Windows cannot wait for data without a buffer, so its sockets are never cold.
func TestSocketBecomesWarmWhenBusyAndColdWhenIdle(t *testing.T) {
	near, far := loopback(t)
	s, _ := newTestSocket(near)
	if !s.cold {
		t.Fatal("a new socket is warm")
	}
	buf := make([]byte, 16)
	one := func() {
		t.Helper()
		if _, err := far.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if err := s.Wait(); err != nil {
			t.Fatal(err)
		}
		if n, err := s.Read(buf); n != 1 || err != nil {
			t.Fatalf("read %d, %v", n, err)
		}
	}
	for s.cold { // until enough reads arrive within coldAfter
		one()
	}
	s.SetBetweenFrames(true)
	if _, err := s.Read(buf); !errors.Is(err, ErrIdle) {
		t.Fatalf("a silent socket returned %v, want ErrIdle", err)
	}
	if !s.cold {
		t.Error("a silent socket is warm")
	}
	one()
}

package main

import (
	"os"
	"slices"
	"testing"
	"time"
)

func TestFsyncFloor(t *testing.T) {
	r := &runner{scratch: t.TempDir(), duration: 100 * time.Millisecond}
	fs, err := fsyncFloor(t.Context(), r)
	if err != nil || slices.ContainsFunc(fs, func(f metric) bool { return f.value <= 0 }) ||
		fs[0].value > 1.1*everydayRate {
		t.Errorf("%v, %v", fs, err)
	}
	if left, err := os.ReadDir(r.scratch); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

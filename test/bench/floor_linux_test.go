package main

import (
	"context"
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

func TestWriteFloorsReportCPU(t *testing.T) {
	r := &runner{scratch: t.TempDir(), scale: 0.004} // 12 batches, so the last fsync covers only two
	for key, floor := range map[string]func(context.Context, *runner) ([]metric, error){
		"write µs": diskBandwidth(3), "produce µs": produceFloor} {
		fs, err := floor(t.Context(), r)
		if cpu := valuesOf([][]metric{fs}, key); err != nil || cpu == nil || cpu[0] <= 0 {
			t.Errorf("%s: %v, %v", key, fs, err)
		}
	}
	if left, err := os.ReadDir(r.scratch); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

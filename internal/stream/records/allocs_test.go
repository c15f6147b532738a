//go:build !race

package records

import (
	"runtime"
	"testing"

	"github.com/leveretmq/leveret/internal/stream/entries"
)

func TestUncompressedBatchesDoNotAllocate(t *testing.T) {
	b := build(sample...)
	if n := testing.AllocsPerRun(100, func() {
		count := 0
		_, err := Validate(b)
		if err != nil || b.Records(func(Record) bool { count++; return true }) != nil || count != len(sample) {
			t.Fatal("the batch was refused")
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestDeclaredSizeIsNotAllocated(t *testing.T) {
	b := withRecords(build(sample...), entries.Snappy, []byte{0xff, 0xff, 0xff, 0x1f, 0}) // declares 64 MiB
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := Validate(b)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err == nil || allocated > 1<<20 {
		t.Errorf("got %v after allocating %d bytes", err, allocated)
	}
}

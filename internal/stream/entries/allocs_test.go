//go:build !race

package entries

import (
	"runtime"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestUncompressedEntriesDoNotAllocate(t *testing.T) {
	for _, b := range [][]byte{join("message"), encode(subBatch(t, None, sample...))} {
		if n := testing.AllocsPerRun(100, func() {
			if e, _, ok := Cut(b); !ok || e.Check(1000) != nil {
				t.Fatal("the entry was refused")
			}
		}); n != 0 {
			t.Errorf("%x: %v allocations", b, n)
		}
	}
}

func TestDeclaredSizesAreNotAllocated(t *testing.T) {
	bad := []Entry{
		sampleEntry(Snappy, testkit.Unhex(t, "ffffff7f0000000000")),               // a block of 256 MiB
		sampleEntry(Zstd, testkit.Unhex(t, "28b52ffda0000000070100000000000000")), // a frame of 112 MiB
		sampleEntry(Zstd, testkit.Unhex(t, "28b52ffd0088010000")),                 // an empty frame with a window of 128 MiB
	}
	for _, c := range allCodecs {
		e := subBatch(t, c, sample...)
		e.UncompressedSize = MaxUncompressedSize
		bad = append(bad, e)
	}
	for _, e := range bad {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := e.Check(1000)
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; err == nil || n > 1<<20 {
			t.Errorf("%x: allocated %d bytes and returned %v", e.Data, n, err)
		}
	}
}

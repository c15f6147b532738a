package quorum

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Catch-up and recovery store messages in any order, and a message may be stored twice.
func TestPackedAttributesMatchAMap(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 20, 5) {
		random := rand.New(rand.NewPCG(seed, 0))
		s, want := newAppliedState(), map[uint64][]byte{}
		for pos := uint64(1); pos <= 5000; pos++ {
			seq := 1 + random.Uint64N(3*blockLen)
			if random.IntN(50) == 0 {
				s.settle(seq, seq+random.Uint64N(blockLen), func(seq uint64, _ record) { delete(want, seq) })
			} else {
				attr := bytes.Repeat([]byte{byte(pos)}, random.IntN(3)*random.IntN(150))
				s.store(seq, record{pos: pos}, attr)
				if len(attr) > 0 { // a copy without an attribute keeps the earlier one
					want[seq] = attr
				}
			}
			for seq := uint64(1); pos%50 == 0 && seq <= 4*blockLen; seq++ {
				if got := s.attr(seq); !bytes.Equal(got, want[seq]) {
					t.Fatalf("seed %d, step %d: message %d has the attribute %x, want %x", seed, pos, seq, got, want[seq])
				}
			}
		}
	}
}

func TestAttributesOfSettledMessagesAreFreed(t *testing.T) {
	s := newAppliedState()
	for seq := uint64(1); seq < blockLen; seq++ {
		s.store(seq, record{pos: seq}, make([]byte, 200))
	}
	s.settle(2, blockLen, func(uint64, record) {})
	if held := cap(s.blocks[0].attrs.data); held != 200 {
		t.Errorf("one message with an attribute of 200 bytes holds %d bytes", held)
	}
}

// BenchmarkAppliedStateMemory reports a replica's heap per message, by the size of the attribute.
func BenchmarkAppliedStateMemory(b *testing.B) {
	const messages = 1_000_000
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	for _, size := range []int{0, 9, 13, 36} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			var s *appliedState
			before, attr := heap(), make([]byte, size)
			for b.Loop() {
				s = newAppliedState()
				for seq := uint64(1); seq <= messages; seq++ {
					s.store(seq, record{pos: seq}, attr)
				}
			}
			b.ReportMetric((heap()-before)/messages, "B/message")
			runtime.KeepAlive(s)
		})
	}
}

package quorum

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// The differences within a block take every width and both signs.
func TestBlocksMatchAMap(t *testing.T) {
	attrOf := func(seq uint64) []byte { return bytes.Repeat([]byte{byte(seq)}, int(seq%30)) }
	for seed := range testkit.Seeds[uint64](0, 40, 10) {
		random := rand.New(rand.NewPCG(seed, 0))
		near := func(base uint64) uint64 {
			bits := random.UintN(uint(seed) + 2)
			return base + random.Uint64N(1<<bits) - 1<<bits/2
		}
		s, records, deliveries := newAppliedState(), map[uint64]record{}, map[uint64]deliveryState{}
		for step := range 3000 {
			seq := 1 + random.Uint64N(2*blockLen)
			old, live := records[seq]
			if b := s.blocks[seq/blockLen]; b != nil && seed%2 == 1 && random.IntN(3) == 0 {
				b.thinOut()
			}
			switch action := random.IntN(40); {
			case action == 0:
				s.settle(seq, seq+random.Uint64N(blockLen), func(seq uint64, r record) {
					if r != records[seq] {
						t.Fatalf("seed %d, step %d: settled %+v, want %+v", seed, step, r, records[seq])
					}
					delete(records, seq)
					delete(deliveries, seq)
				})
			case !live:
				records[seq] = record{near(1 << 50), uint32(near(1 << 20)), uint8(near(0))}
				s.store(seq, records[seq], attrOf(seq))
			case action < 20:
				old.pos = near(1 << 50)
				records[seq] = old
				s.move(seq, old.pos)
			default:
				deliveries[seq] = deliveryState{index: near(1 << 50), unacked: action%2 == 0,
					requeue: uint64(action % 3)}
				s.setDelivery(seq, deliveries[seq])
			}
			if s.find(seq) != records[seq] || s.delivery(seq) != deliveries[seq] {
				t.Fatalf("seed %d, step %d: message %d is %+v %+v, want %+v %+v",
					seed, step, seq, s.find(seq), s.delivery(seq), records[seq], deliveries[seq])
			}
		}
		all := map[uint64]record{}
		s.each(func(seq uint64, r record) {
			if all[seq] = r; !bytes.Equal(s.attr(seq), attrOf(seq)) {
				t.Fatalf("seed %d: message %d has the attribute %v", seed, seq, s.attr(seq))
			}
		})
		if !maps.Equal(all, records) || !maps.Equal(s.deliveries(), deliveries) {
			t.Fatalf("seed %d: the state has other records or delivery states than the maps", seed)
		}
	}
}

func heapBytes() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

func TestParkedMessageDoesNotKeepAWholeBlock(t *testing.T) {
	const parked = 2000
	before, s := heapBytes(), newAppliedState()
	for first := uint64(blockLen); first <= parked*blockLen; first += blockLen {
		for seq := first; seq < first+blockLen; seq++ {
			s.store(seq, record{pos: 1<<32 + seq*200, size: 140 + uint32(seq%20)}, []byte("deadline"))
			s.setDelivery(seq, deliveryState{index: seq, unacked: true})
		}
		s.nextSeq = first + blockLen
		s.setDelivery(first, deliveryState{index: first, deadLettered: 0x101})
		s.settle(first+1, first+blockLen-1, func(uint64, record) {})
	}
	if each := (heapBytes() - before) / parked; each > 600 {
		t.Errorf("a parked message takes %.0f bytes, want at most 600", each)
	}
	runtime.KeepAlive(s)
}

func TestReplicaNeedsFewBytesPerMessage(t *testing.T) {
	const messages = 200_000
	before, s := heapBytes(), newAppliedState()
	for seq := uint64(1); seq <= messages; seq++ {
		s.store(seq, record{pos: 1<<32 + seq*200, size: 140 + uint32(seq%20)}, nil)
	}
	if each := (heapBytes() - before) / messages; each > 8 {
		t.Errorf("a message takes %.1f bytes, want at most 8", each)
	}
	runtime.KeepAlive(s)
}

// The cleaner copies a message with its delivery state, so recovery can read an older state after a newer one.
func TestDeliveryStateOfLatestEntryWins(t *testing.T) {
	delivered, requeued := deliveryState{index: 5, unacked: true}, deliveryState{index: 9, requeue: 1}
	for _, order := range [][]deliveryState{{delivered, requeued}, {requeued, delivered}} {
		s := newAppliedState()
		s.store(1, record{pos: 1 << 32, size: 10}, nil)
		for _, d := range order {
			s.mergeDelivery(1, d)
		}
		if got := s.delivery(1); got != requeued {
			t.Errorf("merging %+v results in %+v", order, got)
		}
	}
}

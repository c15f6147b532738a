package queue

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestThinBlocksMatchAMap(t *testing.T) {
	for seed := range uint64(20) {
		random, want := rand.New(rand.NewPCG(seed, 0)), map[uint64]int64{}
		var x index
		x.init(new(blockPools))
		for range 2000 {
			seq := 1 + random.Uint64N(6*blockLen)
			if x.thinOut(random.Uint64N(7)); want[seq] != 0 {
				x.free(seq)
				delete(want, seq)
			} else if random.Uint64N(2*seed+1) == 0 {
				want[seq] = []int64{noDeadline, int64(seq)}[seq%2]
				x.raiseTail(seq + 1)
				x.put(seq, entry{loc: seq, meta: statusReady}, want[seq])
			}
			got := map[uint64]int64{}
			for seq, e := x.nextLive(1); e != nil; seq, e = x.nextLive(seq + 1) {
				got[e.loc] = x.deadline(seq, e)
			}
			if !maps.Equal(got, want) || (x.entry(seq) != nil) != (want[seq] != 0) {
				t.Fatalf("seed %d: the index has %v, want %v", seed, got, want)
			}
		}
		for seq := range want {
			x.free(seq)
		}
		if x.thin != nil || x.blocks.used > 1 {
			t.Fatalf("seed %d: the empty index has %d blocks, and the thin ones %v", seed, x.blocks.used, x.thin)
		}
	}
}

func TestParkedMessageDoesNotKeepAWholeBlock(t *testing.T) {
	const parked = 200
	for name, carryOver := range carryOvers {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, table("x-dead-letter-exchange", "x"))
			var want []string
			for i := range parked {
				want = append(want, fmt.Sprint(i))
				f.reject(want[i])
				f.offer(f.q)
				f.publish(slices.Repeat([]string{"m"}, blockLen)...)
				f.drain()
			}
			carryOver(f)
			if x := &f.q.state.index; len(x.thin) < parked-32 {
				t.Errorf("only %d of %d blocks are thin", len(x.thin), x.blocks.used+x.blocks.sparseUsed)
			}
			f.addRoute()
			equal(t, f.offer(f.q, f.queue(2, true, nil)), fmt.Sprint(want))
			equal(t, len(f.q.state.index.thin), 0)
		})
	}
}

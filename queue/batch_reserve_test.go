package queue

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// TestReserveHidesMessage checks that a reserved message is not delivered. Unreserve restores its
// position, and Move removes it.
func TestReserveHidesMessage(t *testing.T) {
	for _, args := range [][]any{nil, {"x-queue-type", "quorum"}, {"x-max-priority", int32(3)}} {
		f := newFixture(t, true, table(args...))
		f.publish("a", "b", "c", "d")
		equal(t, []bool{f.q.Reserve(2), f.q.Reserve(3), f.q.Reserve(2)}, "[true true false]")
		g := f.q.NewGetter()
		equal(t, f.get(g, false)[:1], "a") // a quorum queue adds x-delivery-count
		f.checkCounts(1, 1)
		f.q.Unreserve(3)
		f.settle(func(b *Batch) { b.Move(f.q, 2, Message{}, nil) })
		got := f.drain()
		for i := range got {
			got[i] = got[i][:1]
		}
		equal(t, got, "[c d]")
		equal(t, f.log.liveRefs(), 1) // message "a"
		f.q.Unreserve(2)
		f.checkCounts(0, 1)
	}
}

// TestRandomReservationsLoseNothing mixes reservations with other operations and checks that every
// remaining message is delivered exactly once at the end.
//
//tier:slow
func TestRandomReservationsLoseNothing(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 60, 20) {
		args := [][]any{nil, {"x-queue-type", "quorum"}, {"x-max-priority", int32(3)}}[seed%3]
		f, rng := newFixture(t, true, table(args...)), rand.New(rand.NewPCG(seed, 1))
		live, reserved := map[string]uint64{}, []uint64{}
		g := f.q.NewGetter()
		lastID := uint64(0)
		for n := uint64(1); n <= 600; n++ {
			m := newMessage(fmt.Sprint(n), true)
			m.Priority = uint8(rng.IntN(4))
			f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
			live[fmt.Sprint(n)] = n
			if seq := 1 + rng.Uint64N(n); f.q.Reserve(seq) {
				reserved = append(reserved, seq)
			}
			if len(reserved) > 0 && rng.IntN(2) == 0 {
				i := rng.IntN(len(reserved))
				if seq := reserved[i]; rng.IntN(2) == 0 {
					f.q.Unreserve(seq)
				} else {
					f.settle(func(b *Batch) { b.Move(f.q, seq, Message{}, nil) })
					delete(live, fmt.Sprint(seq))
				}
				reserved = slices.Delete(reserved, i, i+1)
			}
			if rng.IntN(3) == 0 && f.get(g, false) != "" {
				lastID++
			}
			if rng.IntN(10) == 0 {
				f.settle(func(b *Batch) { b.Requeue(g, 1, lastID) })
			}
		}
		for _, seq := range reserved {
			f.q.Unreserve(seq)
		}
		g.Release()
		got := map[string]uint64{}
		c := f.q.NewGetter()
		for n := range len(live) + 1 {
			f.q.Get(c, true, func(d Delivery, _ int, ok bool) {
				if got[string(d.Body)]++; !ok && n < len(live) || ok && live[string(d.Body)] == 0 {
					t.Fatalf("seed %d: get %d of %d returned %q, %v", seed, n, len(live), d.Body, ok)
				}
			})
			f.sched.runPageIns()
		}
		if len(got) != len(live)+1 { // plus one for the empty response
			t.Fatalf("seed %d: got %d messages, want %d", seed, len(got)-1, len(live))
		}
	}
}

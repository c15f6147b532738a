package txn

import (
	"context"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

func TestOnlyAnOpenTransactionPassesAFloor(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx, partition := t.Context(), map[uint64]Partition{1: {Stream: 1}}
		p, err := r.Init(ctx, "a", time.Minute, NoProducer)
		r.expect(err, nil)
		var begun []bool
		beforeRefusal, refusal := func() {}, error(stream.FloorError(7))
		r.Coordinator.opt.Mark = func(_ context.Context, _ uint64, m stream.Marker) error {
			switch {
			case m.Kind != stream.MarkBegin:
			case m.Floor == 7:
				begun = append(begun, m.First)
			default:
				beforeRefusal()
				return refusal
			}
			return nil
		}
		for range 2 {
			r.expect([]error{r.Add(ctx, "a", p, partition), r.End(ctx, "a", p, true)}, "[<nil> <nil>]")
		}
		beforeRefusal = func() { _ = r.End(ctx, "a", p, false) }
		r.expect([]any{r.Add(ctx, "a", p, partition), begun}, []any{ErrBusy, "[true false]"})
		beforeRefusal, refusal = func() {}, stream.ErrProducerLimit
		r.expect(r.Add(ctx, "a", p, partition), ErrPartitionFull)
	})
}

func TestAPartitionIsFirstUntilItsTransactionEnds(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx := t.Context()
		var first []bool
		r.Coordinator.opt.Mark = func(_ context.Context, _ uint64, m stream.Marker) error {
			if m.Kind == stream.MarkBegin {
				first = append(first, m.First)
			}
			return nil
		}
		for range 2 {
			p, err := r.Init(ctx, "a", time.Minute, NoProducer)
			r.expect(err, nil)
			for _, id := range []uint64{1, 2, 1, 2, 65, 257} { // the last shares its bit with the first
				r.expect([]error{r.Add(ctx, "a", p, map[uint64]Partition{id: {Stream: id}}), r.End(ctx, "a", p, id == 1)},
					"[<nil> <nil>]")
			}
			r.expect(first, "[true true false false true false]")
			first = nil
		}
	})
}

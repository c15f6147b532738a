package stream

import (
	"math"
	"math/rand/v2"
	"testing"
)

func TestReadersStopAtTheOldestOpenTransaction(t *testing.T) {
	s, open, random := NewMemoryStore(), map[int64]uint64{}, rand.New(rand.NewPCG(1, 0))
	for step := range uint64(20_000) {
		id, isDraining := random.Int64N(100), step/2000%2 == 1
		if isDraining || random.IntN(3) == 0 {
			delete(open, id)
			s.SetOutcome(Outcome{ProducerID: id})
		} else {
			open[id] = step + random.Uint64N(5)
			s.SetOutcome(Outcome{ProducerID: id, State: Open, First: open[id]})
		}
		want := uint64(math.MaxUint64)
		for _, first := range open {
			want = min(want, first)
		}
		if got := s.Decided(math.MaxUint64); got != want || len(s.openOrder) > 2*len(open)+20 {
			t.Fatalf("step %d: readers stop at %d, not %d; %d entries for %d", step, got, want, len(s.openOrder), len(open))
		}
	}
}

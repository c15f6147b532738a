package due

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestTable compares a Table with a map under random operations.
func TestTable(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var table Table
	want := map[uint64]int64{}
	for now := range int64(5000) {
		seq := r.Uint64N(2000)
		if got := table.Get(seq); got != want[seq] {
			t.Fatalf("Get(%d) = %d, want %d", seq, got, want[seq])
		}
		if want[seq] == 0 {
			want[seq] = now + 1 + r.Int64N(500)
			table.Add(seq, want[seq])
		} else if delete(want, seq); !table.Remove(seq) || table.Remove(seq) {
			t.Fatalf("Remove(%d) has the wrong result", seq)
		}
		for due := table.PopDue(now, nil); len(due) > 0; due = table.PopDue(now, nil) {
			for _, e := range due {
				if e.At != now || want[e.Seq] != now {
					t.Fatalf("%+v is due at %d", e, now)
				}
				delete(want, e.Seq)
			}
		}
		var all []Entry
		for seq, at := range want {
			all = append(all, Entry{at, seq})
		}
		slices.SortFunc(all, func(x, y Entry) int { return cmp.Or(cmp.Compare(x.At, y.At), cmp.Compare(x.Seq, y.Seq)) })
		n := 1 + r.IntN(20)
		isRight := func(got, earliest Entry) bool { return got.At == earliest.At && got.At == want[got.Seq] }
		got := table.Earliest(n)
		if table.Len() != len(all) || !slices.EqualFunc(got, all[:min(n, len(all))], isRight) {
			t.Fatalf("Earliest(%d) of %d = %v, want the start of %v", n, table.Len(), got, all)
		}
	}
}

package queue

import (
	"math/rand/v2"
	"testing"
)

// TestWindowAgainstMap applies the same random operations to a window and a map and compares them.
func TestWindowAgainstMap(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 3))
		var w window[uint64]
		m := map[uint64]uint64{}
		top := uint64(1)
		for range 3000 {
			switch n := r.Uint64N(20); {
			case n < 8:
				top++
				set(&w, m, top)
			case n == 8: // a large gap, as after recovery
				top += r.Uint64N(1 << r.IntN(50))
				set(&w, m, top)
			case n == 9: // an old key, as with a relocated record
				set(&w, m, 1+r.Uint64N(top))
			case n < 19:
				for k := range m {
					w.drop(k)
					delete(m, k)
					break
				}
			default:
				for k := range m { // remove all values, or all but one
					if len(m) > r.IntN(2) {
						w.drop(k)
						delete(m, k)
					}
				}
			}
			checkWindow(t, &w, m, r.Uint64N(top+2))
		}
	}
}

func set(w *window[uint64], m map[uint64]uint64, n uint64) {
	if m[n] == 0 {
		w.set(n, n*7)
		m[n] = n * 7
	}
}

func checkWindow(t *testing.T, w *window[uint64], m map[uint64]uint64, probe uint64) {
	t.Helper()
	if w.isEmpty() != (len(m) == 0) {
		t.Fatalf("empty %v with %d", w.isEmpty(), len(m))
	}
	if got := w.at(probe); (got == nil || *got == 0) != (m[probe] == 0) {
		t.Fatalf("at %d: %v, want %d", probe, got, m[probe])
	}
	want := uint64(1<<64 - 1)
	for k, v := range m {
		if got := w.at(k); got == nil || *got != v {
			t.Fatalf("at %d: %v, want %d", k, got, v)
		}
		if k >= probe {
			want = min(want, k)
		}
	}
	got, ok := w.next(probe)
	if ok != (want != 1<<64-1) || ok && got != want {
		t.Fatalf("next %d: %d %v, want %d", probe, got, ok, want)
	}
	if capacity := len(w.ring) + len(w.sparse); capacity > 64+minRingSize+8*(len(m)+1) && capacity > 2*maxIdleRingSize {
		t.Fatalf("%d slots for %d values", capacity, len(m))
	}
}

// TestWindowMemoryIgnoresGaps checks that one old value does not enlarge the ring while a million
// newer ones are added and removed.
func TestWindowMemoryIgnoresGaps(t *testing.T) {
	var w window[uint64]
	w.set(1, 1)
	for n := uint64(2); n < 1e6; n++ {
		w.set(n, n)
		w.drop(n)
	}
	if len(w.ring) > 256 || *w.at(1) != 1 {
		t.Fatalf("ring has %d slots for one value", len(w.ring))
	}
}

func TestSeqHeap(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 4))
	var heap seqHeap
	for range 200 {
		for range r.IntN(100) {
			heap.push(r.Uint64N(1000))
		}
		last := uint64(0)
		for n := len(heap) / 2; n > 0; n-- {
			if heap[0] < last {
				t.Fatalf("%d after %d", heap[0], last)
			}
			last = heap[0]
			heap.pop()
		}
	}
}

// isEmpty reports whether the window has no live values.
func (w *window[T]) isEmpty() bool { return w.used+w.sparseUsed == 0 }

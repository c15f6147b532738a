package queue

import (
	"slices"
	"sort"
)

// window is a map from integers to values, optimized for keys that keep increasing while the lowest
// ones are removed, such as sequence numbers and delivery IDs.
//
// Recent keys are stored in a ring, where a lookup is a single mask operation. A few old keys, such
// as that of a message that is never acknowledged, would stretch the ring over millions of gaps, so
// they move to a sorted sparse list. Memory use therefore depends on the number of values, not on
// the distance between the lowest and highest key.
//
// The zero T marks a removed key and cannot be stored.
type window[T comparable] struct {
	ring       []T    // ring[n & (len-1)] for first <= n < end; len is a power of two
	first, end uint64 // key range of the ring; empty if equal
	used       int    // live values in the ring
	sparse     []sparseEntry[T]
	sparseUsed int // live values in sparse
}

// sparseEntry is a key and value that are older than the ring's range.
type sparseEntry[T comparable] struct {
	n uint64
	v T
}

const (
	minRingSize     = 8
	maxIdleRingSize = 4096 // an empty ring with more slots than this is freed
)

// at returns a pointer to the value for key n, or nil if n has no slot. The slot of a removed key
// may still exist and then holds the zero T.
func (w *window[T]) at(n uint64) *T {
	if n-w.first < w.end-w.first {
		return &w.ring[n&uint64(len(w.ring)-1)]
	}
	if len(w.sparse) == 0 {
		return nil
	}
	return w.sparseAt(n)
}

func (w *window[T]) sparseAt(n uint64) *T {
	i := w.search(n)
	if i < len(w.sparse) && w.sparse[i].n == n {
		return &w.sparse[i].v
	}
	return nil
}

func (w *window[T]) search(n uint64) int {
	return sort.Search(len(w.sparse), func(i int) bool { return w.sparse[i].n >= n })
}

// set stores the non-zero value v under key n, which must not have a live value.
func (w *window[T]) set(n uint64, v T) {
	inSparse := len(w.sparse) > 0 && n <= w.sparse[len(w.sparse)-1].n
	if w.first == w.end && !inSparse {
		w.first, w.end = n, n
	}
	if n < w.first && (inSparse || !w.extendDown(n)) {
		w.setSparse(n, v)
		return
	}
	if n >= w.end {
		w.extendUp(n)
	}
	w.ring[n&uint64(len(w.ring)-1)] = v
	w.used++
}

func (w *window[T]) setSparse(n uint64, v T) {
	i := w.search(n)
	if i == len(w.sparse) || w.sparse[i].n != n {
		w.sparse = slices.Insert(w.sparse, i, sparseEntry[T]{n: n})
	}
	w.sparse[i].v = v
	w.sparseUsed++
}

// extendUp extends the ring to include n, which must be at least end. If the ring would then be
// mostly gaps, its values move to the sparse list first.
func (w *window[T]) extendUp(n uint64) {
	if n-w.first >= uint64(len(w.ring)) {
		if !w.isDense(n - w.first + 1) {
			w.moveToSparse()
			w.first = n
		}
		w.grow(n - w.first + 1)
	}
	w.end = n + 1
}

// extendDown extends the ring to include n, which must be below first. It returns false if the ring
// would become too sparse. The sparse list must have no key at or above n.
func (w *window[T]) extendDown(n uint64) bool {
	if !w.isDense(w.end - n) {
		return false
	}
	w.grow(w.end - n)
	w.first = n
	return true
}

func (w *window[T]) isDense(span uint64) bool {
	return span <= 64 || span/4 <= uint64(w.used)
}

// grow enlarges the ring to at least span slots and keeps its key range.
func (w *window[T]) grow(span uint64) {
	if span <= uint64(len(w.ring)) {
		return
	}
	size := max(minRingSize, 2*len(w.ring))
	for uint64(size) < span {
		size *= 2
	}
	ring := make([]T, size)
	for n := w.first; n < w.end; n++ {
		ring[n&uint64(size-1)] = w.ring[n&uint64(len(w.ring)-1)]
	}
	w.ring = ring
}

// moveToSparse moves the ring's live values to the sparse list and empties the ring.
func (w *window[T]) moveToSparse() {
	var zero T
	for n := w.first; n < w.end; n++ {
		p := &w.ring[n&uint64(len(w.ring)-1)]
		if *p != zero {
			w.sparse = append(w.sparse, sparseEntry[T]{n, *p})
			*p = zero
		}
	}
	w.sparseUsed += w.used
	w.first, w.used = w.end, 0
}

// drop removes the live key n and trims both ends of the ring.
func (w *window[T]) drop(n uint64) {
	if n-w.first >= w.end-w.first {
		w.dropSparse(n)
		return
	}
	var zero T
	mask := uint64(len(w.ring) - 1)
	w.ring[n&mask] = zero
	w.used--
	if w.used == 0 {
		w.first = w.end
		if len(w.ring) > maxIdleRingSize {
			w.ring = nil
		}
		return
	}
	for w.ring[w.first&mask] == zero {
		w.first++
	}
	for w.ring[(w.end-1)&mask] == zero {
		w.end--
	}
}

// dropSparse removes key n from the sparse list by leaving a gap. The list is compacted when half
// of it is gaps, so the amortized cost per key does not depend on the order of removal.
func (w *window[T]) dropSparse(n uint64) {
	var zero T
	w.sparse[w.search(n)].v = zero
	w.sparseUsed--
	if w.sparseUsed*2 <= len(w.sparse) {
		w.sparse = slices.DeleteFunc(w.sparse, func(a sparseEntry[T]) bool { return a.v == zero })
	}
	if w.sparseUsed == 0 {
		w.sparse = nil
	}
}

// next returns the lowest live key that is at least n, or false if there is none.
func (w *window[T]) next(n uint64) (uint64, bool) {
	var zero T
	if w.sparseUsed > 0 {
		for i := w.search(n); i < len(w.sparse); i++ {
			if w.sparse[i].v != zero {
				return w.sparse[i].n, true
			}
		}
	}
	for n = max(n, w.first); n < w.end; n++ {
		if w.ring[n&uint64(len(w.ring)-1)] != zero {
			return n, true
		}
	}
	return 0, false
}

// Package due provides a min-heap of messages ordered by due time. A heap may hold millions of
// entries, so each entry is 16 bytes, contains no pointer and, unlike with container/heap, needs no
// allocation.
package due

// Entry records that message Seq is due at time At. Entries with equal times are ordered by Seq.
type Entry struct {
	At  int64
	Seq uint64
}

func (e Entry) before(other Entry) bool {
	return e.At < other.At || e.At == other.At && e.Seq < other.Seq
}

// Heap is a binary min-heap with the earliest entry at index 0.
type Heap []Entry

// slack is the capacity that an empty heap may keep, and the number of stale entries that Compact
// tolerates regardless of the heap's size.
const slack = 4096

// Push adds an entry.
func (h *Heap) Push(e Entry) {
	*h = append(*h, e)
	h.up(len(*h) - 1)
}

// Pop removes and returns the earliest entry. The heap must not be empty.
func (h *Heap) Pop() Entry { return h.Remove(0) }

// Remove removes and returns the entry at index i.
func (h *Heap) Remove(i int) Entry {
	s := *h
	e, last := s[i], len(s)-1
	s[i] = s[last]
	*h = s[:last]
	if i < last {
		h.down(i)
		h.up(i)
	}
	if last == 0 && cap(s) > slack {
		*h = nil
	}
	return e
}

func (h Heap) up(i int) {
	for i > 0 {
		parent := (i - 1) / 2
		if !h[i].before(h[parent]) {
			return
		}
		h[i], h[parent] = h[parent], h[i]
		i = parent
	}
}

func (h Heap) down(i int) {
	for {
		smallest := i
		for c := 2*i + 1; c <= 2*i+2 && c < len(h); c++ {
			if h[c].before(h[smallest]) {
				smallest = c
			}
		}
		if smallest == i {
			return
		}
		h[i], h[smallest] = h[smallest], h[i]
		i = smallest
	}
}

// Compact removes the entries for which keep returns false. A message that is removed before it is
// due leaves a stale entry in the heap. Compact does nothing until the heap has about twice as many
// entries as there are live messages.
func (h *Heap) Compact(live int, keep func(seq uint64) bool) {
	if len(*h) < 2*live+slack {
		return
	}
	kept := (*h)[:0]
	for _, e := range *h {
		if keep(e.Seq) {
			kept = append(kept, e)
		}
	}
	*h = kept
	for i := len(kept)/2 - 1; i >= 0; i-- {
		kept.down(i)
	}
}

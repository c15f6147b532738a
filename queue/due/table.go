package due

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
)

// Table maps sequence numbers to due times, which must be positive. Unlike a Heap, it can look up
// and remove any message. It stores the times of consecutive sequence numbers in blocks and keeps
// only the blocks in a heap, so a message takes 9 bytes. The zero value is empty.
type Table struct {
	blocks map[uint64]*block // by the sequence number of their first slot
	order  blockHeap
	n      int
}

const blockLen = 128

type block struct {
	at       [blockLen]int64 // 0 marks a free slot
	earliest Entry           // the minimum of at, and the sequence number of the first slot
	index    int             // position in Table.order
}

// blockHeap implements heap.Interface.
type blockHeap []*block

func (h blockHeap) Len() int           { return len(h) }
func (h blockHeap) Less(i, j int) bool { return h[i].earliest.before(h[j].earliest) }

func (h blockHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *blockHeap) Push(x any) {
	x.(*block).index = len(*h)
	*h = append(*h, x.(*block))
}

func (h *blockHeap) Pop() any {
	last := len(*h) - 1
	b := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return b
}

// Len returns the number of messages.
func (t *Table) Len() int { return t.n }

// Next returns the earliest due time. The table must not be empty.
func (t *Table) Next() int64 { return t.order[0].earliest.At }

// Get returns the due time of seq, or 0 if the table does not contain it.
func (t *Table) Get(seq uint64) int64 {
	if b := t.blocks[seq-seq%blockLen]; b != nil {
		return b.at[seq%blockLen]
	}
	return 0
}

// Add adds seq, which must not be in the table.
func (t *Table) Add(seq uint64, at int64) {
	first := seq - seq%blockLen
	b := t.blocks[first]
	switch {
	case b == nil:
		if t.blocks == nil {
			t.blocks = map[uint64]*block{}
		}
		b = &block{earliest: Entry{at, first}}
		t.blocks[first] = b
		heap.Push(&t.order, b)
	case at < b.earliest.At:
		b.earliest.At = at
		heap.Fix(&t.order, b.index)
	}
	b.at[seq%blockLen] = at
	t.n++
}

// Remove removes seq and reports whether the table contained it.
func (t *Table) Remove(seq uint64) bool {
	b := t.blocks[seq-seq%blockLen]
	if b == nil || b.at[seq%blockLen] == 0 {
		return false
	}
	at := b.at[seq%blockLen]
	b.at[seq%blockLen] = 0
	t.n--
	if at == b.earliest.At {
		t.reorder(b)
	}
	return true
}

// PopDue removes some of the messages that are due at now, at least one if there are any, and
// appends them to dst. Messages are not returned in the order of their due times.
func (t *Table) PopDue(now int64, dst []Entry) []Entry {
	if t.n == 0 || t.Next() > now {
		return dst
	}
	b := t.order[0]
	for i, at := range &b.at {
		if at != 0 && at <= now {
			dst = append(dst, Entry{at, b.earliest.Seq + uint64(i)})
			b.at[i] = 0
			t.n--
		}
	}
	t.reorder(b)
	return dst
}

// reorder restores the heap after the earliest time of b was removed.
func (t *Table) reorder(b *block) {
	earliest := uint64(math.MaxUint64)
	for _, at := range &b.at {
		earliest = min(earliest, uint64(at)-1) // a free slot wraps around to the maximum
	}
	if earliest != math.MaxUint64 {
		b.earliest.At = int64(earliest + 1)
		heap.Fix(&t.order, b.index)
		return
	}
	delete(t.blocks, b.earliest.Seq)
	if heap.Remove(&t.order, b.index); t.n == 0 && cap(t.order) > slack {
		*t = Table{}
	}
}

// Earliest returns the n messages with the earliest due times, in order.
func (t *Table) Earliest(n int) []Entry {
	if t.n == 0 || n <= 0 {
		return nil
	}
	// Only the n blocks with the earliest times can contribute, and no message later than those.
	var blocks []*block
	for next := (Heap{t.order[0].earliest}); len(next) > 0 && len(blocks) < n; {
		b := t.blocks[next.Pop().Seq]
		blocks = append(blocks, b)
		for child := 2*b.index + 1; child <= 2*b.index+2 && child < len(t.order); child++ {
			next.Push(t.order[child].earliest)
		}
	}
	latest := int64(math.MaxInt64)
	if len(blocks) == n {
		latest = blocks[n-1].earliest.At
	}
	var all []Entry
	for _, b := range blocks {
		for i, at := range &b.at {
			if at != 0 && at <= latest {
				all = append(all, Entry{at, b.earliest.Seq + uint64(i)})
			}
		}
	}
	slices.SortFunc(all, func(x, y Entry) int { return cmp.Or(cmp.Compare(x.At, y.At), cmp.Compare(x.Seq, y.Seq)) })
	return all[:min(n, len(all))]
}

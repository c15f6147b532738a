package due

import (
	"cmp"
	"math"
	"slices"
)

// Table maps sequence numbers to due times, which must be positive. Unlike a Heap, it can look up
// and remove any message. It stores the times of consecutive sequence numbers in blocks and keeps
// only the blocks in a heap, so a message takes little more than 8 bytes. The zero value is empty.
type Table struct {
	blocks map[uint64]block // by the sequence number of their first slot
	// order has an entry with the earliest time of each block. It may also have outdated entries,
	// but not at the top.
	order Heap
	n     int
}

const blockLen = 128

type block struct {
	at       *[blockLen]int64 // 0 marks a free slot
	earliest int64
}

// Len returns the number of messages.
func (t *Table) Len() int { return t.n }

// Next returns the earliest due time. The table must not be empty.
func (t *Table) Next() int64 { return t.order[0].At }

// Get returns the due time of seq, or 0 if the table does not contain it.
func (t *Table) Get(seq uint64) int64 {
	if b, ok := t.blocks[seq-seq%blockLen]; ok {
		return b.at[seq%blockLen]
	}
	return 0
}

// Add adds seq, which must not be in the table.
func (t *Table) Add(seq uint64, at int64) {
	first := seq - seq%blockLen
	b, ok := t.blocks[first]
	if !ok {
		b = block{new([blockLen]int64), math.MaxInt64}
	}
	b.at[seq%blockLen] = at
	t.n++
	if at < b.earliest {
		t.store(first, block{b.at, at})
	}
}

// Remove removes seq and reports whether the table contained it.
func (t *Table) Remove(seq uint64) bool {
	at := t.Get(seq)
	if at == 0 {
		return false
	}
	first := seq - seq%blockLen
	b := t.blocks[first]
	b.at[seq%blockLen] = 0
	t.n--
	if at == b.earliest {
		t.update(first, b)
	}
	return true
}

// PopDue removes some of the messages that are due at now, at least one if there are any, and
// appends them to dst. Messages are not returned in the order of their due times.
func (t *Table) PopDue(now int64, dst []Entry) []Entry {
	if t.n == 0 || t.Next() > now {
		return dst
	}
	first := t.order.Pop().Seq
	b := t.blocks[first]
	for i, at := range b.at {
		if uint64(at)-1 < uint64(now) { // a free slot wraps around to the maximum
			dst = append(dst, Entry{at, first + uint64(i)})
			b.at[i] = 0
			t.n--
		}
	}
	t.update(first, b)
	return dst
}

// update recomputes the earliest time of a block after that time was removed.
func (t *Table) update(first uint64, b block) {
	earliest := uint64(math.MaxUint64)
	for _, at := range b.at {
		earliest = min(earliest, uint64(at)-1) // see PopDue
	}
	switch {
	case t.n == 0:
		*t = Table{}
	case earliest == math.MaxUint64:
		delete(t.blocks, first)
	case int64(earliest+1) != b.earliest: // otherwise another message has the same time
		t.store(first, block{b.at, int64(earliest + 1)})
	}
	for len(t.order) > 0 && !t.isCurrent(t.order[0]) {
		t.order.Pop()
	}
}

// store stores a block whose earliest time has changed.
func (t *Table) store(first uint64, b block) {
	if t.blocks == nil {
		t.blocks = map[uint64]block{}
	}
	t.blocks[first] = b
	if len(t.order) < 2*len(t.blocks)+slack {
		t.order.Push(Entry{b.earliest, first})
		return
	}
	t.order = t.order[:0]
	for first, b := range t.blocks { // entries are totally ordered, so map order does not matter
		t.order.Push(Entry{b.earliest, first})
	}
}

func (t *Table) isCurrent(e Entry) bool { return t.blocks[e.Seq].earliest == e.At }

// Earliest returns the n messages with the earliest due times, in order.
func (t *Table) Earliest(n int) (all []Entry) {
	if t.n == 0 || n <= 0 {
		return nil
	}
	// Only the n blocks with the earliest times can contribute, and no message later than those.
	// next is the frontier of a search through t.order; its entries hold indexes.
	firsts, latest := map[uint64]bool{}, int64(math.MaxInt64)
	for next := (Heap{{At: t.Next()}}); len(next) > 0 && len(firsts) < n; {
		i := next.Pop().Seq
		if e := t.order[i]; t.isCurrent(e) {
			if firsts[e.Seq] = true; len(firsts) == n {
				latest = e.At
			}
		}
		for child := 2*i + 1; child <= 2*i+2 && child < uint64(len(t.order)); child++ {
			next.Push(Entry{t.order[child].At, child})
		}
	}
	for first := range firsts {
		for i, at := range t.blocks[first].at {
			if at != 0 && at <= latest {
				all = append(all, Entry{at, first + uint64(i)})
			}
		}
	}
	slices.SortFunc(all, func(x, y Entry) int { return cmp.Or(cmp.Compare(x.At, y.At), cmp.Compare(x.Seq, y.Seq)) })
	return all[:min(n, len(all))]
}

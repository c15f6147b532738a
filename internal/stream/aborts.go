package stream

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
	"sort"

	"github.com/leveretmq/leveret/internal/shrink"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// An abort is kept for as long as its batches, which can be weeks. So the owner of a Store soon moves it into an
// AbortPack, where it takes a few bytes. A reader decodes only the packs that overlap its page.

// Abort says that the batches of a producer in a range are aborted.
type Abort struct {
	ProducerID int64
	Range
}

// AbortPack is the stored form of several aborts. It has only varints: the number of aborts, their lowest offset and
// their highest end, and for each the differences of its producer and first offset from those before, and its length.
type AbortPack string

// PackAborts sorts and encodes at least one abort.
func PackAborts(all []Abort) AbortPack {
	slices.SortFunc(all, func(a, b Abort) int {
		return cmp.Or(cmp.Compare(a.ProducerID, b.ProducerID), cmp.Compare(a.First, b.First))
	})
	span := all[0].Range
	for _, a := range all {
		span = Range{min(span.First, a.First), max(span.End, a.End)}
	}
	var data []byte
	add := func(x, y, z int64) {
		data = binary.AppendVarint(binary.AppendVarint(binary.AppendVarint(data, x), y), z)
	}
	add(int64(len(all)), int64(span.First), int64(span.End))
	var last Abort
	for _, a := range all {
		add(a.ProducerID-last.ProducerID, int64(a.First-last.First), int64(a.End-a.First))
		last = a
	}
	return AbortPack(data)
}

// cut splits off three numbers. Those that are missing are 0.
func (p AbortPack) cut() (n [3]int64, rest AbortPack) {
	for i := range n {
		value, size := binary.Varint([]byte(p[:min(len(p), binary.MaxVarintLen64)]))
		if size <= 0 {
			return n, ""
		}
		n[i], p = value, p[size:]
	}
	return n, p
}

// Summary returns the number of aborts, and a range that contains them.
func (p AbortPack) Summary() (count int, span Range) {
	n, _ := p.cut()
	return int(n[0]), Range{uint64(n[1]), uint64(n[2])}
}

// All yields the aborts.
func (p AbortPack) All() iter.Seq[Abort] {
	return func(yield func(Abort) bool) {
		var a Abort
		for n, rest := p.cut(); rest != ""; {
			n, rest = rest.cut()
			a.ProducerID, a.First = a.ProducerID+n[0], a.First+uint64(n[1])
			if a.End = a.First + uint64(n[2]); !yield(a) {
				return
			}
		}
	}
}

// abortRanges has ascending and disjoint ranges for each producer.
type abortRanges map[int64][]Range

func (m abortRanges) has(b *Batch) bool {
	if len(m) == 0 || b.Format != FormatKafka || len(b.Data) < records.HeaderSize {
		return false
	}
	next := endingAfter(m[records.Batch(b.Data).ProducerID()], b.Offset)
	return len(next) > 0 && next[0].First <= b.Offset
}

// abortSet has the aborts of a Store.
type abortSet struct {
	loose abortRanges
	peak  int          // of loose; see package shrink
	packs []storedPack // in the order of their ends
	count int
}

type storedPack struct {
	data     AbortPack
	producer int64 // with first, its identity; see AbortsPacked
	first    uint64
	end      uint64
	lowest   uint64 // no abort of this pack or a later one is below it
}

func (s *abortSet) add(a Abort) {
	if s.loose == nil {
		s.loose = abortRanges{}
	}
	all := s.loose[a.ProducerID]
	s.count -= len(all)
	all = insert(all, a.Range)
	s.loose[a.ProducerID], s.count, s.peak = all, s.count+len(all), max(s.peak, len(s.loose))
}

// dropLoose removes the loose aborts that lie within a.
func (s *abortSet) dropLoose(a Abort) {
	all := s.loose[a.ProducerID]
	from := sort.Search(len(all), func(i int) bool { return all[i].First >= a.First })
	to := len(all) - len(endingAfter(all, a.End))
	switch {
	case from >= to:
		return
	case to-from == len(all):
		delete(s.loose, a.ProducerID)
	case from == 0: // the usual case, which must not move a long list
		s.loose[a.ProducerID] = all[to:]
	default:
		s.loose[a.ProducerID] = slices.Delete(all, from, to)
	}
	s.count -= to - from
}

func (s *abortSet) shrink() {
	if shrink.IsDue(len(s.loose), &s.peak) {
		s.loose = shrink.Map(s.loose)
	}
}

// packsAfter returns the index of the first pack that ends after an offset.
func (s *abortSet) packsAfter(offset uint64) int {
	return sort.Search(len(s.packs), func(i int) bool { return s.packs[i].end > offset })
}

func (s *abortSet) dropPacks(from, to int) {
	for _, p := range s.packs[from:to] {
		count, _ := p.data.Summary()
		s.count -= count
	}
	if s.packs = slices.Delete(s.packs, from, to); cap(s.packs) > 4*len(s.packs) {
		s.packs = append([]storedPack(nil), s.packs...)
	}
}

func (s *abortSet) addPack(o Outcome) {
	for i := s.packsAfter(o.First); i < len(s.packs); i++ {
		if s.packs[i].producer == o.ProducerID && s.packs[i].first == o.First {
			s.dropPacks(i, i+1)
			break
		}
	}
	count, span := o.Pack.Summary()
	at := s.packsAfter(span.End)
	if at < len(s.packs) {
		span.First = min(span.First, s.packs[at].lowest)
	}
	s.packs = slices.Insert(s.packs, at, storedPack{o.Pack, o.ProducerID, o.First, span.End, span.First})
	for i := at - 1; i >= 0 && s.packs[i].lowest > span.First; i-- {
		s.packs[i].lowest = span.First
	}
	s.count += count
	for a := range o.Pack.All() {
		s.dropLoose(a)
	}
	s.shrink()
}

// forget drops the loose aborts and the packs that end at or below an offset.
func (s *abortSet) forget(below uint64) {
	for producer := range s.loose {
		s.dropLoose(Abort{producer, Range{End: below}})
	}
	s.dropPacks(0, s.packsAfter(below))
	s.shrink()
}

// unpack returns the packed aborts that overlap r.
func (s *abortSet) unpack(r Range) abortRanges {
	var found abortSet
	for _, p := range s.packs[s.packsAfter(r.First):] {
		if p.lowest >= r.End {
			break
		}
		if _, span := p.data.Summary(); span.First >= r.End {
			continue
		}
		for a := range p.data.All() {
			if a.End > r.First && a.First < r.End {
				found.add(a)
			}
		}
	}
	return found.loose
}

func (s *abortSet) has(b *Batch) bool {
	return s.loose.has(b) || s.unpack(Range{b.Offset, b.End()}).has(b)
}

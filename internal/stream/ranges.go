package stream

import (
	"slices"
	"sort"
)

// Range is the offsets from First to End, exclusive. The JSON is a stored format.
type Range struct {
	First uint64 `json:"first"`
	End   uint64 `json:"end"`
}

// endingAfter returns those of ascending ranges that end after offset.
func endingAfter(all []Range, offset uint64) []Range {
	return all[sort.Search(len(all), func(i int) bool { return all[i].End > offset }):]
}

// insert adds r to ascending, disjoint ranges in place, and merges it with those that it overlaps.
func insert(all []Range, r Range) []Range {
	from := len(all) - len(endingAfter(all, r.First))
	to := from
	for ; to < len(all) && all[to].First < r.End; to++ {
		r = Range{min(r.First, all[to].First), max(r.End, all[to].End)}
	}
	return slices.Replace(all, from, to, r)
}

// Ranges is a set of offsets, as ascending ranges that do not touch. Its methods do not modify it.
type Ranges []Range

// With returns the union of s and r.
func (s Ranges) With(r Range) Ranges {
	for _, other := range s {
		if other.End == r.First || other.First == r.End {
			r = Range{min(r.First, other.First), max(r.End, other.End)}
		}
	}
	return insert(slices.Clone(s), r)
}

// Without returns the offsets of s that are in none of the given ranges.
func (s Ranges) Without(ranges ...Range) Ranges {
	for _, r := range ranges {
		var rest Ranges
		for _, other := range s {
			if end := min(other.End, r.First); other.First < end {
				rest = append(rest, Range{other.First, end})
			}
			if first := max(other.First, r.End); first < other.End {
				rest = append(rest, Range{first, other.End})
			}
		}
		s = rest
	}
	return s
}

func (s Ranges) has(offset uint64) bool {
	next := endingAfter(s, offset)
	return len(next) > 0 && next[0].First <= offset
}

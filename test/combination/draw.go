package combination

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
)

// feature is something that a user can choose, or that can happen to a node.
type feature struct {
	name string
	slot string // a combination has at most one feature of each slot
	is   tags   // traits that other features can need or exclude
	// needs and excludes hold names, slots or traits.
	needs, excludes tags
	weight          float64 // how often it is drawn, relative to others; 0 means 1

	// set holds settings of the work queue by policy key, or with the prefix "x-" if only an argument exists.
	set     object
	apply   func(*plan) // runs after set, in the order of the table
	permits *rule
}

type tags []string

func (f *feature) matches(tag string) bool {
	return f.name == tag || f.slot == tag || slices.Contains(f.is, tag)
}

func (f *feature) conflicts(g *feature) bool {
	return f.slot != "" && f.slot == g.slot ||
		slices.ContainsFunc(f.excludes, g.matches) || slices.ContainsFunc(g.excludes, f.matches)
}

// combination is a set of features.
type combination []*feature

// requiredSlots are filled in every combination, by default with their first feature in the table.
var requiredSlots = tags{"nodes", "type", "publisher", "consumer"} // read-only

func (c combination) has(tag string) bool {
	return slices.ContainsFunc(c, func(f *feature) bool { return f.matches(tag) })
}

func (c combination) String() string {
	var names []string
	for _, f := range c {
		names = append(names, f.name)
	}
	return strings.Join(names, ",")
}

// satisfy adds features until c has all wanted tags and all that the added features need. It prefers early
// candidates, and returns nil if there is no valid result.
func (c combination) satisfy(wanted tags, candidates combination) combination {
	if len(wanted) == 0 {
		return c
	}
	if c.has(wanted[0]) {
		return c.satisfy(wanted[1:], candidates)
	}
	for _, f := range candidates {
		if f.matches(wanted[0]) && !slices.ContainsFunc(c, f.conflicts) {
			if all := append(slices.Clip(c), f).satisfy(slices.Concat(wanted[1:], f.needs), candidates); all != nil {
				return all
			}
		}
	}
	return nil
}

// complete returns the simplest valid combination that has the named features, in the order of the table. It
// returns nil if a name is unknown, or if the features exclude each other.
func complete(names string) (sorted combination) {
	c := combination{}.satisfy(append(split(names), requiredSlots...), features)
	for _, f := range features {
		if slices.Contains(c, f) {
			sorted = append(sorted, f)
		}
	}
	return sorted
}

func split(names string) tags {
	return strings.FieldsFunc(names, func(r rune) bool { return r == ',' })
}

// byDefault is what every third seed has: a user who sets nothing, and loses a disk.
const byDefault = "cluster,classic,lose-disk"

// withoutSettings returns the features that need no setting, whatever the seed.
var withoutSettings = sync.OnceValue(func() combination {
	return slices.DeleteFunc(slices.Clone(features), func(f *feature) bool {
		c := complete(byDefault + "," + f.name)
		for seed := range uint64(20) {
			if c == nil || newPlan(seed, c).usesSettings() {
				return true
			}
		}
		return false
	})
})

// draw returns the combination of a seed. It includes the forced features, which complete must accept.
func draw(seed uint64, forced string) combination {
	random := newRandom(seed, "draw")
	rank := make(map[*feature]float64, len(features))
	for _, f := range features {
		rank[f] = random.ExpFloat64() / cmp.Or(f.weight, 1)
	}
	shuffled := slices.Clone(features)
	if seed%3 == 0 && forced == "" {
		shuffled, forced = slices.Clone(withoutSettings()), byDefault
	}
	slices.SortFunc(shuffled, func(f, g *feature) int { return cmp.Compare(rank[f], rank[g]) })
	c := combination{}.satisfy(append(split(forced), "nodes", "type"), shuffled)
	size := len(c) + 4 + random.IntN(14)
	for _, f := range shuffled {
		if len(c) >= size {
			break
		}
		if more := c.satisfy(tags{f.name}, shuffled); more != nil {
			c = more
		}
	}
	return complete(c.String())
}

// newRandom returns independent numbers for each purpose, so that the other features keep their choices when
// one is removed or the table grows.
func newRandom(seed uint64, purpose string) *rand.Rand {
	return rand.New(rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, seed, purpose))))
}

// reduce removes features, or replaces them by earlier rows of the table, as long as the result still fails.
func reduce(c combination, fails func(combination) bool) combination {
	for i, f := range slices.Backward(features) {
		at := slices.Index(c, f)
		if at < 0 {
			continue
		}
		smaller := complete(slices.Delete(slices.Clone(c), at, at+1).String())
		simpler := len(smaller) <= len(c) && !slices.ContainsFunc(smaller, func(g *feature) bool {
			return g == f || !slices.Contains(c, g) && slices.Index(features, g) > i
		})
		if simpler && fails(smaller) {
			c = smaller
		}
	}
	return c
}

package exchange

import (
	"cmp"
	"math"
	"slices"
	"sync"

	"github.com/leveretmq/leveret/internal/message"
)

const (
	consistentHash = "x-consistent-hash"
	hashHeader     = "hash-header"
	hashProperty   = "hash-property"
)

// consistent routes to one destination, chosen by a hash of the routing key, of a header or of a
// property (RabbitMQ: x-consistent-hash). The key of a binding is the weight of its destination. If
// a destination has several bindings, only the first in sorted order applies.
//
// It uses rendezvous hashing: the message's hash and a destination's ID yield a pseudo-random
// number for that destination, and the highest number wins. The result depends only on the set of
// bindings, not on the order in which they were created, and is stable across restarts. Adding or
// removing a destination does not remap messages among the others. Routing takes about a nanosecond
// per destination; publishers cache routes that depend only on the key.
type consistent struct {
	source hashSource
	all    *set
	once   sync.Once
	// groups holds the destinations by ascending weight. The first call of Route builds it.
	groups []weightGroup
}

// weightGroup holds the destinations that have the same weight.
type weightGroup struct {
	weight float64
	seeds  []uint64 // hashes of the IDs in dests
	dests  []Dest
}

// hashSource selects what to hash: a header, a property or, if neither is set, the routing key.
type hashSource struct {
	header   string
	property uint16 // a property flag of package message
}

func newConsistent(args message.Table) *consistent {
	header, _ := args.Get(hashHeader)
	property, _ := args.Get(hashProperty)
	source := hashSource{property: propertyFlag(property)}
	source.header, _ = header.(string)
	return &consistent{source: source}
}

func (c *consistent) Bind(b Binding) Router   { return c.replace(c.all.with(newEntry(b))) }
func (c *consistent) Unbind(b Binding) Router { return c.replace(c.all.without(newEntry(b))) }
func (c *consistent) KeyOnly() bool           { return c.source == hashSource{} }
func (c *consistent) PerKey() bool            { return false }

func (c *consistent) replace(all *set) *consistent {
	if all == c.all {
		return c
	}
	return &consistent{source: c.source, all: all}
}

func (c *consistent) Route(m Message, out []Dest) []Dest {
	if c.all == nil {
		return out
	}
	c.once.Do(func() { c.groups = groupByWeight(c.all) })
	hash := c.source.hash(m)
	drawn, dest := c.groups[0].draw(hash)
	if len(c.groups) == 1 {
		return append(out, dest)
	}
	best := c.groups[0].score(drawn)
	for i := 1; i < len(c.groups); i++ {
		drawn, d := c.groups[i].draw(hash)
		if score := c.groups[i].score(drawn); score > best {
			best, dest = score, d
		}
	}
	return append(out, dest)
}

// draw returns the destination in the group with the highest pseudo-random number for a message's
// hash, and that number.
func (g *weightGroup) draw(hash uint64) (highest uint64, dest Dest) {
	at := 0
	for i, seed := range g.seeds {
		if n := mix(hash ^ seed); n >= highest {
			highest, at = n, i
		}
	}
	return highest, g.dests[at]
}

// score makes a drawn number comparable across groups. It returns -weight / ln(u), where u is the
// number scaled to 0..1, so that each destination wins in proportion to its weight.
func (g *weightGroup) score(drawn uint64) float64 {
	return -g.weight / math.Log((float64(drawn>>11)+0.5)/(1<<53))
}

func groupByWeight(all *set) (groups []weightGroup) {
	var last Dest
	all.visit(func(e *entry) {
		if groups != nil && e.dest == last {
			return
		}
		last = e.dest
		// CheckBinding rejects keys that are not valid weights. A binding that bypassed it has
		// weight 0 and loses to every valid one.
		weight, _ := parseWeight(e.key)
		at, found := slices.BinarySearchFunc(groups, weight,
			func(g weightGroup, w float64) int { return cmp.Compare(g.weight, w) })
		if !found {
			groups = slices.Insert(groups, at, weightGroup{weight: weight})
		}
		seed := e.dest.ID << 1
		if e.dest.Exchange {
			seed++
		}
		groups[at].seeds = append(groups[at].seeds, mix(seed))
		groups[at].dests = append(groups[at].dests, e.dest)
	})
	return groups
}

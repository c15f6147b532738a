package broker

import (
	"maps"
	"slices"
	"strings"

	"github.com/google/btree"
)

// nameIndex holds the sorted keys of a map of queues or exchanges, so that a change of a policy visits only the names
// with its prefix. It stays empty until the first such change. Broker.mu must be held for writing.
type nameIndex struct{ tree *btree.BTreeG[string] }

func (x *nameIndex) add(name string) {
	if x.tree != nil {
		x.tree.ReplaceOrInsert(name)
	}
}

func (x *nameIndex) remove(name string) {
	if x.tree != nil {
		x.tree.Delete(name)
	}
}

// withPrefix returns the values of byName, the map that x indexes, whose names begin with prefix.
func withPrefix[T any](byName map[string]T, x *nameIndex, prefix string) (found []T) {
	if prefix == "" {
		return slices.Collect(maps.Values(byName))
	}
	if x.tree == nil {
		x.tree = btree.NewOrderedG[string](16)
		for name := range byName {
			x.add(name)
		}
	}
	x.tree.AscendGreaterOrEqual(prefix, func(name string) bool {
		matches := strings.HasPrefix(name, prefix)
		if matches {
			found = append(found, byName[name])
		}
		return matches
	})
	return found
}

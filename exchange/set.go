package exchange

import (
	"cmp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// entry is a binding as stored in a set. match is set only in a headers exchange.
type entry struct {
	dest  Dest
	key   string
	args  string // the arguments, encoded by canonical
	match *headerMatch
}

func newEntry(b Binding) entry {
	return entry{dest: b.Dest, key: b.Key, args: canonical(b.Args)}
}

// canonical encodes a table with its fields sorted by name, because RabbitMQ
// sorts the arguments of bindings before it compares them. An empty table
// becomes "".
func canonical(t message.Table) string {
	if len(t) == 0 {
		return ""
	}
	return string(message.AppendTable(nil, sorted(t)))
}

func sorted(t message.Table) message.Table {
	t = slices.Clone(t)
	slices.SortStableFunc(t, func(a, b message.Field) int { return strings.Compare(a.Name, b.Name) })
	return t
}

// compare orders by destination first, so that all bindings of one destination are adjacent.
func (e *entry) compare(other *entry) int {
	if c := e.dest.compare(other.dest); c != 0 {
		return c
	}
	if c := strings.Compare(e.key, other.key); c != 0 {
		return c
	}
	return strings.Compare(e.args, other.args)
}

func (d Dest) compare(other Dest) int {
	if c := cmp.Compare(d.ID, other.ID); c != 0 {
		return c
	}
	switch {
	case d.Exchange == other.Exchange:
		return 0
	case other.Exchange:
		return -1
	}
	return 1
}

// maxNodeItems is the maximum number of items in a node. A change copies one node per level, so the
// value trades the depth of the tree against the cost of each copy.
const maxNodeItems = 32

// set is an immutable sorted set of bindings; nil is the empty set. A change returns a new set that
// shares all unchanged nodes with the old one.
//
// It is a B+ tree: only the leaves, which have no children, hold bindings. In an inner node,
// items[i] is a separator: all entries in children[i-1] are less than it, and no entry in
// children[i] is. items[0] has no meaning there. Removal drops empty nodes but does not merge
// underfull ones. That never makes the tree deeper, and keeps the code much shorter.
type set struct {
	items    []entry
	children []*set
}

// with returns the set with e added, or s itself if it already contains e.
func (s *set) with(e entry) *set {
	if s == nil {
		return &set{items: []entry{e}}
	}
	left, right := s.insert(&e)
	if right == nil {
		return left
	}
	return &set{items: []entry{left.items[0], right.items[0]}, children: []*set{left, right}}
}

// insert returns the node that replaces s. If that node would have too many items, it is split and
// right is its second half.
func (s *set) insert(e *entry) (left, right *set) {
	at, found := s.search(e)
	if s.children == nil {
		if found {
			return s, nil
		}
		return split(&set{items: inserted(s.items, at, *e)})
	}
	at = childIndex(at, found)
	old := s.children[at]
	l, r := old.insert(e)
	if l == old {
		return s, nil
	}
	n := &set{items: s.items, children: replaced(s.children, at, l)}
	if r != nil {
		n.items = inserted(n.items, at+1, r.items[0])
		n.children = inserted(n.children, at+1, r)
	}
	return split(n)
}

func split(n *set) (left, right *set) {
	if len(n.items) <= maxNodeItems {
		return n, nil
	}
	mid := len(n.items) / 2
	left = &set{items: slices.Clone(n.items[:mid])}
	right = &set{items: slices.Clone(n.items[mid:])}
	if n.children != nil {
		left.children, right.children = slices.Clone(n.children[:mid]), slices.Clone(n.children[mid:])
	}
	return left, right
}

// without returns the set with e removed, or s itself when e is not in it.
func (s *set) without(e entry) *set {
	if s == nil {
		return nil
	}
	return s.remove(&e)
}

// remove returns the node that replaces s, or nil if it becomes empty.
func (s *set) remove(e *entry) *set {
	at, found := s.search(e)
	if s.children == nil {
		switch {
		case !found:
			return s
		case len(s.items) == 1:
			return nil
		}
		return &set{items: removed(s.items, at)}
	}
	at = childIndex(at, found)
	old := s.children[at]
	switch updated := old.remove(e); {
	case updated == old:
		return s
	case updated != nil:
		return &set{items: s.items, children: replaced(s.children, at, updated)}
	case len(s.children) == 2:
		return s.children[1-at]
	}
	return &set{items: removed(s.items, at), children: removed(s.children, at)}
}

func (s *set) has(e *entry) bool {
	for s != nil {
		at, found := s.search(e)
		if s.children == nil {
			return found
		}
		s = s.children[childIndex(at, found)]
	}
	return false
}

// search returns the index of e among the items of this node, or the index at
// which it would have to be inserted.
func (s *set) search(e *entry) (at int, found bool) {
	lo, hi := 0, len(s.items)
	for lo < hi {
		mid := int(uint(lo+hi) / 2)
		switch c := s.items[mid].compare(e); {
		case c == 0:
			return mid, true
		case c < 0:
			lo = mid + 1
		default:
			hi = mid
		}
	}
	return lo, false
}

// childIndex turns a result of search into the index of the child to look in.
func childIndex(at int, found bool) int {
	if found {
		return at
	}
	return max(at-1, 0)
}

// visit calls f for each binding in s, in order.
func (s *set) visit(f func(*entry)) {
	if s == nil {
		return
	}
	for _, child := range s.children {
		child.visit(f)
	}
	if s.children != nil {
		return
	}
	for i := range s.items {
		f(&s.items[i])
	}
}

// appendDests appends the destinations in s to out, sorted and without duplicates.
func (s *set) appendDests(out []Dest) []Dest {
	if s == nil {
		return out
	}
	return s.appendDestsFrom(len(out), out)
}

// appendDestsFrom is appendDests for a subtree. The destinations of the enclosing set start at
// out[start].
func (s *set) appendDestsFrom(start int, out []Dest) []Dest {
	for _, child := range s.children {
		out = child.appendDestsFrom(start, out)
	}
	if s.children != nil {
		return out
	}
	for i := range s.items {
		if d := s.items[i].dest; len(out) == start || out[len(out)-1] != d {
			out = append(out, d)
		}
	}
	return out
}

// appendMatching is appendDestsFrom for the bindings that match the headers hs. Sharing the code
// would make a fanout exchange 50% slower.
func (s *set) appendMatching(hs []header, start int, out []Dest) []Dest {
	for _, child := range s.children {
		out = child.appendMatching(hs, start, out)
	}
	if s.children != nil {
		return out
	}
	for i := range s.items {
		e := &s.items[i]
		if n := len(out); n > start && out[n-1] == e.dest {
			continue
		}
		if e.match.matches(hs) {
			out = append(out, e.dest)
		}
	}
	return out
}

// inserted, removed and replaced return modified copies, because other nodes may share s.

func inserted[T any](s []T, at int, v T) []T {
	n := make([]T, len(s)+1)
	copy(n, s[:at])
	n[at] = v
	copy(n[at+1:], s[at:])
	return n
}

func removed[T any](s []T, at int) []T {
	n := make([]T, len(s)-1)
	copy(n, s[:at])
	copy(n[at:], s[at+1:])
	return n
}

func replaced[T any](s []T, at int, v T) []T {
	n := slices.Clone(s)
	n[at] = v
	return n
}

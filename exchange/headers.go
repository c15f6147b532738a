package exchange

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/internal/message"
)

// headers routes by matching a message's headers against the arguments of each binding (spec:
// 3.1.3.4). The routing key is ignored, and a binding's key only distinguishes it from other
// bindings.
//
// A binding that requires all of its headers is indexed under one of its name-value pairs: the pair
// that has the fewest bindings when the binding is added. Route checks the bindings indexed under
// the message's pairs, and all unindexed bindings.
type headers struct {
	seed          maphash.Seed // see direct
	byPair        *hashMap[bucket]
	unindexed     *set
	scratch       *sync.Pool // of *headerScratch, so that Route does not allocate
	strictNumbers bool       // see Options.StrictNumberTypes
}

// bucket holds the bindings indexed under one pair.
type bucket struct {
	bindings *set
	count    int
}

// headerScratch is the scratch memory for one call of Route.
type headerScratch struct {
	headers []header
	pair    []byte
	merger  destMerger
}

func newHeaders(strictNumbers bool) headers {
	return headers{strictNumbers: strictNumbers, seed: maphash.MakeSeed(),
		scratch: &sync.Pool{New: func() any { return new(headerScratch) }}}
}

func (h headers) KeyOnly() bool { return false }
func (h headers) PerKey() bool  { return false }

func (h headers) Bind(b Binding) Router {
	e := newEntry(b)
	e.match = newHeaderMatch(b.Args, h.strictNumbers)
	pairs := e.match.pairs()
	if len(pairs) == 0 {
		h.unindexed = h.unindexed.with(e)
		return h
	}
	best, fewest := "", 0
	for i, pair := range pairs {
		existing := h.byPair.get(maphash.String(h.seed, pair), []byte(pair))
		if existing.bindings.has(&e) {
			return h
		}
		if i == 0 || existing.count < fewest {
			best, fewest = pair, existing.count
		}
	}
	h.byPair = h.byPair.update(maphash.String(h.seed, best), best,
		func(u bucket) bucket { return bucket{u.bindings.with(e), u.count + 1} })
	return h
}

func (h headers) Unbind(b Binding) Router {
	e := newEntry(b)
	for _, pair := range newHeaderMatch(b.Args, h.strictNumbers).pairs() {
		h.byPair = h.byPair.update(maphash.String(h.seed, pair), pair, func(u bucket) bucket {
			if left := u.bindings.without(e); left != u.bindings {
				return bucket{left, u.count - 1}
			}
			return u
		})
	}
	h.unindexed = h.unindexed.without(e)
	return h
}

func (h headers) Route(m Message, out []Dest) []Dest {
	if h.byPair == nil && h.unindexed == nil {
		return out
	}
	s := h.scratch.Get().(*headerScratch)
	s.headers = scanHeaders(m.Headers, s.headers[:0], h.strictNumbers)
	s.merger.reset()
	s.merger.addMatching(h.unindexed, s.headers)
	if h.byPair != nil {
		for i := range s.headers {
			hdr := &s.headers[i]
			s.pair = appendPair(s.pair[:0], hdr.name, &hdr.headerValue)
			s.merger.addMatching(h.byPair.get(maphash.Bytes(h.seed, s.pair), s.pair).bindings, s.headers)
		}
	}
	out = append(out, s.merger.merged()...)
	clear(s.headers)
	h.scratch.Put(s)
	return out
}

// header is one header of a message.
type header struct {
	name []byte
	headerValue
}

// scanHeaders appends the headers of an encoded table to hs and sorts them by
// name. It stops at a malformed field without an error.
func scanHeaders(table []byte, hs []header, strictNumbers bool) []header {
	_ = message.ScanTable(table, func(name []byte, typ byte, value []byte) bool {
		hs = append(hs, header{name, newHeaderValue(typ, value, strictNumbers)})
		return true
	})
	slices.SortStableFunc(hs, func(a, b header) int { return bytes.Compare(a.name, b.name) })
	return hs
}

// headerMatch is the condition defined by a binding's arguments.
type headerMatch struct {
	any    bool          // one matching field is enough; otherwise all must match
	fields []headerField // sorted by name
}

type headerField struct {
	name string
	headerValue
}

// newHeaderMatch builds the condition from a binding's arguments. It ignores x-match itself, and
// other names that start with "x-" unless x-match is all-with-x or any-with-x.
func newHeaderMatch(args message.Table, strictNumbers bool) *headerMatch {
	mode, _ := args.Get(matchArgument)
	m := &headerMatch{any: mode == "any" || mode == "any-with-x"}
	withX := mode == "all-with-x" || mode == "any-with-x"
	for _, f := range sorted(args) {
		if f.Name == matchArgument || !withX && strings.HasPrefix(f.Name, "x-") {
			continue
		}
		m.fields = append(m.fields, headerField{f.Name, encodedValue(f, strictNumbers)})
	}
	return m
}

// pairs returns the name-value pairs that every matching message must have, encoded by appendPair.
// It returns none in "any" mode, and omits void fields, which match any value.
func (m *headerMatch) pairs() (pairs []string) {
	if m.any {
		return nil
	}
	for i := range m.fields {
		if f := &m.fields[i]; f.kind != kindVoid {
			pairs = append(pairs, string(appendPair(nil, f.name, &f.headerValue)))
		}
	}
	return pairs
}

// appendPair appends the index key for a header. Two keys are equal only if both name and value are
// equal.
func appendPair[S ~string | ~[]byte](dst []byte, name S, v *headerValue) []byte {
	dst = append(append(dst, byte(len(name)), v.kind), name...)
	return append(binary.LittleEndian.AppendUint64(dst, v.number), v.data...)
}

// matches reports whether the headers hs, sorted by name, satisfy the condition. Without fields,
// "all" matches every message and "any" matches none.
//
// A name may occur more than once in the binding and in the message. As in RabbitMQ, the first
// field with that name is then compared with the first such header, and the second field with the
// second header.
func (m *headerMatch) matches(hs []header) bool {
	for i := range m.fields {
		f := &m.fields[i]
		for len(hs) > 0 && string(hs[0].name) < f.name {
			hs = hs[1:]
		}
		ok := len(hs) > 0 && string(hs[0].name) == f.name
		if ok {
			ok = f.matches(&hs[0].headerValue)
			hs = hs[1:]
		}
		if ok == m.any {
			return m.any
		}
	}
	return !m.any
}

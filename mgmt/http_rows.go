package mgmt

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// respondRows responds with a list, sorted and reduced to the columns that the query selects. It
// may modify all.
func respondRows[T any](c *request, columns []column[T], all []T) error {
	if c.clusterList != nil {
		return respondClusterList(c, columns, all, nil)
	}
	return c.streamJSON(func(js *jsonStream) error { return writeRows(js, columns, sortRows(c.query, columns, all)) })
}

// respondRow responds with one row, reduced to the columns that the query selects.
func respondRow[T any](c *request, columns []column[T], r T) error {
	return c.respondRaw(rowEncoder(columns, c.query.Get("columns"))(nil, r))
}

// respondRaw sends encoded JSON with status 200.
func (c *request) respondRaw(b []byte) error {
	c.w.Header().Set("Cache-Control", "no-cache")
	c.writeJSON(http.StatusOK, b)
	return nil
}

// writeRows writes rows to the stream as a JSON array.
func writeRows[T any](js *jsonStream, columns []column[T], all []T) error {
	encode := rowEncoder(columns, js.c.query.Get("columns"))
	js.b = append(js.b, '[')
	for i, r := range all {
		if i > 0 {
			js.b = append(js.b, ',')
		}
		js.b = encode(js.b, r)
		if !js.isFull() {
			continue
		}
		if !js.hasStarted() && tooManySamples(js.c, encode, all[i+1:]) {
			return badRequest("the list would have too many samples; use pagination or a larger sample interval")
		}
		if !js.flush() {
			return nil
		}
	}
	js.b = append(js.b, ']')
	return nil
}

// tooManySamples reports whether a list would exceed maxResponseSamples. It adds the samples of the
// remaining rows to those that are already rendered.
func tooManySamples[T any](c *request, encode func([]byte, T) []byte, left []T) bool {
	h := c.historyOptions()
	if *h == (historyOptions{}) {
		return false
	}
	h.countOnly = true
	defer func() { h.countOnly = false }()
	var b []byte
	for _, r := range left {
		if h.sampleCount > maxResponseSamples {
			return true
		}
		b = encode(b[:0], r)
	}
	return h.sampleCount > maxResponseSamples
}

// pointers returns a pointer to each element, so that columns do not copy rows.
func pointers[T any](all []T) []*T {
	out := make([]*T, len(all))
	for i := range all {
		out[i] = &all[i]
	}
	return out
}

// lazyRow is a row that is loaded just before it is used, so that a long list does not keep all
// rows in memory.
type lazyRow interface {
	load()
	// peek returns a common sort or filter column without loading the row.
	peek(column string) (v any, ok bool)
}

func load[T any](r T) {
	if l, ok := any(r).(lazyRow); ok {
		l.load()
	}
}

// peek returns one column of a row, and loads the row only if necessary.
func (c *column[T]) peek(r T) any {
	if l, ok := any(r).(lazyRow); ok {
		if v, ok := l.peek(c.name); ok {
			return v
		}
		l.load()
	}
	return c.value(r)
}

// sortRows sorts rows by the query parameter "sort", a path such as
// message_stats.publish_details.rate. Ties are broken by the original order. As in RabbitMQ, a
// missing value counts as 0.
func sortRows[T any](query url.Values, columns []column[T], all []T) []T {
	top, subpath, _ := strings.Cut(query.Get("sort"), ".")
	i := slices.IndexFunc(columns, func(c column[T]) bool { return c.name == top })
	if i < 0 {
		return all
	}
	keys := make([]sortKey, len(all))
	for n, r := range all {
		keys[n] = sortKeyOf(memberAtPath(columns[i].peek(r), subpath))
		keys[n].index = n
	}
	slices.SortFunc(keys, sortKey.compare)
	if query.Get("sort_reverse") == "true" {
		slices.Reverse(keys)
	}
	out := make([]T, len(keys))
	for n := range keys {
		out[n] = all[keys[n].index]
	}
	return out
}

// sortKey orders values: first numbers, then booleans, then strings. Equal values are ordered by
// index.
type sortKey struct {
	rank, index int
	number      float64
	text        string
}

func (x sortKey) compare(y sortKey) int {
	switch {
	case x.rank != y.rank:
		return x.rank - y.rank
	case x.number != y.number:
		return cmp.Compare(x.number, y.number)
	case x.text != y.text:
		return strings.Compare(x.text, y.text)
	}
	return x.index - y.index
}

func sortKeyOf(v any) sortKey {
	switch v := v.(type) {
	case float64:
		return sortKey{number: v}
	case uint64:
		return sortKey{number: float64(v)}
	case int:
		return sortKey{number: float64(v)}
	case bool:
		if v {
			return sortKey{rank: 1, number: 1}
		}
		return sortKey{rank: 1}
	case string:
		return sortKey{rank: 2, text: v}
	}
	n, _ := message.Int(v)
	return sortKey{number: float64(n)}
}

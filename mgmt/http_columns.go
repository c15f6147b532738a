package mgmt

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// column is one field of the rows in a list. value computes the field for a row.
type column[T any] struct {
	name  string
	value func(T) any
}

// absent is the value of a field that is omitted from a row.
type absent struct{}

func isAbsent(v any) bool {
	_, is := v.(absent)
	return is
}

// valueOrAbsent returns *p, or absent if p is nil.
func valueOrAbsent[T any](p *T) any {
	if p == nil {
		return absent{}
	}
	return *p
}

// orNull returns v, or nil for the zero value, which JSON then shows as null.
func orNull[T comparable](v T) any {
	if v == *new(T) {
		return nil
	}
	return v
}

// asObject evaluates all columns of a row.
func asObject[T any](columns []column[T], r T) object {
	o := make(object, 0, len(columns))
	for i := range columns {
		if v := columns[i].value(r); !isAbsent(v) {
			o = append(o, field{columns[i].name, v})
		}
	}
	return o
}

// rowEncoder returns a function that appends a row as JSON, with the fields that the query
// parameter "columns" selects. As in RabbitMQ, "a,b.c" preserves nesting, and unknown names are
// ignored.
func rowEncoder[T any](columns []column[T], query string) func([]byte, T) []byte {
	wanted := selectColumns(columns, query)
	return func(b []byte, r T) []byte {
		load(r)
		b = append(b, '{')
		from := len(b)
		for i := range wanted {
			w := &wanted[i]
			v := w.value(r)
			if w.children != nil {
				v = selectFields(v, w.children)
			}
			if isAbsent(v) {
				continue
			}
			if len(b) > from {
				b = append(b, ',')
			}
			b = appendJSON(append(b, w.label...), v)
		}
		return append(b, '}')
	}
}

// selectedColumn is a column that the request selects.
type selectedColumn[T any] struct {
	column[T]
	label    []byte     // the name as JSON, followed by a colon
	children []selector // the selected members of the value; nil means all
}

func selectColumns[T any](columns []column[T], query string) (wanted []selectedColumn[T]) {
	var selectors []selector
	for _, path := range strings.Split(query, ",") {
		top, _, _ := strings.Cut(path, ".")
		if slices.ContainsFunc(columns, func(c column[T]) bool { return c.name == top }) {
			selectors = addSelector(selectors, path)
		}
	}
	for _, c := range columns {
		p := selector{}
		if query != "" {
			i := slices.IndexFunc(selectors, func(p selector) bool { return p.name == c.name })
			if i < 0 {
				continue
			}
			p = selectors[i]
		}
		wanted = append(wanted, selectedColumn[T]{c, append(appendString(nil, c.name), ':'), p.children})
	}
	return wanted
}

// selector selects a member by name. If children is not nil, it selects only those nested members.
type selector struct {
	name     string
	children []selector
}

// addSelector adds a dotted path to the selectors. Each member is selected once, even if several
// paths lead to it.
func addSelector(selectors []selector, path string) []selector {
	name, subpath, deeper := strings.Cut(path, ".")
	i := slices.IndexFunc(selectors, func(p selector) bool { return p.name == name })
	switch {
	case i < 0 && deeper:
		return append(selectors, selector{name, addSelector(nil, subpath)})
	case i < 0:
		return append(selectors, selector{name: name})
	case !deeper:
		selectors[i].children = nil
	case selectors[i].children != nil:
		selectors[i].children = addSelector(selectors[i].children, subpath)
	}
	return selectors
}

// selectFields returns the selected members of v, or absent if there are none.
func selectFields(v any, selectors []selector) any {
	var out object
	for _, p := range selectors {
		inner := member(v, p.name)
		if p.children != nil {
			inner = selectFields(inner, p.children)
		}
		if !isAbsent(inner) {
			out = append(out, field{p.name, inner})
		}
	}
	if out == nil {
		return absent{}
	}
	return out
}

// member returns a field of an object or table, or absent.
func member(v any, name string) any {
	switch v := v.(type) {
	case object:
		if inner, ok := v.get(name); ok {
			return inner
		}
	case message.Table:
		if inner, ok := v.Get(name); ok {
			return inner
		}
	case rateDetails:
		return v.get(name)
	case statsObject:
		return v.get(name)
	}
	return absent{}
}

// memberAtPath follows a dotted path into v. An empty path returns v.
func memberAtPath(v any, path string) any {
	for path != "" {
		var name string
		name, path, _ = strings.Cut(path, ".")
		v = member(v, name)
	}
	return v
}

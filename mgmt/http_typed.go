package mgmt

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/leveretmq/leveret/mgmt/api"
)

// The handler of a route has one of these forms, where In and Out are types of package api:
//
//	func(*request) error               responds itself
//	func(*request, *In) error          responds itself, usually with 204
//	func(*request) (Out, error)
//	func(*request, *In) (Out, error)
//
// The types decide how a request is checked (http_strict.go) and decoded (http_decode.go), how the result is encoded,
// and what the OpenAPI document says (api_schema.go).

// types returns In and Out. Each is nil if the handler does not have it.
func (r *route) types() (in, out reflect.Type) {
	t := reflect.TypeOf(r.handler)
	if t.NumIn() == 2 {
		in = t.In(1).Elem()
	}
	if t.NumOut() == 2 {
		out = t.Out(0)
	}
	return in, out
}

// handle runs the route's handler on this node.
func (r *route) handle(c *request) error {
	if plain, ok := r.handler.(func(*request) error); ok {
		return plain(c)
	}
	args := []reflect.Value{reflect.ValueOf(c)}
	in, out := r.types()
	if in != nil {
		args = append(args, reflect.New(in))
		if err := c.decode(args[1].Elem()); err != nil {
			return err
		}
	}
	results := reflect.ValueOf(r.handler).Call(args)
	switch err, _ := results[len(results)-1].Interface().(error); {
	case errors.Is(err, errResponded):
		return nil
	case err != nil || out == nil:
		return err
	}
	if t, ok := results[0].Interface().(table); ok {
		return t.respond(c)
	}
	if r.note().status == http.StatusAccepted {
		c.writeJSON(http.StatusAccepted, appendJSON(nil, treeOf(results[0])))
		return nil
	}
	return c.respond(treeOf(results[0]))
}

var errResponded = errors.New("the handler has responded")

// responded is the error of a handler with a result that has tried to respond in another way, such as by forwarding.
func responded(err error) error { return cmp.Or(err, errResponded) }

// table is a result to which the query parameters of lists apply.
type table interface {
	respond(c *request) error
	bodyType() reflect.Type
}

// These results are sent with respondPage, respondRows and respondRow.
type (
	paged[T any]   []T
	unpaged[T any] []T
	oneRow[T any]  struct{ value T }
)

func (l paged[T]) respond(c *request) error   { return respondPage(c, columnsOf[T](), pointers(l)) }
func (l unpaged[T]) respond(c *request) error { return respondRows(c, columnsOf[T](), pointers(l)) }
func (r oneRow[T]) respond(c *request) error  { return respondRow(c, columnsOf[T](), &r.value) }

func (paged[T]) bodyType() reflect.Type   { return reflect.TypeFor[[]T]() }
func (unpaged[T]) bodyType() reflect.Type { return reflect.TypeFor[[]T]() }
func (oneRow[T]) bodyType() reflect.Type  { return reflect.TypeFor[T]() }

// lazyPaged is paged for rows that are costly to build. It builds those of the page, or all to sort them.
type lazyPaged[T any] []*namedRow[T]

// namedRow is a lazyRow of which only the name is known in advance.
type namedRow[T any] struct {
	name  string
	build func() T
	value *T
}

func (r *namedRow[T]) peek(column string) (any, bool) { return r.name, column == "name" }

func (r *namedRow[T]) load() {
	if r.value == nil {
		r.value = new(r.build())
	}
}

func (l lazyPaged[T]) respond(c *request) error {
	return respondPage(c, mapped(columnsOf[T](), func(of *column[*T]) column[*namedRow[T]] {
		return column[*namedRow[T]]{of.name, func(r *namedRow[T]) any { return of.value(r.value) }}
	}), l)
}

func (lazyPaged[T]) bodyType() reflect.Type { return reflect.TypeFor[[]T]() }

func columnsOf[T any]() (all []column[*T]) {
	for _, f := range api.Fields(reflect.TypeFor[T]()) {
		all = append(all, column[*T]{f.Key, func(row *T) any {
			if v, isPresent := f.In(reflect.ValueOf(row).Elem()); isPresent {
				return treeOf(v)
			}
			return absent{}
		}})
	}
	return all
}

// tree converts a value of package api to those that appendJSON and member know. Package json would write floats and
// nil slices differently.
func tree(v any) any { return treeOf(reflect.ValueOf(v)) }

var rawJSONType = reflect.TypeFor[json.RawMessage]()

func treeOf(v reflect.Value) any {
	switch v = reflect.Indirect(v); {
	case !v.IsValid(), v.Type() == rawJSONType && v.Len() == 0:
		return nil
	case v.CanInt():
		return v.Int()
	case v.CanUint():
		return v.Uint()
	case v.Kind() == reflect.String:
		return v.String()
	case v.Kind() == reflect.Slice && v.Type() != rawJSONType:
		all := make(list, v.Len())
		for i := range all {
			all[i] = treeOf(v.Index(i))
		}
		return all
	case v.Kind() == reflect.Interface: // a value of a free-form map, which can have any type
		switch value := v.Interface(); value.(type) {
		case float64, []string, map[string]any:
			return tree(value)
		}
		raw, _ := json.Marshal(v.Interface()) // null if that fails
		return tree(json.RawMessage(raw))
	case v.Kind() == reflect.Map:
		o := object{}
		for key, value := range v.Seq2() {
			o = append(o, field{key.String(), treeOf(value)})
		}
		slices.SortFunc(o, func(x, y field) int { return cmp.Compare(x.name, y.name) })
		return o
	case v.Kind() == reflect.Struct:
		fields := api.Fields(v.Type())
		o := make(object, 0, len(fields))
		for i := range fields {
			if value, isPresent := fields[i].In(v); isPresent {
				o = append(o, field{fields[i].Key, treeOf(value)})
			}
		}
		return o
	}
	return v.Interface()
}

// mapped returns the result of convert for each element.
func mapped[T, R any](all []T, convert func(*T) R) []R {
	out := make([]R, len(all))
	for i := range all {
		out[i] = convert(&all[i])
	}
	return out
}

// known returns a pointer to v if it is known, and otherwise nil, which a response shows as null.
func known[T any](v T, isKnown bool) *T {
	if !isKnown {
		return nil
	}
	return &v
}

func nonZero[T comparable](v T) *T { return known(v, v != *new(T)) }

func notNegative(n int64) *int64 { return known(n, n >= 0) }

func millis(t time.Time) *int64 { return known(t.UnixMilli(), !t.IsZero()) }

func errorText(err error) *string {
	if err == nil {
		return nil
	}
	return new(err.Error())
}

// valueOr returns the value of an optional field of a request.
func valueOr[T any](p *T, fallback T) T { return *cmp.Or(p, &fallback) }

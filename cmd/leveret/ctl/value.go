package ctl

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
)

// Table is a JSON object that preserves the order of its members. Many objects in the API are AMQP
// tables.
type Table []Pair

// Pair is a member of a Table.
type Pair struct {
	Name  string
	Value any
}

// get returns the value of a member, or nil.
func (t Table) get(name string) any {
	for _, p := range t {
		if p.Name == name {
			return p.Value
		}
	}
	return nil
}

// at returns the value at a dotted path such as queue.name, or nil.
func (t Table) at(path string) any {
	var v any = t
	for _, name := range strings.Split(path, ".") {
		inner, ok := v.(Table)
		if !ok {
			return nil
		}
		v = inner.get(name)
	}
	return v
}

// text returns the string at a dotted path, or "".
func (t Table) text(path string) string {
	s, _ := t.at(path).(string)
	return s
}

// integer returns the integer at a dotted path, or 0.
func (t Table) integer(path string) int64 {
	number, _ := t.at(path).(json.Number)
	n, _ := number.Int64()
	return n
}

// list converts a slice to a JSON array, which is [] rather than null if empty.
func list[T any](all []T) []any {
	out := make([]any, len(all))
	for i, v := range all {
		out[i] = v
	}
	return out
}

// tableOf returns the members of a struct or of a json.RawMessage, or nil if v is no JSON object.
func tableOf(v any) (t Table) {
	_ = t.UnmarshalJSON(appendJSON(nil, v))
	return t
}

// rowsOf returns structs as the rows of a listing.
func rowsOf[T any](all []T) []Table {
	rows := make([]Table, len(all))
	for i, v := range all {
		rows[i] = tableOf(v)
	}
	return rows
}

// orZero returns an optional member, or the zero value.
func orZero[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// orNil returns an optional member for printing.
func orNil[T any](p *T) any {
	if p == nil {
		return nil
	}
	return *p
}

// UnmarshalJSON implements json.Unmarshaler.
func (t *Table) UnmarshalJSON(raw []byte) error {
	v, err := Parse(raw)
	if *t, _ = v.(Table); *t == nil {
		return cmp.Or(err, errors.New("expected a JSON object"))
	}
	return nil
}

// MarshalJSON implements json.Marshaler.
func (t Table) MarshalJSON() ([]byte, error) { return appendJSON(nil, t), nil }

// Parse decodes JSON into nil, bool, json.Number, string, []any and Table. For a duplicate name,
// the last value is kept at the position of the first.
func Parse(raw []byte) (any, error) {
	var all json.RawMessage
	if err := json.Unmarshal(raw, &all); err != nil { // also limits the nesting depth
		return nil, errors.New(cmp.Or(meta.DescribeJSONError(raw), err.Error()))
	}
	d := json.NewDecoder(bytes.NewReader(all))
	d.UseNumber()
	return parseValue(d)
}

func parseValue(d *json.Decoder) (any, error) {
	t, err := d.Token()
	switch t {
	case json.Delim('['):
		all := []any{}
		for d.More() {
			v, err := parseValue(d)
			if err != nil {
				return nil, err
			}
			all = append(all, v)
		}
		_, err = d.Token()
		return all, err
	case json.Delim('{'):
		return parseObject(d)
	}
	return t, err
}

func parseObject(d *json.Decoder) (any, error) {
	all, positions := Table{}, map[string]int{}
	for d.More() {
		t, err := d.Token()
		if err != nil {
			return nil, err
		}
		v, err := parseValue(d)
		if err != nil {
			return nil, err
		}
		name, _ := t.(string) // the decoder accepts only a string here
		if at, twice := positions[name]; twice {
			all[at].Value = v
			continue
		}
		positions[name] = len(all)
		all = append(all, Pair{name, v})
	}
	_, err := d.Token()
	return all, err
}

// appendJSON is the inverse of Parse. It also encodes structs. It writes no spaces, and does not escape < and &.
func appendJSON(b []byte, v any) []byte {
	switch v := v.(type) {
	case Table:
		b = append(b, '{')
		for i, p := range v {
			if i > 0 {
				b = append(b, ',')
			}
			b = appendJSON(append(appendJSON(b, p.Name), ':'), p.Value)
		}
		return append(b, '}')
	case []any:
		b = append(b, '[')
		for i, e := range v {
			if i > 0 {
				b = append(b, ',')
			}
			b = appendJSON(b, e)
		}
		return append(b, ']')
	case json.Number:
		return append(b, v...)
	case json.RawMessage:
		return append(b, v...)
	case int:
		return strconv.AppendInt(b, int64(v), 10)
	case int64:
		return strconv.AppendInt(b, v, 10)
	}
	return appendPlain(b, v)
}

func appendPlain(b []byte, v any) []byte {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	if e.Encode(v) != nil { // cannot happen: v is plain data
		return append(b, "null"...)
	}
	return append(b, bytes.TrimSuffix(out.Bytes(), []byte{'\n'})...)
}

// typedTable converts an AMQP table to the JSON form of RabbitMQ's tools, a list of [name, type,
// value].
func typedTable(t Table) []any {
	all := []any{}
	for _, p := range t {
		kind, v := typeOf(p.Value)
		all = append(all, []any{p.Name, kind, v})
	}
	return all
}

func typeOf(v any) (kind string, shown any) {
	switch v := v.(type) {
	case bool:
		return "bool", v
	case json.Number:
		if strings.ContainsAny(v.String(), ".eE") {
			return "double", v
		}
		return "long", v
	case Table:
		return "table", typedTable(v)
	case []any:
		items := []any{}
		for _, e := range v {
			kind, shown := typeOf(e)
			items = append(items, []any{kind, shown})
		}
		return "array", items
	case nil:
		return "void", "undefined"
	}
	return "longstr", v
}

// erlangValue formats a value as RabbitMQ's tools do in table cells, such as [{"name",value}].
func erlangValue(v any) string {
	switch v := v.(type) {
	case Table:
		parts := make([]string, len(v))
		for i, p := range v {
			parts[i] = "{" + erlangValue(p.Name) + "," + erlangValue(p.Value) + "}"
		}
		return "[" + strings.Join(parts, ",") + "]"
	case []any:
		parts := make([]string, len(v))
		for i, e := range v {
			parts[i] = erlangValue(e)
		}
		return "[" + strings.Join(parts, ",") + "]"
	}
	return string(appendJSON(nil, v))
}

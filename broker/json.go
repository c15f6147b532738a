package broker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/internal/message"
)

// decodeJSON decodes a JSON value as nil, bool, int64, float64, string, []any or map[string]any. It
// returns false unless raw is exactly one JSON value. A number that does not fit in 64 bits is
// clamped.
func decodeJSON(raw json.RawMessage) (any, bool) {
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	var v any
	if d.Decode(&v) != nil || d.More() {
		return nil, false
	}
	return plainNumbers(v), true
}

// CheckIntegers refuses JSON with an integer that would be clamped. what names the value in the error, which is of
// type *Error. The parsers do not refuse it themselves, because they also read stored values.
func CheckIntegers(what string, raw json.RawMessage) error {
	if n := oversizedInteger(raw); n != "" {
		return invalidf("%s: %.64s does not fit in a signed 64-bit integer; write it in quotes to make it a string", what, n)
	}
	return nil
}

var manyDigits = lazyregexp.New(`\d{19}`)

// oversizedInteger returns the first integer of raw that does not fit in 64 bits, or "".
func oversizedInteger(raw json.RawMessage) string {
	if !manyDigits().Match(raw) {
		return ""
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	for token, err := d.Token(); err == nil; token, err = d.Token() {
		if n, ok := token.(json.Number); ok && !strings.ContainsAny(n.String(), ".eE") {
			if _, err := n.Int64(); err != nil {
				return n.String()
			}
		}
	}
	return ""
}

// plainNumbers replaces every json.Number by an int64 or a float64.
func plainNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := v.Int64(); err == nil || !strings.ContainsAny(v.String(), ".eE") {
			return n
		}
		f, _ := v.Float64() // after a range error it is infinite, which mustJSON could not encode again
		return min(max(f, -math.MaxFloat64), math.MaxFloat64)
	case []any:
		for i := range v {
			v[i] = plainNumbers(v[i])
		}
	case map[string]any:
		for k := range v {
			v[k] = plainNumbers(v[k])
		}
	}
	return v
}

func isString(v any) bool {
	_, ok := v.(string)
	return ok
}

// decodeObject decodes a JSON object. It accepts an empty list as an empty object, because RabbitMQ
// writes empty objects that way.
func decodeObject(raw json.RawMessage) (map[string]any, bool) {
	v, ok := decodeJSON(raw)
	if list, empty := v.([]any); ok && empty && len(list) == 0 {
		return map[string]any{}, true
	}
	m, ok := v.(map[string]any)
	return m, ok
}

// tagList is decoded from a list of strings, or from one comma-separated string. It is nil only if
// the field is absent.
type tagList []string

// UnmarshalJSON reads both forms.
func (t *tagList) UnmarshalJSON(raw []byte) error {
	var text string
	if raw[0] != '"' {
		return json.Unmarshal(raw, (*[]string)(t))
	}
	if err := json.Unmarshal(raw, &text); err != nil {
		return err
	}
	*t = tagList{}
	for _, tag := range strings.Split(text, ",") {
		if tag = strings.TrimSpace(tag); tag != "" {
			*t = append(*t, tag)
		}
	}
	return nil
}

// lenientBool is decoded from a JSON boolean or, as in RabbitMQ, from the string "true" or "false".
type lenientBool bool

// UnmarshalJSON reads both forms.
func (b *lenientBool) UnmarshalJSON(raw []byte) error {
	switch string(raw) {
	case `"true"`:
		*b = true
	case `"false"`:
		*b = false
	default:
		return json.Unmarshal(raw, (*bool)(b))
	}
	return nil
}

// canonicalJSON returns raw without whitespace and with sorted keys. It returns false unless raw is
// exactly one JSON value.
func canonicalJSON(raw json.RawMessage) (json.RawMessage, bool) {
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	var v any
	if d.Decode(&v) != nil || d.More() {
		return nil, false
	}
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	if e.Encode(v) != nil {
		return nil, false
	}
	return bytes.TrimSuffix(out.Bytes(), []byte("\n")), true
}

// erlangTerm formats a decoded JSON value as an Erlang term, as in RabbitMQ's error messages.
func erlangTerm(v any) string { return string(appendErlang(nil, v)) }

func appendErlang(b []byte, v any) []byte {
	switch v := v.(type) {
	case nil:
		return append(b, "null"...)
	case string:
		if v == "" {
			return append(b, "<<>>"...)
		}
		return append(strconv.AppendQuote(append(b, "<<"...), v), ">>"...)
	case float64:
		s := strconv.FormatFloat(v, 'g', -1, 64)
		if !strings.ContainsAny(s, ".e") {
			s += ".0"
		}
		return append(b, s...)
	case []any:
		return appendTerms(b, "[", v, "]", appendErlang)
	case map[string]any:
		return appendTerms(b, "#{", slices.Sorted(maps.Keys(v)), "}", func(b []byte, k string) []byte {
			return appendErlang(append(appendErlang(b, k), " => "...), v[k])
		})
	}
	return fmt.Append(b, v)
}

// appendTerms appends a comma-separated list, enclosed in begin and end.
func appendTerms[T any](b []byte, begin string, all []T, end string, each func([]byte, T) []byte) []byte {
	b = append(b, begin...)
	for i, v := range all {
		if i > 0 {
			b = append(b, ',')
		}
		b = each(b, v)
	}
	return append(b, end...)
}

// erlangPairs formats the given keys of m and their values as an Erlang property list.
func erlangPairs(m map[string]any, keys []string) string {
	return string(appendTerms(nil, "[", keys, "]", func(b []byte, k string) []byte {
		b = append(appendErlang(append(b, '{'), k), ',')
		return append(appendErlang(b, m[k]), '}')
	}))
}

// ParseTable converts a JSON object to a field table, with the fields sorted by name. A nil raw
// yields an empty table. what names the value in errors, which are of type *Error.
func ParseTable(what string, raw json.RawMessage) (message.Table, error) {
	if raw == nil {
		return nil, nil
	}
	m, ok := decodeObject(raw)
	if !ok {
		return nil, invalidf("%s must be an object", what)
	}
	t, err := tableOfJSON(m)
	if err != nil {
		return nil, err
	}
	if _, _, err := message.ParseTable(message.AppendTable(nil, t)); err != nil {
		return nil, invalidf("%s cannot be converted to an AMQP field table: %v", what, err) // nested too deeply
	}
	return t, nil
}

// tableOfJSON converts a JSON object to a field table, with the types that
// RabbitMQ chooses: 64-bit integers and floats, strings, tables and arrays. It
// refuses null. Fields are sorted by name.
func tableOfJSON(m map[string]any) (message.Table, error) {
	var t message.Table
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if err := checkLengths(k); err != nil {
			return nil, err
		}
		v, err := fieldOfJSON(m[k])
		if err != nil {
			return nil, err
		}
		t = append(t, message.Field{Name: k, Value: v})
	}
	return t, nil
}

// fieldOfJSON converts a decoded JSON value to a value of a field table.
func fieldOfJSON(v any) (any, error) {
	switch v := v.(type) {
	case nil:
		return nil, invalidf("null_not_allowed")
	case map[string]any:
		return tableOfJSON(v)
	case []any:
		a := message.Array{}
		for _, item := range v {
			f, err := fieldOfJSON(item)
			if err != nil {
				return nil, err
			}
			a = append(a, f)
		}
		return a, nil
	}
	return v, nil
}

// jsonOfTable converts a field table to a JSON object, with its fields sorted by name.
func jsonOfTable(t message.Table) json.RawMessage {
	t = slices.SortedStableFunc(slices.Values(t), func(x, y message.Field) int {
		return strings.Compare(x.Name, y.Name)
	})
	return message.AppendJSON(nil, t)
}

// mustJSON encodes a value that cannot fail to encode, such as a struct of strings, numbers and
// valid JSON.
func mustJSON(v any) json.RawMessage {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		panic(err)
	}
	return bytes.TrimSuffix(out.Bytes(), []byte("\n"))
}

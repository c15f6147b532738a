package mgmt

import (
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// object is a JSON object that keeps the order of its fields.
type object []field

type field struct {
	name  string
	value any
}

// get returns the value of the named field.
func (o object) get(name string) (any, bool) {
	for i := range o {
		if o[i].name == name {
			return o[i].value, true
		}
	}
	return nil, false
}

// list is a JSON array.
type list []any

// appendJSON encodes the values that handlers respond with: nil, booleans, numbers, strings,
// objects, lists, field tables and raw JSON. As in RabbitMQ, a float always has a decimal point
// (0.0), which typed clients rely on.
func appendJSON(b []byte, v any) []byte {
	switch v := v.(type) {
	case bool:
		return strconv.AppendBool(b, v)
	case int:
		return strconv.AppendInt(b, int64(v), 10)
	case int64:
		return strconv.AppendInt(b, v, 10)
	case uint64:
		return strconv.AppendUint(b, v, 10)
	case float64:
		return appendFloat(b, v)
	case string:
		return appendString(b, v)
	case object:
		return appendObject(b, v)
	case rateDetails:
		return v.append(b)
	case statsObject:
		return v.append(b)
	case json.RawMessage:
		return append(b, v...)
	}
	return appendOther(b, v)
}

// appendOther encodes lists, maps and the values of field tables.
func appendOther(b []byte, v any) []byte {
	switch v := v.(type) {
	case list:
		return appendList(b, v, appendJSON)
	case []string:
		return appendList(b, v, appendString)
	case []object:
		return appendList(b, v, appendObject)
	case map[string]any:
		return appendMap(b, v)
	case []any:
		return appendList(b, v, appendJSON)
	}
	return message.AppendJSON(b, v)
}

func appendList[T any, L ~[]T](b []byte, l L, value func([]byte, T) []byte) []byte {
	b = append(b, '[')
	for i, v := range l {
		if i > 0 {
			b = append(b, ',')
		}
		b = value(b, v)
	}
	return append(b, ']')
}

// appendMap encodes a map with its keys sorted.
func appendMap(b []byte, m map[string]any) []byte {
	b = append(b, '{')
	for i, name := range slices.Sorted(maps.Keys(m)) {
		b = appendField(b, name, i)
		b = appendJSON(b, m[name])
	}
	return append(b, '}')
}

func appendObject(b []byte, o object) []byte {
	b = append(b, '{')
	for i := range o {
		b = appendField(b, o[i].name, i)
		b = appendJSON(b, o[i].value)
	}
	return append(b, '}')
}

// appendField appends the name of field number n of an object, with a comma before it unless n is
// 0.
func appendField(b []byte, name string, n int) []byte {
	if n > 0 {
		b = append(b, ',')
	}
	return append(appendString(b, name), ':')
}

// appendFloat encodes a float. NaN and infinities become null.
func appendFloat(b []byte, f float64) []byte {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return append(b, "null"...)
	}
	return message.AppendJSONFloat(b, f)
}

func appendString(b []byte, s string) []byte { return message.AppendJSONString(b, s) }

// formatTimestamp formats a time as RabbitMQ does.
func formatTimestamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000") + "+00:00" }

// unixMillisOrNull returns t in Unix milliseconds, or nil for the zero time.
func unixMillisOrNull(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t.UnixMilli()
}

package filter

import (
	"bytes"
	"errors"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// condition is one field of a property filter.
type condition struct {
	field field
	test  test
	want  value
}

type test uint8

const (
	isEqual test = iota // never true if condition.want is null
	isPresent
	hasPrefix
	hasSuffix
)

// newCondition compiles a field of PropertiesArgument, or else of ApplicationPropertiesArgument.
func newCondition(f message.Field, isProperty bool) (c condition, err error) {
	c = condition{field: applicationProperty(f.Name), want: tableValue(f.Value)}
	s, modifiable := f.Value.(string)
	if isProperty {
		c.field = field{section: amqp10.SectionProperties, position: propertyNamed(f.Name)}
		if c.field.position < 0 {
			return c, errors.New("AMQP 1.0 has no property of this name")
		}
		typ := properties[c.field.position].typ
		numeric := typ == amqp10.Timestamp || typ == amqp10.Uint
		if !(c.want.kind == integer && (numeric || typ == anyID) || c.want.kind == text && !numeric) {
			return c, errors.New("the value has the wrong type")
		}
		modifiable = modifiable && (typ == amqp10.String || typ == anyID)
	}
	switch {
	case f.Value == nil:
		c.test = isPresent
	case !modifiable || !strings.HasPrefix(s, "&"):
	case strings.HasPrefix(s, "&p:"):
		c.test, c.want.bytes = hasPrefix, c.want.bytes[3:]
	case strings.HasPrefix(s, "&s:"):
		c.test, c.want.bytes = hasSuffix, c.want.bytes[3:]
	case strings.HasPrefix(s, "&&"):
		c.want.bytes = c.want.bytes[1:]
	default:
		return c, errors.New("unknown modifier: expected &p:, &s: or &&")
	}
	return c, nil
}

// tableValue is valueOf for a value of a field table.
func tableValue(v any) value {
	if n, ok := message.Int(v); ok {
		return signed(n)
	}
	switch v := v.(type) {
	case bool:
		return truth(v)
	case float32:
		return finite(float64(v))
	case float64:
		return finite(v)
	case string:
		return value{kind: text, bytes: []byte(v)}
	case []byte:
		return value{kind: text, bytes: bytes.Clone(v)}
	case message.Timestamp:
		return multiply(signed(int64(v)), unsigned(1000))
	case message.Table:
		digits, _ := v.Get(ulongField)
		s, _ := digits.(string)
		if n, err := strconv.ParseUint(s, 10, 64); err == nil {
			return unsigned(n)
		}
	}
	return value{}
}

func (c *condition) match(m *amqp10.Message) bool {
	v, found := c.field.read(m)
	switch c.test {
	case isPresent:
		return found
	case hasPrefix:
		return v.kind == text && bytes.HasPrefix(v.bytes, c.want.bytes)
	case hasSuffix:
		return v.kind == text && bytes.HasSuffix(v.bytes, c.want.bytes)
	}
	return equal(v, c.want)
}

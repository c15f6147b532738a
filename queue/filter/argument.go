package filter

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// descriptors maps the two descriptors of each kind of filter to its consumer argument.
var descriptors = [...]struct {
	code           uint64
	name, argument string
}{
	{0x120, "amqp:sql-filter", SQLArgument},
	{0x173, "amqp:properties-filter", PropertiesArgument},
	{0x174, "amqp:application-properties-filter", ApplicationPropertiesArgument},
}

// maxNameBytes is the longest name that a field table can hold.
const maxNameBytes = 255

// ulongField names the only field of a table that stands for an integer above math.MaxInt64, for which
// field tables have no type. Its value is the integer in decimal digits.
const ulongField = "ulong"

// Argument turns a described value of a source's filter set into a consumer argument, or says why it is
// not a valid filter expression. The argument does not point into v.
//
// As in RabbitMQ, the last of several conflicting filters applies. The caller therefore goes through a
// filter set backwards, and leaves out each argument with which Check fails.
func Argument(v amqp10.Value) (f message.Field, err error) {
	d := v.Descriptor()
	for _, each := range descriptors {
		if d.Uint() == each.code || string(d.Bytes()) == each.name {
			f.Name = each.argument
		}
	}
	switch {
	case f.Name == "":
		return f, errors.New("unknown filter: expected amqp:sql-filter, amqp:properties-filter or " +
			"amqp:application-properties-filter")
	case f.Name != SQLArgument:
		f.Value, err = fieldTable(v, f.Name == PropertiesArgument)
	case v.Type() == amqp10.String:
		f.Value = string(v.Bytes())
	}
	if err != nil {
		return message.Field{}, &Error{f.Name, err}
	}
	if err := Check(message.Table{f}); err != nil {
		return message.Field{}, err
	}
	return f, nil
}

// fieldTable converts the map of a property filter. It checks the AMQP 1.0 types, which the table loses.
func fieldTable(v amqp10.Value, isProperties bool) (t message.Table, err error) {
	for e := v.Elements(); v.Type() == amqp10.Map && e.Len() > 0 && len(t) <= maxFields; {
		key, want := e.Next(), e.Next()
		name := key.Bytes()
		switch {
		case len(name) > maxNameBytes:
			return nil, fmt.Errorf("field %.64q: the name is longer than %d bytes", name, maxNameBytes)
		case isProperties && plainType(key) != amqp10.Symbol:
			return nil, errors.New("the name of a field is not a symbol")
		case !isProperties && plainType(key) != amqp10.String:
			return nil, errors.New("the name of a field is not a string")
		}
		field := message.Field{Name: string(name), Value: fieldValue(want)}
		if at := propertyNamed(field.Name); isProperties && at >= 0 && !properties[at].accepts(plainType(want)) {
			return nil, fmt.Errorf("field %q: the value has the wrong type", name)
		}
		// Only strings have modifiers, and a table cannot tell a symbol from a string.
		if s, _ := field.Value.(string); !isProperties && want.Type() == amqp10.Symbol && strings.HasPrefix(s, "&") {
			field.Value = "&" + s
		}
		t = append(t, field)
	}
	if len(t) == 0 || len(t) > maxFields {
		return nil, fmt.Errorf("expected a map of 1 to %d fields", maxFields)
	}
	return t, nil
}

// fieldValue returns a table value that matches the same properties as v.
func fieldValue(v amqp10.Value) any {
	switch x := valueOf(v); {
	case plainType(v) == amqp10.Null:
		return nil
	case x.kind == boolean:
		return x.is(true)
	case x.kind == float:
		return x.float()
	case x.kind == integer && x.negative:
		return -int64(x.bits)
	case x.kind == integer && x.bits <= math.MaxInt64:
		return int64(x.bits)
	case x.kind == integer:
		return message.Table{{Name: ulongField, Value: strconv.FormatUint(x.bits, 10)}}
	case x.kind == text && (v.Type() == amqp10.String || v.Type() == amqp10.Symbol):
		return string(x.bytes)
	case x.kind == text:
		return bytes.Clone(x.bytes)
	}
	return message.Array{} // matches nothing
}

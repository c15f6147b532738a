package exchange

import (
	"encoding/binary"
	"math"

	"github.com/leveretmq/leveret/internal/message"
)

// Kinds of header values. RabbitMQ compares values as Erlang terms, so 1 as a byte equals 1 as a
// long and as a timestamp, and up to 3.10 also as a double. Values of different kinds are never
// equal.
const (
	kindVoid    byte = iota
	kindInteger      // also a whole float, unless StrictNumberTypes is set
	kindHuge         // an integer of 1<<63 or more: a timestamp or a float
	kindFloat        // any other float
	kindDecimal      // 1.0 does not equal 1.00
	kindBool
	kindString // a string or a byte array
	kindList   // a table or an array; an empty table equals an empty array
)

// headerValue is a normalized header value. Two values are equal if all their fields are equal.
type headerValue struct {
	kind byte
	// number is an integer in two's complement, the bits of a float, the scale and value of a
	// decimal, 1 for true, or the type letter of a list.
	number uint64
	data   []byte // the string, or the encoded elements of a list
}

// encodedValue returns the normalized value of a binding argument.
func encodedValue(f message.Field, strictNumbers bool) (v headerValue) {
	encoded := message.AppendTable(nil, message.Table{f})
	_ = message.ScanTable(encoded[4:], func(_ []byte, typ byte, value []byte) bool {
		v = newHeaderValue(typ, value, strictNumbers)
		return true
	})
	return v
}

// newHeaderValue normalizes a value as message.ScanTable passes it. v.data points into value.
// strictNumbers is Options.StrictNumberTypes.
func newHeaderValue(typ byte, value []byte, strictNumbers bool) (v headerValue) {
	switch typ {
	case 'S', 'x':
		return headerValue{kind: kindString, data: value[4:]}
	case 'F', 'A':
		if len(value) == 4 {
			return headerValue{kind: kindList}
		}
		return headerValue{kind: kindList, number: uint64(typ), data: value[4:]}
	case 't':
		if value[0] != 0 {
			v.number = 1
		}
		return headerValue{kind: kindBool, number: v.number}
	case 'D':
		return headerValue{kind: kindDecimal, number: uint64(value[0])<<32 | uint64(binary.BigEndian.Uint32(value[1:]))}
	case 'f':
		return floatValue(float64(math.Float32frombits(binary.BigEndian.Uint32(value))), strictNumbers)
	case 'd':
		return floatValue(math.Float64frombits(binary.BigEndian.Uint64(value)), strictNumbers)
	}
	return integerValue(typ, value)
}

func integerValue(typ byte, value []byte) headerValue {
	var n int64
	switch typ {
	case 'b':
		n = int64(int8(value[0]))
	case 'B':
		n = int64(value[0])
	case 's':
		n = int64(int16(binary.BigEndian.Uint16(value)))
	case 'u':
		n = int64(binary.BigEndian.Uint16(value))
	case 'I':
		n = int64(int32(binary.BigEndian.Uint32(value)))
	case 'i':
		n = int64(binary.BigEndian.Uint32(value))
	case 'l', 'L':
		n = int64(binary.BigEndian.Uint64(value))
	case 'T':
		if n = int64(binary.BigEndian.Uint64(value)); n < 0 {
			return headerValue{kind: kindHuge, number: uint64(n)}
		}
	default:
		return headerValue{kind: kindVoid}
	}
	return headerValue{kind: kindInteger, number: uint64(n)}
}

func floatValue(f float64, strictNumbers bool) headerValue {
	switch whole := f == math.Trunc(f) && !strictNumbers; {
	case whole && f >= -1<<63 && f < 1<<63:
		return headerValue{kind: kindInteger, number: uint64(int64(f))}
	case whole && f >= 1<<63 && f < 1<<64:
		return headerValue{kind: kindHuge, number: uint64(f)}
	}
	return headerValue{kind: kindFloat, number: math.Float64bits(f)}
}

// matches reports whether a message's value, actual, satisfies the binding's value v. A void in the
// binding only requires the header to be present.
func (v *headerValue) matches(actual *headerValue) bool {
	if v.kind == kindVoid {
		return true
	}
	return v.kind == actual.kind && v.number == actual.number && string(v.data) == string(actual.data)
}

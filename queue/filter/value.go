package filter

import (
	"bytes"
	"cmp"
	"math"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// kind is the type of a value. Filters know fewer types than AMQP 1.0: as in RabbitMQ, timestamps and
// characters are integers, and symbols, binaries and UUIDs are text.
type kind uint8

const (
	null kind = iota // also the truth value "unknown"
	boolean
	integer
	float
	text
)

// value is the result of an expression. The zero value is null.
type value struct {
	kind     kind
	negative bool   // the sign of an integer, so that both long and ulong fit; false for 0
	bits     uint64 // the magnitude of an integer, the bits of a float, or 1 for true
	bytes    []byte
}

func truth(b bool) value {
	if b {
		return value{kind: boolean, bits: 1}
	}
	return value{kind: boolean}
}

func unsigned(n uint64) value { return value{kind: integer, bits: n} }

func signed(n int64) value {
	if n < 0 {
		return value{kind: integer, negative: true, bits: -uint64(n)}
	}
	return unsigned(uint64(n))
}

// finite returns f, or null if f is infinite or not a number.
func finite(f float64) value {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return value{}
	}
	return value{kind: float, bits: math.Float64bits(f)}
}

// plainType returns the type of v. A described value counts as a list, which no filter can compare.
func plainType(v amqp10.Value) amqp10.Type {
	if v.Descriptor().Type() != amqp10.Null {
		return amqp10.List
	}
	return v.Type()
}

// valueOf returns v, or null if filters cannot compare it. The result points into v.
func valueOf(v amqp10.Value) value {
	switch plainType(v) {
	case amqp10.Bool:
		return truth(v.Bool())
	case amqp10.Ubyte, amqp10.Ushort, amqp10.Uint, amqp10.Ulong, amqp10.Char:
		return unsigned(v.Uint())
	case amqp10.Byte, amqp10.Short, amqp10.Int, amqp10.Long, amqp10.Timestamp:
		return signed(v.Int())
	case amqp10.Float, amqp10.Double:
		return finite(v.Float())
	case amqp10.String, amqp10.Symbol, amqp10.Binary, amqp10.UUID:
		return value{kind: text, bytes: v.Bytes()}
	}
	return value{}
}

// is reports whether v is the truth value b. Unknown is neither true nor false.
func (v value) is(b bool) bool { return v.kind == boolean && (v.bits != 0) == b }

func (v value) isNumber() bool { return v.kind == integer || v.kind == float }

// float returns a number as a float64.
func (v value) float() float64 {
	switch {
	case v.kind == float:
		return math.Float64frombits(v.bits)
	case v.negative:
		return -float64(v.bits)
	}
	return float64(v.bits)
}

// equal is false for null, and for values of different kinds unless both are numbers.
func equal(a, b value) bool {
	if a.kind == boolean && b.kind == boolean {
		return a.bits == b.bits
	}
	order, ok := compare(a, b)
	return ok && order == 0
}

// compare orders two numbers or two texts. ok is false for all other pairs.
func compare(a, b value) (order int, ok bool) {
	switch {
	case a.kind == text && b.kind == text:
		return bytes.Compare(a.bytes, b.bytes), true
	case !a.isNumber() || !b.isNumber():
		return 0, false
	}
	if order = cmp.Compare(a.float(), b.float()); order != 0 || a.kind == float && b.kind == float {
		return order, true
	}
	// Rounding keeps the order, but can make different numbers equal. Both are whole and have one sign.
	switch {
	case a.kind == float && math.Abs(a.float()) >= 1<<64:
		order = 1
	case b.kind == float && math.Abs(b.float()) >= 1<<64:
		order = -1
	default:
		order = cmp.Compare(a.magnitude(), b.magnitude())
	}
	if a.float() < 0 {
		order = -order
	}
	return order, true
}

// magnitude returns the absolute value of a whole number below 2^64.
func (v value) magnitude() uint64 {
	if v.kind == float {
		return uint64(math.Abs(v.float()))
	}
	return v.bits
}

package filter

import "math/bits"

// Integer arithmetic is exact up to a magnitude of 2^64-1, and continues with floats beyond that.
// RabbitMQ's integers are unlimited, which would take allocations. All operands here are numbers.

func withSign(negative bool, magnitude uint64) value {
	return value{kind: integer, negative: negative && magnitude != 0, bits: magnitude}
}

func negate(a value) value {
	if a.kind == float {
		return finite(-a.float())
	}
	return withSign(!a.negative, a.bits)
}

func add(a, b value) value {
	switch {
	case a.kind == float || b.kind == float:
	case a.negative == b.negative:
		if sum, carry := bits.Add64(a.bits, b.bits, 0); carry == 0 {
			return withSign(a.negative, sum)
		}
	case a.bits >= b.bits:
		return withSign(a.negative, a.bits-b.bits)
	default:
		return withSign(b.negative, b.bits-a.bits)
	}
	return finite(a.float() + b.float())
}

func multiply(a, b value) value {
	if high, low := bits.Mul64(a.bits, b.bits); a.kind == integer && b.kind == integer && high == 0 {
		return withSign(a.negative != b.negative, low)
	}
	return finite(a.float() * b.float())
}

// divide returns a float even for integers, and null if b is 0.
func divide(a, b value) value { return finite(a.float() / b.float()) }

// remainder has the sign of a. It is null for floats, and if b is 0.
func remainder(a, b value) value {
	if a.kind != integer || b.kind != integer || b.bits == 0 {
		return value{}
	}
	return withSign(a.negative, a.bits%b.bits)
}

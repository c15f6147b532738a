package filter

import "github.com/leveretmq/leveret/internal/message/amqp10"

// op is the operation of a node.
type op uint8

const (
	opLiteral op = iota
	opField
	opNow

	opNot
	opIsNull
	opLike
	opIn
	opAnd
	opOr

	opEqual
	opUnequal
	opLess
	opAtMost
	opGreater
	opAtLeast

	opAdd
	opSubtract
	opMultiply
	opDivide
	opRemainder
)

// node is a part of an SQL expression.
type node struct {
	op          op
	left, right *node
	value       value    // of opLiteral
	field       field    // of opField
	pattern     *pattern // of opLike
	list        []*node  // of opIn
}

func literal(v value) *node    { return &node{op: opLiteral, value: v} }
func identifier(f field) *node { return &node{op: opField, field: f} }

// eval returns the value of n. Logic has three values, and anything but a boolean counts as unknown.
func (n *node) eval(m *amqp10.Message, now int64) value {
	switch n.op {
	case opLiteral:
		return n.value
	case opField:
		v, _ := n.field.read(m)
		return v
	case opNow:
		return signed(now)
	}
	a := n.left.eval(m, now)
	switch {
	case n.op == opIsNull:
		return truth(a.kind == null)
	case n.op == opAnd || n.op == opOr:
		decisive := n.op == opOr
		if a.is(decisive) {
			return a
		}
		if b := n.right.eval(m, now); b.is(decisive) || a.is(!decisive) && b.is(!decisive) {
			return b
		}
	case a.kind == null:
	case n.op == opNot && a.kind == boolean:
		return truth(a.is(false))
	case n.op == opLike && a.kind == text:
		return n.pattern.match(a.bytes)
	case n.op == opIn:
		for _, each := range n.list {
			if equal(a, each.eval(m, now)) {
				return truth(true)
			}
		}
		return truth(false) // unlike in SQL, even if the list contains null
	case n.op >= opAdd:
		return calculate(n.op, a, n.right.eval(m, now))
	case n.op >= opEqual:
		return relate(n.op, a, n.right.eval(m, now))
	}
	return value{}
}

// relate evaluates a comparison. Values of different kinds are unequal and have no order.
func relate(op op, a, b value) value {
	if b.kind == null {
		return value{}
	}
	if op == opEqual || op == opUnequal {
		return truth(equal(a, b) == (op == opEqual))
	}
	order, ok := compare(a, b)
	return truth(ok && (order < 0 && (op == opLess || op == opAtMost) ||
		order == 0 && (op == opAtMost || op == opAtLeast) ||
		order > 0 && (op == opGreater || op == opAtLeast)))
}

func calculate(op op, a, b value) value {
	if !a.isNumber() || !b.isNumber() {
		return value{}
	}
	switch op {
	case opAdd:
		return add(a, b)
	case opSubtract:
		return add(a, negate(b))
	case opMultiply:
		return multiply(a, b)
	case opDivide:
		return divide(a, b)
	}
	return remainder(a, b)
}

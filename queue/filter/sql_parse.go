package filter

import (
	"errors"
	"fmt"
	"unicode/utf8"
)

// parser is a recursive descent parser for this grammar:
//
//	or         = and {"OR" and}
//	and        = not {"AND" not}
//	not        = "NOT" not | comparison
//	comparison = identifier "IS" ["NOT"] "NULL"
//	           | sum ["NOT"] "LIKE" string ["ESCAPE" string]
//	           | sum ["NOT"] "IN" "(" sum {"," sum} ")"
//	           | sum [("=" | "<>" | "!=" | "<" | "<=" | ">" | ">=") sum]
//	sum        = product {("+" | "-") product}
//	product    = unary {("*" | "/" | "%") unary}
//	unary      = ["+" | "-"] primary
//	primary    = "(" or ")" | "UTC" "(" ")" | literal | identifier
//
// After an error the parser sees only the end of the expression, so all rules return without checking.
type parser struct {
	sql    string
	tokens []token // the unread tokens; the last one marks the end and is never consumed
	passes int     // see Filter.Passes
	err    error
}

// spelling is one way to write an operator.
type spelling struct {
	source string
	op     op
}

func parseSQL(sql string) (root *node, passes int, err error) {
	p := parser{sql: sql}
	if p.tokens, err = tokenize(sql); err != nil {
		return nil, 0, err
	}
	if root = p.or(); len(p.tokens) > 1 {
		p.expected("an operator")
	}
	return root, p.passes, p.err
}

// fail records the first error, which is at t.
func (p *parser) fail(t token, err error) {
	if p.err == nil {
		p.err, p.tokens = errorAt(p.sql, t.at, err), p.tokens[len(p.tokens)-1:]
	}
}

func (p *parser) expected(what string) {
	if t := p.tokens[0]; t.source == "" {
		p.fail(t, fmt.Errorf("expected %s, but the expression ends", what))
	} else {
		p.fail(t, fmt.Errorf("expected %s, found %.32q", what, t.source))
	}
}

// accept consumes the next token if it is the given keyword or operator.
func (p *parser) accept(source string) bool {
	if p.tokens[0].source != source {
		return false
	}
	p.tokens = p.tokens[1:]
	return true
}

func (p *parser) require(source string) {
	if !p.accept(source) {
		p.expected(source)
	}
}

func (p *parser) acceptOperator(among ...spelling) (op, bool) {
	for _, each := range among {
		if p.accept(each.source) {
			return each.op, true
		}
	}
	return 0, false
}

// chain parses operands that are joined by left-associative operators.
func (p *parser) chain(operand func() *node, among ...spelling) *node {
	n := operand()
	for op, ok := p.acceptOperator(among...); ok; op, ok = p.acceptOperator(among...) {
		n = &node{op: op, left: n, right: operand()}
	}
	return n
}

func (p *parser) or() *node  { return p.chain(p.and, spelling{"OR", opOr}) }
func (p *parser) and() *node { return p.chain(p.not, spelling{"AND", opAnd}) }

func (p *parser) not() *node {
	if p.accept("NOT") {
		return &node{op: opNot, left: p.not()}
	}
	return p.comparison()
}

func (p *parser) comparison() *node {
	first := p.tokens[0].leaf
	n := p.sum()
	if op, ok := p.acceptOperator(spelling{"=", opEqual}, spelling{"<>", opUnequal}, spelling{"!=", opUnequal},
		spelling{"<", opLess}, spelling{"<=", opAtMost}, spelling{">", opGreater}, spelling{">=", opAtLeast}); ok {
		return &node{op: op, left: n, right: p.sum()}
	}
	isNull := n == first && n != nil && n.op == opField && p.accept("IS")
	negated := p.accept("NOT")
	switch {
	case isNull:
		p.require("NULL")
		n = &node{op: opIsNull, left: n}
	case p.accept("LIKE"):
		n = &node{op: opLike, left: n, pattern: p.pattern()}
	case p.accept("IN"):
		n = &node{op: opIn, left: n, list: p.list()}
	case negated:
		p.expected("LIKE or IN")
	}
	if negated {
		return &node{op: opNot, left: n}
	}
	return n
}

func (p *parser) list() []*node {
	p.require("(")
	list := []*node{p.sum()}
	for p.accept(",") {
		list = append(list, p.sum())
	}
	p.require(")")
	return list
}

func (p *parser) pattern() *pattern {
	at, source := p.string()
	escape := noEscape
	if p.accept("ESCAPE") {
		at, s := p.string()
		if escape, _ = utf8.DecodeRuneInString(s); utf8.RuneCountInString(s) != 1 {
			p.fail(at, errors.New("ESCAPE needs exactly one character"))
		}
	}
	compiled, err := compilePattern(source, escape)
	if err != nil {
		p.fail(at, err)
		return nil
	}
	p.passes += len(compiled.words)
	return compiled
}

func (p *parser) string() (t token, s string) {
	t = p.tokens[0]
	if t.leaf == nil || t.source[0] != '\'' && t.source[0] != '"' {
		p.expected("a string")
		return t, ""
	}
	p.tokens = p.tokens[1:]
	return t, string(t.leaf.value.bytes)
}

func (p *parser) sum() *node {
	return p.chain(p.product, spelling{"+", opAdd}, spelling{"-", opSubtract})
}

func (p *parser) product() *node {
	return p.chain(p.unary, spelling{"*", opMultiply}, spelling{"/", opDivide}, spelling{"%", opRemainder})
}

// unary turns +x and -x into 0+x and 0-x, which are also null unless x is a number.
func (p *parser) unary() *node {
	if op, ok := p.acceptOperator(spelling{"+", opAdd}, spelling{"-", opSubtract}); ok {
		return &node{op: op, left: literal(unsigned(0)), right: p.primary()}
	}
	return p.primary()
}

func (p *parser) primary() *node {
	n := p.tokens[0].leaf
	switch {
	case n != nil:
		if p.tokens = p.tokens[1:]; n.op == opField {
			p.passes++
		}
	case p.accept("("):
		n = p.or()
		p.require(")")
	case p.accept("UTC"):
		n = &node{op: opNow}
		p.require("(")
		p.require(")")
	default:
		p.expected("a value")
	}
	return n
}

package login

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/go-ldap/ldap/v3"

	"github.com/leveretmq/leveret/internal/pcre"
)

// The Erlang terms in which RabbitMQ's LDAP queries are written. A Go string represents an Erlang
// string or binary.
type (
	// Atom is an Erlang atom, such as in_group, or a number.
	Atom string
	// List is an Erlang list, [...].
	List []any
	// Tuple is an Erlang tuple, {...}.
	Tuple []any
)

// Query is a compiled LDAP query that decides on a permission or a tag. Create one with
// CompileQuery.
type Query struct{ eval condition }

// condition evaluates a query. An error means that the result is unknown.
type condition func(l *queryContext) (bool, error)

// queryContext holds the connection and the variables for one evaluation of a query.
type queryContext struct {
	*ldapConn
	vars    variableMap
	negated bool // within a not, where false can grant access
}

// CompileQuery compiles a query in the language of RabbitMQ's LDAP plugin. For example, the query
// {in_group, "cn=admins,dc=example,dc=org"} is written as:
//
//	Tuple{Atom("in_group"), "cn=admins,dc=example,dc=org"}
func CompileQuery(term any) (*Query, error) {
	if isTooDeep(term, maxQueryDepth) {
		return nil, fmt.Errorf("the query has more than %d levels of nested tuples and lists", maxQueryDepth)
	}
	c, err := compile(term)
	if err != nil {
		return nil, err
	}
	return &Query{c}, nil
}

// maxQueryDepth is the nesting that configuration files allow for any Erlang term.
const maxQueryDepth = 32

// isTooDeep reports whether term has more than the given levels of tuples and lists.
func isTooDeep(term any, levels int) bool {
	var elements []any
	switch t := term.(type) {
	case Tuple:
		elements = t
	case List:
		elements = t
	default:
		return false
	}
	return levels == 0 || slices.ContainsFunc(elements, func(e any) bool { return isTooDeep(e, levels-1) })
}

func constant(value bool) condition { return func(*queryContext) (bool, error) { return value, nil } }

func compile(term any) (condition, error) {
	t, _ := term.(Tuple)
	if len(t) < 2 {
		return nil, errors.New("a query must be a tuple such as {constant, true}")
	}
	name, _ := t[0].(Atom)
	args := t[1:]
	switch name {
	case "constant":
		if args[0] == Atom("true") || args[0] == Atom("false") {
			return constant(args[0] == Atom("true")), nil
		}
	case "not", "and", "or":
		return compileLogic(name, args[0])
	case "for":
		return compileFor(args[0])
	case "equals", "match":
		if len(args) == 2 {
			return compileComparison(name, args[0], args[1])
		}
	case "exists", "in_group", "in_group_nested":
		return compileEntryQuery(name, args)
	case "string", "attribute":
		return nil, fmt.Errorf("{%s, ...} is a string, not a query: compare it with equals or match", name)
	}
	return nil, fmt.Errorf("unknown query {%s, ...}, or invalid arguments", name)
}

// compileLogic compiles not, and, or. An error means "unknown", and it is passed up unless another
// operand decides the result. An error must never become false, because an enclosing not would grant access.
func compileLogic(name Atom, arg any) (condition, error) {
	if name == "not" {
		c, err := compile(arg)
		return func(l *queryContext) (bool, error) {
			matched, err := c(&queryContext{l.ldapConn, l.vars, true})
			return !matched && err == nil, err
		}, err
	}
	list, isList := arg.(List)
	if !isList {
		return nil, fmt.Errorf("%s needs a list of queries", name)
	}
	var all []condition
	for _, each := range list {
		c, err := compile(each)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return func(l *queryContext) (bool, error) {
		var unknown error
		for _, c := range all {
			if matched, err := c(l); err != nil {
				unknown = cmp.Or(unknown, err)
			} else if matched == (name == "or") {
				return matched, nil
			}
		}
		return name == "and" && unknown == nil, unknown
	}, nil
}

// queryVariables are the variables that a query can refer to.
var queryVariables = []string{"username", "user_dn", "vhost", "resource", "name", "permission", "routing_key",
	"ad_domain", "ad_user", "client_id", "variable_map.client_id"}

// compileFor compiles a for query, which evaluates the first clause whose variable has the given
// value.
func compileFor(arg any) (condition, error) {
	type branch struct {
		variable, value string
		then            condition
	}
	list, _ := arg.(List)
	var all []branch
	for _, each := range list {
		t, _ := each.(Tuple)
		if len(t) != 3 {
			return nil, errors.New("for needs a list of {variable, value, query}")
		}
		then, err := compile(t[2])
		if err != nil {
			return nil, err
		}
		b := branch{fmt.Sprint(t[0]), fmt.Sprint(t[1]), then}
		if !slices.Contains(queryVariables, b.variable) {
			return nil, fmt.Errorf("for: unknown variable %s", b.variable)
		}
		all = append(all, b)
	}
	return func(l *queryContext) (bool, error) {
		for _, b := range all {
			if value, ok := l.vars[b.variable]; ok && value == b.value {
				return b.then(l)
			}
		}
		return false, errors.New("no clause of the for query matches")
	}, nil
}

// compileEntryQuery compiles exists, in_group and in_group_nested.
func compileEntryQuery(name Atom, args []any) (condition, error) {
	var texts []string
	for _, a := range args {
		if s, ok := a.(Atom); ok {
			a = string(s)
		}
		text, ok := a.(string)
		if !ok {
			return nil, fmt.Errorf("%s needs string arguments", name)
		}
		texts = append(texts, text)
	}
	dn, attribute := texts[0], "member"
	if len(texts) > 1 {
		attribute = texts[1]
	}
	scope := ldap.ScopeWholeSubtree
	if name == "in_group_nested" && len(texts) > 2 {
		switch strings.ReplaceAll(texts[2], "_", "") {
		case "subtree":
		case "singlelevel", "onelevel":
			scope = ldap.ScopeSingleLevel
		default:
			return nil, fmt.Errorf("in_group_nested: unknown scope %s; expected subtree or one_level", texts[2])
		}
	}
	needs := dn
	if name != "exists" {
		needs += "${user_dn}"
	}
	return func(l *queryContext) (bool, error) {
		switch err := l.checkIdentity(needs); {
		case err != nil:
			return false, err
		case name == "in_group":
			return l.inGroup(l.expandDN(dn), attribute)
		case name == "in_group_nested":
			return l.inNestedGroup(l.expandDN(dn), attribute, scope)
		}
		_, err := l.entry(l.expandDN(dn), noAttributes)
		return err == nil, err
	}, nil
}

// checkIdentity returns an error if text refers to a part of the user's identity that the login has not established.
func (l *queryContext) checkIdentity(text string) error {
	for _, name := range []string{"user_dn", "ad_domain", "ad_user"} {
		if _, known := l.vars[name]; !known && strings.Contains(text, "${"+name+"}") {
			return fmt.Errorf("the %s of user %.200q is unknown", name, l.vars["username"])
		}
	}
	return nil
}

// operand returns the values of one side of a comparison.
type operand func(l *queryContext, escape func(string) string) ([]string, error)

func compileOperand(term any) (o operand, fixed bool, err error) {
	if t, ok := term.(Tuple); ok && len(t) == 2 && t[0] == Atom("string") {
		term = t[1]
	}
	if text, ok := term.(string); ok {
		return func(l *queryContext, escape func(string) string) ([]string, error) {
			return []string{l.expand(text, escape)}, l.checkIdentity(text)
		}, !strings.Contains(text, "${"), nil
	}
	t, _ := term.(Tuple)
	if len(t) == 3 && t[0] == Atom("attribute") {
		dn, ok := t[1].(string)
		name, ok2 := t[2].(string)
		if ok && ok2 {
			return func(l *queryContext, _ func(string) string) ([]string, error) {
				if err := l.checkIdentity(dn); err != nil {
					return nil, err
				}
				return l.attribute(l.expandDN(dn), name)
			}, false, nil
		}
	}
	return nil, false, errors.New(`each side of a comparison must be "text", {string, "text"} or {attribute, "DN", "name"}`)
}

func noEscape(s string) string { return s }

// compileComparison compiles equals and match. With multi-valued operands, the result is true if
// any pair of values matches.
func compileComparison(name Atom, left, right any) (condition, error) {
	a, _, err := compileOperand(left)
	if err != nil {
		return nil, err
	}
	b, fixed, err := compileOperand(right)
	if err != nil {
		return nil, err
	}
	escape, same := noEscape, func(x, y string) (bool, error) { return x == y, nil }
	if name == "match" {
		var known *pcre.Pattern
		if fixed {
			expr, _ := b(&queryContext{}, noEscape)
			if known, err = compilePattern(expr[0]); err != nil {
				return nil, err
			}
		}
		escape, same = escapePattern, func(text, expr string) (bool, error) { return match(text, expr, known) }
	}
	return func(l *queryContext) (bool, error) {
		xs, err := a(l, noEscape)
		if err != nil {
			return false, err
		}
		ys, err := b(l, escape)
		if err != nil {
			return false, err
		}
		for _, x := range xs {
			for _, y := range ys {
				if matched, err := same(x, y); matched || err != nil {
					return matched, err
				}
			}
		}
		return false, nil
	}, nil
}

func compilePattern(expr string) (*pcre.Pattern, error) {
	p, err := pcre.Compile(expr)
	if err != nil {
		return nil, fmt.Errorf("match: invalid regular expression %.200q: %w", expr, err)
	}
	return p, nil
}

// match reports whether expr matches text. p is the compiled expr, or nil.
func match(text, expr string, p *pcre.Pattern) (_ bool, err error) {
	if p == nil {
		if p, err = compilePattern(expr); err != nil {
			return false, err
		}
	}
	found, timedOut := p.Try(text)
	if timedOut {
		return false, fmt.Errorf("match: the regular expression %.200q timed out", expr)
	}
	return found, nil
}

// escapePattern keeps a name such as .* from acting as a pattern. Unlike regexp.QuoteMeta, it also covers the
// characters that are special in a class or after (?x).
func escapePattern(name string) string {
	var b strings.Builder
	for _, c := range []byte(name) {
		if c < utf8.RuneSelf && !unicode.IsLetter(rune(c)) && !unicode.IsDigit(rune(c)) {
			fmt.Fprintf(&b, `\x%02x`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// expand replaces each ${NAME} with the escaped value of that variable. It leaves unknown variables
// unchanged.
func (l *queryContext) expand(text string, escape func(string) string) string {
	return l.vars.expand(text, func(_, value string) string { return escape(value) })
}

// expandDN expands the variables in a DN pattern.
func (l *queryContext) expandDN(text string) string { return l.vars.expandDN(text) }

// variableMap holds the values of the query variables, by name.
type variableMap map[string]string

func (v variableMap) expand(text string, escape func(name, value string) string) string {
	var pairs []string
	for name, value := range v {
		pairs = append(pairs, "${"+name+"}", escape(name, value))
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// expandDN expands the variables in a DN pattern. It escapes every value except user_dn, which is
// already a DN.
func (v variableMap) expandDN(text string) string {
	return v.expand(text, func(name, value string) string {
		if name == "user_dn" {
			return value
		}
		return ldap.EscapeDN(value)
	})
}

// Package pcre compiles the Perl-compatible regular expressions that RabbitMQ accepts in
// permissions and policies.
//
// Go's regexp package lacks lookaround and backreferences, yet patterns such as `^(?!amq\.).*` are
// very common. [Compile] therefore uses Go's linear-time engine when it can. Otherwise it
// translates the expression for regexp2, a backtracking engine with .NET syntax, and limits the
// time of each match.
package pcre

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dlclark/regexp2"
)

// Pattern is a compiled regular expression. It is safe for concurrent use.
type Pattern struct {
	linear       *regexp.Regexp // nil if Go's engine does not support the expression
	backtracking *regexp2.Regexp
	required     string // a text that every match of linear contains
}

// matchTimeout limits the time of one match by the backtracking engine. A match that times out
// fails. RabbitMQ's engine also has a limit.
const matchTimeout = 50 * time.Millisecond

// Compile compiles an expression. Errors have the format in which Erlang prints them, such as
// {"missing )",1}.
func Compile(expr string) (*Pattern, error) {
	linear, err := regexp.Compile(expr)
	if err == nil {
		return &Pattern{linear: linear, required: requiredText(expr)}, nil
	}
	if translated, perlErr := translate(expr); perlErr == nil {
		if re, perlErr := regexp2.Compile(translated, regexp2.None); perlErr == nil {
			re.MatchTimeout = matchTimeout
			return &Pattern{backtracking: re}, nil
		}
	}
	var syntaxErr *syntax.Error
	switch {
	case errors.As(err, &syntaxErr) && syntaxErr.Code == syntax.ErrMissingParen:
		return nil, fmt.Errorf("{%q,%d}", "missing )", len(expr))
	case errors.As(err, &syntaxErr):
		return nil, fmt.Errorf("{%q,0}", syntaxErr.Code)
	}
	return nil, err
}

// Match reports whether the pattern matches anywhere in s. A nil pattern never matches.
func (p *Pattern) Match(s string) bool {
	found, _ := p.Try(s)
	return found
}

// Try is like Match, and also reports whether the match failed because it timed out.
func (p *Pattern) Try(s string) (found, timedOut bool) {
	if p == nil {
		return false, false
	}
	if p.linear != nil {
		return strings.Contains(s, p.required) && p.linear.MatchString(s), false
	}
	found, err := p.backtracking.MatchString(s)
	return found && err == nil, err != nil
}

// Backtracks reports whether the pattern needs the backtracking engine, and so can time out.
func (p *Pattern) Backtracks() bool { return p.backtracking != nil }

// Prefix returns a text with which every matching string begins. It is empty unless the pattern begins with ^ and a
// literal.
func (p *Pattern) Prefix() string {
	if p == nil || p.linear == nil {
		return ""
	}
	re, err := syntax.Parse(p.linear.String(), syntax.Perl)
	if err != nil || re.Op != syntax.OpConcat || len(re.Sub) < 2 || re.Sub[0].Op != syntax.OpBeginText {
		return ""
	}
	return literalText(re.Sub[1])
}

// requiredText returns the longest literal of a sequence. Every policy is tried on every name, and a search for that
// text rejects a name far sooner than the engine does.
func requiredText(expr string) (longest string) {
	re, err := syntax.Parse(expr, syntax.Perl)
	if err != nil || re.Op != syntax.OpConcat {
		return ""
	}
	for _, part := range re.Sub {
		if text := literalText(part); len(text) > len(longest) {
			longest = text
		}
	}
	return longest
}

// literalText returns the bytes with which every match of re begins, if re is a literal.
func literalText(re *syntax.Regexp) string {
	if re.Op != syntax.OpLiteral || re.Flags&syntax.FoldCase != 0 {
		return ""
	}
	text, _, _ := strings.Cut(string(re.Rune), string(utf8.RuneError)) // which matches any invalid byte
	return text
}

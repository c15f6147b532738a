package pcre

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"strings"
	"unicode/utf8"
)

const (
	// maxExpansion is how many instructions counted repetitions may add. Go compiles x{1000} to 1,000 copies of x.
	maxExpansion = 2500
	// maxLargeClasses limits Unicode classes and ranges. Each takes kilobytes, or milliseconds if case is ignored.
	maxLargeClasses = 64
)

// CheckCost refuses an expression whose compilation needs memory or time out of proportion to its length. Compile does
// not call it, because a stored expression must keep working. An invalid expression passes, for Compile to refuse.
func CheckCost(expr string) error {
	if countLargeClasses(expr) > maxLargeClasses {
		return fmt.Errorf("it has more than %d Unicode classes and ranges; use fewer", maxLargeClasses)
	}
	re, err := syntax.Parse(expr, syntax.Perl)
	e, ok := errors.AsType[*syntax.Error](err)
	if ok && (e.Code == syntax.ErrLarge || e.Code == syntax.ErrNestingDepth) ||
		err == nil && countInstructions(re) > maxExpansion+2*len(expr) {
		return errors.New("it repeats or nests too much; replace counts such as {1000} by + or *")
	}
	return nil
}

func countLargeClasses(expr string) int {
	n := strings.Count(expr, `\p`) + strings.Count(expr, `\P`) + strings.Count(expr, `-\x{`)
	for {
		from, to := strings.IndexByte(expr, '['), 0
		if from < 0 {
			return n
		}
		// Outside of brackets, a hyphen is a part of a name. A bracket that ends nothing makes the rest count.
		for expr = expr[from+1:]; to < len(expr) && !endsClass(expr, to); to++ {
			if expr[to] == '-' && to+1 < len(expr) && expr[to+1] >= utf8.RuneSelf {
				n++
			}
		}
		expr = expr[to:]
	}
}

// endsClass reports whether a byte of the text after an opening bracket is certain to be the closing one.
func endsClass(text string, at int) bool {
	return text[at] == ']' && at > 0 && !strings.ContainsRune(`\^:[`, rune(text[at-1]))
}

// countInstructions cannot overflow, because the parser has refused more than a few million.
func countInstructions(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	for _, sub := range re.Sub {
		n += countInstructions(sub)
	}
	if re.Op == syntax.OpRepeat {
		n *= max(re.Min, re.Max, 1)
	}
	return n
}

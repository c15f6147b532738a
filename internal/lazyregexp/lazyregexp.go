// Package lazyregexp compiles regular expressions on first use. Compiling one takes about 10 µs,
// so a binary with many of them starts faster.
package lazyregexp

import (
	"regexp"
	"sync"
)

// New returns a function that compiles expr once and returns the result. That function panics if
// expr is invalid.
func New(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}

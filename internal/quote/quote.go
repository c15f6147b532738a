// Package quote keeps names and other text that users have chosen from acting as code in a shell or a spreadsheet.
package quote

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/lazyregexp"
)

var plainWord = lazyregexp.New(`^[\w@+:,./-][\w@+:,./=-]*$`) // zsh expands a leading =

// Shell returns word as one argument of a command that users paste into a POSIX shell. The result is printable, so logs
// and terminals leave it unchanged, and it has no backquote, which would end a command within a sentence.
func Shell(word string) string {
	if plainWord().MatchString(word) {
		return word
	}
	needsEscape := func(r rune) bool { return r == '`' || r == utf8.RuneError || !unicode.IsPrint(r) }
	if !strings.ContainsFunc(word, needsEscape) {
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	// An older shell that lacks $'...' reads this as other text. It runs nothing, because no quote is left inside.
	var b strings.Builder
	for _, c := range []byte(word) {
		if c == '\'' || c == '\\' || c >= utf8.RuneSelf || needsEscape(rune(c)) {
			fmt.Fprintf(&b, `\%03o`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}

// Operand is Shell for a positional argument, which the command must not read as an option. No option may follow it.
func Operand(word string) string {
	if strings.HasPrefix(word, "-") {
		return "-- " + Shell(word)
	}
	return Shell(word)
}

var negativeNumber = lazyregexp.New(`^-\d+(\.\d+)?([eE][+-]?\d+)?$`)

// Cell puts an apostrophe before the text of a CSV or TSV cell that a spreadsheet would evaluate as a formula. The
// management UI has the same rule in export.js.
func Cell(text string) string {
	// A spreadsheet removes the quotes around a TSV cell before it looks for a formula.
	first, _ := utf8.DecodeRuneInString(strings.TrimLeft(text, `"`))
	if strings.ContainsRune("=+-@\t\r\n\uff1d\uff0b\uff0d\uff20", first) && !negativeNumber().MatchString(text) {
		return "'" + text
	}
	return text
}

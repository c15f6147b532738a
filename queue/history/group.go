package history

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/selector"
)

// Group identifies the failures that have the same queue, name and Cause. It is never 0, and is the same on all nodes.
type Group uint64

// groupBits keeps a group short enough to type.
const groupBits = 48

// GroupOf returns the group of a failure.
func GroupOf(c *queue.Content, o *Outcome) Group {
	hash := selector.Hash([]byte(o.Queue + "\x00" + Name(c, "") + "\x00" + o.Cause()))
	return max(Group(hash>>(64-groupBits)), 1)
}

// String returns the group in hexadecimal digits.
func (g Group) String() string { return fmt.Sprintf("%0*x", groupBits/4, uint64(g)) }

// ParseGroup is the inverse of Group.String.
func ParseGroup(text string) (Group, bool) {
	n, err := strconv.ParseUint(text, 16, groupBits)
	return Group(n), err == nil && n != 0 && len(text) == groupBits/4
}

const maxCauseBytes = 200

// Cause returns the first line of the error, or else the result. In place of each word that has a digit it has "#",
// because such words usually differ from task to task. The name of an exception stays as it is.
func (o *Outcome) Cause() string {
	line, _, _ := strings.Cut(strings.TrimSpace(o.Error), "\n")
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '-' && r != '_' }
	var cause strings.Builder
	for line != "" && cause.Len() < maxCauseBytes {
		end := strings.IndexFunc(line, isSeparator)
		if end < 0 {
			end = len(line)
		}
		end = max(end, 1) // one byte of a separator
		isException := cause.Len() == 0 && strings.HasPrefix(line[end:], "(")
		if word := line[:end]; isException || !strings.ContainsAny(word, "0123456789") {
			cause.WriteString(word)
		} else {
			cause.WriteByte('#')
		}
		line = line[end:]
	}
	return Shorten(cmp.Or(cause.String(), o.Result), maxCauseBytes)
}

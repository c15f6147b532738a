package filter

import (
	"bytes"
	"errors"
	"unicode/utf8"
)

// pattern is the pattern of a LIKE, split at each %. The first part must start the text and the last
// must end it. Each part in between takes its leftmost match, which leaves the most for the others, so
// matching never backtracks and takes at most len(text) * len(pattern) steps.
type pattern struct {
	parts []part
	// needsUTF8 is set if the pattern has a _ or more than one %. As in RabbitMQ, the result is then unknown
	// for a binary that is not UTF-8.
	needsUTF8 bool
}

// part is UTF-8 text in which anyCharacter stands for _.
type part []byte

const (
	anyCharacter      = 0 // a control character, which patterns cannot contain
	noEscape     rune = -1
)

func compilePattern(source string, escape rune) (*pattern, error) {
	p, escaped := &pattern{parts: []part{nil}}, false
	for _, r := range source {
		last := &p.parts[len(p.parts)-1]
		switch {
		case !escaped && r == escape:
			escaped = true
		case !escaped && r == '%':
			p.parts = append(p.parts, nil)
		case !escaped && r == '_':
			*last, p.needsUTF8 = append(*last, anyCharacter), true
		case isControl(r):
			return nil, errors.New("the pattern contains a control character")
		default:
			*last, escaped = utf8.AppendRune(*last, r), false
		}
	}
	if escaped {
		return nil, errors.New("the pattern ends with its escape character")
	}
	p.needsUTF8 = p.needsUTF8 || len(p.parts) > 2
	return p, nil
}

// passes is Filter.Passes for p. Only the search for a part with a _ reads bytes repeatedly.
func (p *pattern) passes() int {
	n := 1
	for i := 1; i < len(p.parts)-1; i++ {
		if bytes.IndexByte(p.parts[i], anyCharacter) >= 0 {
			n = max(n, len(p.parts[i]))
		}
	}
	return n
}

func (p *pattern) match(s []byte) value {
	if p.needsUTF8 && !utf8.Valid(s) {
		return value{}
	}
	s, ok := p.parts[0].cutPrefix(s)
	last := len(p.parts) - 1
	if last == 0 {
		return truth(ok && len(s) == 0)
	}
	for i := 1; ok && i < last; i++ {
		s, ok = p.parts[i].cutFirst(s)
	}
	return truth(ok && p.parts[last].ends(s))
}

// cutPrefix returns what follows p at the start of s.
func (p part) cutPrefix(s []byte) (rest []byte, ok bool) {
	for _, c := range p {
		size := 1
		if len(s) == 0 || c != anyCharacter && c != s[0] {
			return nil, false
		} else if c == anyCharacter {
			_, size = utf8.DecodeRune(s)
		}
		s = s[size:]
	}
	return s, true
}

// cutFirst returns what follows the leftmost match of p in s, which is valid UTF-8.
func (p part) cutFirst(s []byte) (rest []byte, ok bool) {
	if bytes.IndexByte(p, anyCharacter) < 0 {
		_, rest, ok = bytes.Cut(s, p)
		return rest, ok
	}
	for ; len(s) >= len(p); s = s[1:] {
		if !utf8.RuneStart(s[0]) {
			continue
		}
		if rest, ok = p.cutPrefix(s); ok {
			return rest, true
		}
	}
	return nil, false
}

// ends reports whether s ends with p.
func (p part) ends(s []byte) bool {
	for i := len(p) - 1; i >= 0; i-- {
		size := 1
		if len(s) == 0 || p[i] != anyCharacter && p[i] != s[len(s)-1] {
			return false
		} else if p[i] == anyCharacter {
			_, size = utf8.DecodeLastRune(s)
		}
		s = s[:len(s)-size]
	}
	return true
}

package filter

import (
	"errors"
	"unicode/utf8"
)

// pattern is the pattern of a LIKE as an automaton that never backtracks (the shift-and algorithm). An
// element is a _ or one byte of a literal character. State i means that the first i elements have
// matched, and a set of states is a bit vector, so each byte of the text costs one step per 64 elements.
type pattern struct {
	last  int        // the accepting state
	words []stateSet // word w holds the states from 64*w on
	// needsUTF8 is set if the pattern has a _ or more than one %. As in RabbitMQ, the result is then unknown
	// for a binary that is not UTF-8.
	needsUTF8 bool
}

// stateSet holds the transitions of 64 states.
type stateSet struct {
	entered    [256]uint64 // the states that a byte leads to from their predecessors
	percent    uint64      // the states that a % follows; any byte may stay in them
	underscore uint64      // the states after a _; the remaining bytes of its character stay in them
}

const (
	noEscape rune = -1
	maxWords      = maxCharacters*utf8.UTFMax/64 + 1
)

// compilePattern compiles a source of at most maxCharacters.
func compilePattern(source string, escape rune) (*pattern, error) {
	p, escaped, percents := &pattern{words: make([]stateSet, 1)}, false, 0
	for _, r := range source {
		switch {
		case !escaped && r == escape:
			escaped = true
		case !escaped && r == '%':
			p.words[p.last/64].percent |= 1 << (p.last % 64)
			percents++
		case !escaped && r == '_':
			w, bit := p.addState()
			for c := range w.entered {
				if utf8.RuneStart(byte(c)) {
					w.entered[c] |= bit
				}
			}
			w.underscore, p.needsUTF8 = w.underscore|bit, true
		case isControl(r):
			return nil, errors.New("the pattern contains a control character")
		default:
			for _, c := range []byte(string(r)) {
				w, bit := p.addState()
				w.entered[c] |= bit
			}
			escaped = false
		}
	}
	if escaped {
		return nil, errors.New("the pattern ends with its escape character")
	}
	p.needsUTF8 = p.needsUTF8 || percents > 1
	return p, nil
}

func (p *pattern) addState() (w *stateSet, bit uint64) {
	if p.last++; p.last%64 == 0 {
		p.words = append(p.words, stateSet{})
	}
	return &p.words[p.last/64], 1 << (p.last % 64)
}

func (p *pattern) match(s []byte) value {
	if p.needsUTF8 && !utf8.Valid(s) {
		return value{}
	}
	var buf [maxWords]uint64
	states, accepting := buf[:len(p.words)], uint64(1)<<(p.last%64)
	states[0] = 1
	final := &states[len(states)-1]
	decided := accepting & p.words[len(states)-1].percent // a final % accepts whatever follows
	for _, c := range s {
		var carry, alive uint64
		for i, before := range states {
			w := &p.words[i]
			stay := w.percent
			if !utf8.RuneStart(c) {
				stay |= w.underscore
			}
			states[i] = (before<<1|carry)&w.entered[c] | before&stay
			carry, alive = before>>63, alive|states[i]
		}
		if alive == 0 || *final&decided != 0 {
			break
		}
	}
	return truth(*final&accepting != 0)
}

package config

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/spelling"
)

// keyTable looks up keys by name.
type keyTable struct {
	exact    map[string]key
	patterns []keyPattern
}

// keyPattern is a key whose name contains wildcards.
type keyPattern struct {
	key
	words []string
}

func newKeyTable(o *Options) keyTable {
	all := keys(o)
	t := keyTable{exact: make(map[string]key, len(all))}
	for _, k := range all {
		if strings.ContainsAny(k.name, "$*") {
			t.patterns = append(t.patterns, keyPattern{k, splitKey(k.name)})
		} else if _, exists := t.exact[k.name]; !exists {
			t.exact[k.name] = k
		}
	}
	return t
}

func (t keyTable) find(name string) (key, bool) {
	if k, ok := t.exact[name]; ok {
		return k, true
	}
	words := splitKey(name)
	for _, p := range t.patterns {
		if p.matches(words) {
			return p.key, true
		}
	}
	return key{}, false
}

// matches reports whether words match the pattern. $x matches any one word, and * all remaining
// words.
func (p keyPattern) matches(words []string) bool {
	for n, word := range p.words {
		switch {
		case n >= len(words):
			return false
		case word == "*":
			return true
		case word != words[n] && word[0] != '$':
			return false
		}
	}
	return len(words) == len(p.words)
}

// hint returns a suggestion to append to the message about an unknown key, or "".
func (t keyTable) hint(name string) string {
	if intended := commonMistakes[name]; intended != "" {
		return "; the correct key is " + intended
	}
	if near := t.nearest(name); near != "" {
		return "; did you mean " + near + "?"
	}
	return ""
}

// nearest returns the key most similar to name, or "" if none is similar enough.
func (t keyTable) nearest(name string) string {
	best, bestDistance := "", 1+len(name)/3
	consider := func(candidate string) {
		if d := spelling.Distance(name, candidate, bestDistance); d < bestDistance ||
			d == bestDistance && best != "" && candidate < best {
			best, bestDistance = candidate, d
		}
	}
	for candidate := range t.exact {
		consider(candidate)
	}
	words := splitKey(name)
	for _, p := range t.patterns {
		if p.words[len(p.words)-1] != "*" {
			consider(p.fill(words))
		}
	}
	return best
}

// fill returns the pattern with each $x replaced by the word at the same position.
func (p keyPattern) fill(words []string) string {
	out := slices.Clone(p.words)
	for n, word := range out {
		if word[0] == '$' && n < len(words) {
			out[n] = words[n]
		}
	}
	return strings.Join(out, ".")
}

// expandBraces returns one name for each combination of the alternatives in {a,b}.
func expandBraces(name string) []string {
	before, rest, found := strings.Cut(name, "{")
	if !found {
		return []string{name}
	}
	inside, after, _ := strings.Cut(rest, "}")
	var all []string
	for _, a := range strings.Split(inside, ",") {
		for _, tail := range expandBraces(after) {
			all = append(all, before+a+tail)
		}
	}
	return all
}

// compareKeys orders keys word by word, and numbers by value. A key sorts after the keys below it,
// so that `listeners.tcp = none` is applied after listeners.tcp.1.
func compareKeys(a, b string) int {
	x, y := splitKey(a), splitKey(b)
	for n := range min(len(x), len(y)) {
		if x[n] == y[n] {
			continue
		}
		if i, j := strings.TrimLeft(x[n], "0"), strings.TrimLeft(y[n], "0"); isDigits(i) && isDigits(j) &&
			len(i) != len(j) {
			return len(i) - len(j)
		}
		return strings.Compare(x[n], y[n])
	}
	return len(y) - len(x)
}

func isDigits(word string) bool { return strings.Trim(word, "0123456789") == "" }

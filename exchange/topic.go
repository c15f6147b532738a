package exchange

import (
	"hash/maphash"
	"strings"
	"sync"
)

// topic routes by patterns: words separated by dots, in which '*' matches one
// word and '#' any number of words, including none (spec: 3.1.3.3). The details
// are RabbitMQ's: the empty key has no words; "a." has two words, of which the
// second is empty; an empty word counts as a word; '*' and '#' are ordinary
// characters when they are part of a longer word.
type topic struct {
	seed  maphash.Seed // see direct
	root  *topicNode
	walks *sync.Pool // of *topicWalk, so that Route does not allocate
}

// topicNode is a node in a trie of patterns, in which each edge is one word. It
// is immutable.
type topicNode struct {
	words    *hashMap[*topicNode]
	star     *topicNode
	hash     *topicNode // has only word children; see patternWords
	bindings *set       // the bindings whose pattern ends here
}

func newTopic() topic {
	return topic{seed: maphash.MakeSeed(), walks: &sync.Pool{New: func() any { return new(topicWalk) }}}
}

func (t topic) Bind(b Binding) Router {
	t.root = t.update(t.root, patternWords(b.Key), func(s *set) *set { return s.with(newEntry(b)) })
	return t
}

func (t topic) Unbind(b Binding) Router {
	t.root = t.update(t.root, patternWords(b.Key), func(s *set) *set { return s.without(newEntry(b)) })
	return t
}

func (t topic) KeyOnly() bool { return true }
func (t topic) PerKey() bool  { return true }

// patternWords splits a pattern into words and normalizes it. Within a run of wildcards the stars
// come first, followed by at most one '#', because "*.#" matches the same keys as "#.*" and
// "#.*.#". In the trie, only a literal word can therefore follow a '#'.
func patternWords(pattern string) []string {
	if pattern == "" {
		return nil
	}
	var words []string
	hash := false // a '#' is pending until the stars that follow it are written
	for word := range strings.SplitSeq(pattern, ".") {
		if word == "#" {
			hash = true
			continue
		}
		if hash && word != "*" {
			words, hash = append(words, "#"), false
		}
		words = append(words, word)
	}
	if hash {
		words = append(words, "#")
	}
	return words
}

// update applies f to the set at the end of path and returns the node that replaces n. It returns n
// itself if f changed nothing, and nil if the node becomes empty.
func (t topic) update(n *topicNode, path []string, f func(*set) *set) *topicNode {
	var updated topicNode
	if n != nil {
		updated = *n
	}
	if len(path) == 0 {
		updated.bindings = f(updated.bindings)
	} else {
		below := func(child *topicNode) *topicNode { return t.update(child, path[1:], f) }
		switch word := path[0]; word {
		case "*":
			updated.star = below(updated.star)
		case "#":
			updated.hash = below(updated.hash)
		default:
			updated.words = updated.words.update(maphash.String(t.seed, word), word, below)
		}
	}
	switch {
	case updated == topicNode{}:
		return nil
	case n != nil && updated == *n:
		return n
	}
	return &updated
}

func (t topic) Route(m Message, out []Dest) []Dest {
	if t.root == nil {
		return out
	}
	w := t.walks.Get().(*topicWalk)
	w.split(t.seed, m.Key)
	if m.Topic == nil {
		w.visit(t.root, 0)
	} else {
		w.joinLevels(m.Key, m.Topic)
		w.visitLevels(t.root, 0)
	}
	out = append(out, w.merged()...)
	w.reset()
	t.walks.Put(w)
	return out
}

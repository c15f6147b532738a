package exchange

import (
	"bytes"
	"hash/maphash"
)

// topicWalk finds the patterns in a trie that match one key. A position is the number of words of
// the key that have been matched so far.
//
// Above the first '#' of a pattern, each node is reached at one position. Below a '#' it can be
// reached at many, and following each one separately would take exponential time for nested '#'.
// Each such node is therefore visited once, with the list of all its positions.
type topicWalk struct {
	destMerger // the destinations found so far
	words      []topicWord
	positions  []int32             // a stack of position lists
	matches    []topicMatch        // a stack
	forks      map[topicMatch]bool // see visitLevels
}

type topicWord struct {
	hash   uint64
	text   []byte
	joined bool // it continues the MQTT level of the previous word
}

// topicMatch records that the key's word at position leads to child.
type topicMatch struct {
	child    *topicNode
	position int32
}

// split splits the key into words and hashes them.
func (w *topicWalk) split(seed maphash.Seed, key []byte) {
	for more := len(key) > 0; more; {
		var word []byte
		word, key, more = bytes.Cut(key, []byte{'.'})
		w.words = append(w.words, topicWord{hash: maphash.Bytes(seed, word), text: word})
	}
}

// reset prepares w for reuse. It keeps the buffers but drops all references to the key. followMatch
// has already cleared the references to the trie.
func (w *topicWalk) reset() {
	w.destMerger.reset()
	clear(w.words)
	w.words, w.forks = w.words[:0], nil
}

// child returns the child of n for the word at position, or nil.
func (w *topicWalk) child(n *topicNode, position int32) *topicNode {
	word := &w.words[position]
	return n.words.get(word.hash, word.text)
}

// visit visits a node that is not below a '#'.
func (w *topicWalk) visit(n *topicNode, position int32) {
	if n.hash != nil {
		w.visitHash(n.hash, position)
	}
	if int(position) == len(w.words) {
		w.add(n.bindings)
		return
	}
	if n.star != nil {
		w.visit(n.star, position+1)
	}
	if c := w.child(n, position); c != nil {
		w.visit(c, position+1)
	}
}

// visitHash visits n, the node of a '#' that is reached at position. Because '#' consumes any
// number of words, that includes all later positions.
func (w *topicWalk) visitHash(n *topicNode, position int32) {
	w.add(n.bindings)
	if n.words == nil {
		return
	}
	base := len(w.positions)
	for ; int(position) < len(w.words); position++ {
		w.positions = append(w.positions, position)
	}
	w.followWords(n, w.positions[base:])
	w.positions = w.positions[:base]
}

// visitBelowHash visits a node below a '#' at all its positions, which are in ascending order.
func (w *topicWalk) visitBelowHash(n *topicNode, positions []int32) {
	if n.hash != nil {
		w.visitHash(n.hash, positions[0]) // this includes the later positions
	}
	if last := len(positions) - 1; int(positions[last]) == len(w.words) {
		w.add(n.bindings)
		positions = positions[:last]
	}
	if n.star != nil && len(positions) > 0 {
		base := len(w.positions)
		for _, p := range positions {
			w.positions = append(w.positions, p+1)
		}
		w.visitBelowHash(n.star, w.positions[base:])
		w.positions = w.positions[:base]
	}
	if n.words != nil {
		w.followWords(n, positions)
	}
}

// followWords visits, once each, the children of n that the key's words at positions lead to. No
// position may be at the end of the key.
func (w *topicWalk) followWords(n *topicNode, positions []int32) {
	base := len(w.matches)
	for _, p := range positions {
		if c := w.child(n, p); c != nil {
			w.matches = append(w.matches, topicMatch{c, p})
		}
	}
	matches := w.matches[base:]
	for i := range matches {
		if matches[i].child != nil {
			w.followMatch(matches[i:])
		}
	}
	w.matches = w.matches[:base]
}

// followMatch visits the child of the first match, with the positions of all matches that lead to
// that child, and clears those matches.
func (w *topicWalk) followMatch(matches []topicMatch) {
	c, base := matches[0].child, len(w.positions)
	for i := range matches {
		if matches[i].child == c {
			w.positions = append(w.positions, matches[i].position+1)
			matches[i].child = nil
		}
	}
	w.visitBelowHash(c, w.positions[base:])
	w.positions = w.positions[:base]
}

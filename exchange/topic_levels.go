package exchange

import (
	"bytes"
	"iter"
)

// The routing key of an MQTT topic has a dot for each slash, and keeps the topic's own dots. One level of the topic,
// such as db.example.com, can thus be several words of the key. With Message.Topic, a wildcard stands for whole levels.
//
// The bindings of the filters a.b and a/b have the same key, and so do those of a/* and a/+. Such a pair shares its
// messages here, and the MQTT connection tells them apart.

// HasDottedLevel reports whether key is the routing key of an MQTT topic, and has more words than the topic has levels.
// Dead-lettering can give a message a key that has nothing to do with its topic.
func HasDottedLevel(key, topic []byte) bool {
	dot := bytes.IndexByte(topic, '.')
	if dot < 0 {
		return false
	}
	// mqtt.sparkplug replaces the first dot.
	if rest, ok := bytes.CutPrefix(key, topic[:dot]); ok && len(key) == len(topic)+2 && string(rest[:3]) == "___" {
		key, topic = rest[3:], topic[dot+1:]
	}
	if len(key) != len(topic) {
		return false
	}
	found := false
	for i, c := range topic {
		if found = found || c == '.'; c == '/' {
			c = '.'
		}
		if key[i] != c {
			return false
		}
	}
	return found
}

// DotsWithinLevels yields the offsets of the dots in a routing or binding key that its MQTT topic or filter has too.
func DotsWithinLevels[T string | []byte](key, topic T) iter.Seq[int] {
	return func(yield func(int) bool) {
		shift := len(key) - len(topic) // only the first level can change its size
		for i := max(shift, 0); i < len(key); i++ {
			if key[i] == '.' && topic[i-shift] == '.' && !yield(i) {
				return
			}
		}
	}
}

// joinLevels marks the words that continue a level.
func (w *topicWalk) joinLevels(key, topic []byte) {
	word, start := 0, 0
	for dot := range DotsWithinLevels(key, topic) {
		for ; start <= dot; word++ {
			start += len(w.words[word].text) + 1
		}
		w.words[word].joined = true
	}
}

// visitLevels is visit for wildcards that stand for levels.
func (w *topicWalk) visitLevels(n *topicNode, position int32) {
	if int(position) == len(w.words) {
		w.visit(n, position)
		return
	}
	word := &w.words[position]
	if n.hash != nil && !word.joined {
		w.visitHash(n.hash, position)
	}
	if c := w.child(n, position); c != nil {
		w.visitLevels(c, position+1)
	}
	if n.star == nil {
		return
	}
	next, isStar := position+1, string(word.text) == "*" // which a filter can have too, as in a.*
	for !word.joined && int(next) < len(w.words) && w.words[next].joined {
		next++
	}
	if isStar && next > position+1 {
		// The star can be this word or the whole level. Trying both at each level would take exponential time.
		fork := topicMatch{n.star, position}
		if w.forks[fork] {
			return
		} else if w.forks == nil {
			w.forks = map[topicMatch]bool{}
		}
		w.forks[fork] = true
		w.visitLevels(n.star, position+1)
	}
	if isStar || !word.joined {
		w.visitLevels(n.star, next)
	}
}

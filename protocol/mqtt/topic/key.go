package topic

import "strings"

// KeyMatches reports whether a topic exchange routes routingKey to a binding with bindingKey: words are separated by
// dots, '*' matches one word, '#' matches any number of words, and the empty key has no words.
func KeyMatches(bindingKey string, routingKey []byte) bool {
	// p and k are the offsets of the next words; an offset beyond the length means that no word is left.
	p, k := 0, 0
	if bindingKey == "" {
		p = 1
	}
	if len(routingKey) == 0 {
		k = 1
	}
	// After a mismatch only the latest '#' needs to take one more word, which bounds the work by the product of the
	// word counts.
	retryP, retryK := -1, 0
	for k <= len(routingKey) {
		if p <= len(bindingKey) {
			want, _, _ := strings.Cut(bindingKey[p:], ".")
			p += len(want) + 1
			if want == "#" {
				retryP, retryK = p, k
				continue
			}
			end := k + levelEnd(routingKey[k:], '.')
			if want == "*" || want == string(routingKey[k:end]) {
				k = end + 1
				continue
			}
		}
		if retryP < 0 {
			return false
		}
		retryK += levelEnd(routingKey[retryK:], '.') + 1
		p, k = retryP, retryK
	}
	for p < len(bindingKey) && (bindingKey[p:] == "#" || strings.HasPrefix(bindingKey[p:], "#.")) {
		p += 2
	}
	return p > len(bindingKey)
}

package topic

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/exchange"
)

// randomPath joins up to six of the words.
func randomPath(r *rand.Rand, separator string, words ...string) string {
	path := make([]string, r.IntN(7))
	for i := range path {
		path[i] = words[r.IntN(len(words))]
	}
	return strings.Join(path, separator)
}

func TestKeyMatchesAgreesWithTheExchange(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	empty, err := exchange.New("topic", exchange.Options{})
	if err != nil {
		t.Fatal(err)
	}
	outcomes := map[bool]int{}
	for range 5000 {
		pattern := randomPath(r, ".", "a", "b", "", "*", "#", "#", "a#")
		router := empty.Bind(exchange.Binding{Dest: exchange.Dest{ID: 1}, Key: pattern})
		for range 20 {
			key := []byte(randomPath(r, ".", "a", "a", "b", "", "*", "#", "a#"))
			routed := len(router.Route(exchange.Message{Key: key}, nil)) > 0
			if outcomes[routed]++; KeyMatches(pattern, key) != routed {
				t.Fatalf("KeyMatches(%q, %q) = %t, unlike the exchange", pattern, key, !routed)
			}
		}
	}
	if outcomes[true] < 5000 || outcomes[false] < 5000 {
		t.Fatal("the cases are one-sided:", outcomes)
	}
}

// The test finishes only if KeyMatches does not try every way to divide the key among the wildcards.
func TestKeyMatchesIsNotExponential(t *testing.T) {
	pattern, words := strings.Repeat("#.a.", 60)+"b", strings.Repeat("a.", 126)
	if KeyMatches(pattern, []byte(words+"a")) || !KeyMatches(pattern, []byte(words+"b")) {
		t.Fatal("only the key that ends with b should match")
	}
}

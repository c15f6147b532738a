package state

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/protocol/mqtt/topic"
)

func indexOf(topics []string) *index {
	x := newIndex(limits{}, func() {})
	for _, name := range topics {
		x.byKey.ReplaceOrInsert(&entry{key: name})
	}
	return x
}

// searchAll continues a search after every perStep keys. It returns the matches and the number of keys examined.
func searchAll(x *index, filter string, perStep int) (found []string, examined int) {
	for from, more := "", true; more; {
		steps := perStep
		from, more = x.search(filter, from, &steps, func(e *entry) bool {
			found = append(found, e.key)
			return true
		})
		examined += perStep - steps
	}
	return found, examined
}

// The levels include prefixes of each other, with bytes that sort before and after the slash.
func TestSearchAgreesWithMatches(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	levels := []string{"", "a", "a-", "a.b", "a0", "ab", "b", "$", "$a", "%", " ", "é"}
	name := func(levels []string) string {
		parts := make([]string, 1+random.IntN(4))
		for i := range parts {
			parts[i] = levels[random.IntN(len(levels))]
		}
		return strings.Join(parts, "/")
	}
	var topics []string
	for range 3000 {
		topics = append(topics, name(levels))
	}
	slices.Sort(topics)
	topics = slices.Compact(topics)[1:] // the empty topic is invalid
	x := indexOf(topics)
	for i := range 3000 {
		filter := name(append(levels, "+", "+", "+", "+", "+", "#", "#"))
		if topic.CheckFilter(filter) != nil {
			continue
		}
		differs := func(s string) bool { return !topic.Matches(filter, []byte(s)) }
		want := slices.DeleteFunc(slices.Clone(topics), differs)
		got, _ := searchAll(x, filter, 1+i%7)
		equal(t, filter, got, want...)
	}
	got, _ := searchAll(x, "", 100)
	equal(t, "the empty filter", got, topics...)
}

func TestSearchSkipsWhatCannotMatch(t *testing.T) {
	var topics []string
	for i := range 100_000 {
		topics = append(topics, fmt.Sprintf("site%d/device%d/sensor%d", i%10, i/10%100, i/1000))
	}
	x := indexOf(topics)
	for _, c := range []struct {
		filter       string
		found, limit int
	}{
		{"site5/device50/sensor50", 1, 8},
		{"site5/device5/#", 100, 105},
		{"site5/+/sensor7", 100, 350},
		{"+/device5/sensor7", 10, 60},
		{"+/+", 0, 1001},
		{"+", 0, 11},
		{"missing/#", 0, 2},
	} {
		if found, examined := searchAll(x, c.filter, math.MaxInt); len(found) != c.found || examined > c.limit {
			t.Errorf("%s: found %d topics in %d steps, want %d in at most %d", c.filter, len(found), examined,
				c.found, c.limit)
		}
	}
}

package session

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/protocol/mqtt/topic"
)

// The number of subscriptions crosses maxUnindexed many times, and many filters have the same key.
func TestIndexAgreesWithAScan(t *testing.T) {
	r, model := rand.New(rand.NewPCG(1, 2)), map[string]Subscription{}
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	s := &Session{queues: [2]ownQueue{{name: "qos0"}, {name: "qos1"}}}
	for step := range 3000 {
		filter := pick("a/", "a.", "b/", "b.", "+/", "*/", "", "$share/g/") + pick("a", "b", "c", "*", "a/#")
		if r.IntN(2) == 0 {
			w := sub(filter, byte(r.IntN(2)))
			w.NoLocal = r.IntN(10) == 0
			model[filter], _ = s.describe(w)
			s.remember([]Subscription{model[filter]})
		} else if old, ok := model[filter]; ok {
			delete(model, filter)
			s.forget([]Subscription{old})
		}
		scanned := &Session{queues: s.queues, subs: slices.Collect(maps.Values(model))}
		for _, q := range scanned.Queues() {
			if got, want := s.Select(q), scanned.Select(q); got.Uniform != want.Uniform || got.QoS != want.QoS {
				t.Fatalf("step %d: queue %s has %+v, want %+v", step, q.Name, got, want)
			}
		}
		key := []byte(pick("a.", "b.", "") + pick("a", "b", "a.c"))
		got := s.AppendMatching(nil, key, nil)
		for _, sub := range model {
			if slices.Contains(got, sub) != (!sub.Shared && topic.KeyMatches(sub.Key, key)) {
				t.Fatalf("step %d: %s matches %v, which is wrong about %s", step, key, got, sub.Filter)
			}
		}
		name := []byte(pick("a.", "a/", "b.c/", "*.") + pick("a", "b.a", "a/c", "*"))
		byName := s.AppendMatching(nil, s.opt.Mapping.AppendRoutingKey(nil, name), name)
		for _, sub := range model {
			if !sub.Shared && topic.Matches(sub.Filter, name) && !slices.Contains(byName, sub) {
				t.Fatalf("step %d: %s matches %v, but not %s", step, name, byName, sub.Filter)
			}
		}
		if len(got) != len(scanned.AppendMatching(nil, key, nil)) || len(s.Queues()) != len(scanned.Queues()) {
			t.Fatalf("step %d: stale entries in %v or %v", step, got, s.Queues())
		}
	}
}

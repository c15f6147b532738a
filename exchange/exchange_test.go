package exchange

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// standardTypes returns the exchange types of the specification.
func standardTypes() []string { return []string{"direct", "fanout", "topic", "headers"} }

func mustNew(t testing.TB, kind string) Router {
	t.Helper()
	r, err := New(kind, Options{Rand: func() uint64 { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func queue(id uint64) Dest { return Dest{ID: id} }

// ids routes a message and returns the IDs of its destinations.
func ids(r Router, key string, headers message.Table) []uint64 {
	m := Message{Key: []byte(key)}
	if headers != nil {
		m.Headers = message.AppendTable(nil, headers)[4:]
	}
	found := []uint64{}
	for _, d := range r.Route(m, nil) {
		found = append(found, d.ID)
	}
	return found
}

func TestNew(t *testing.T) {
	cases := map[string]struct{ known, keyOnly, perKey bool }{
		"direct":        {true, true, true},
		"fanout":        {true, true, false},
		"topic":         {true, true, true},
		"headers":       {true, false, false},
		consistentHash:  {true, true, false},
		modulusHash:     {true, true, false},
		randomType:      {known: true},
		localRandomType: {known: true},
		RecentHistory:   {known: true},
		Deduplication:   {known: true},
		DelayedMessage:  {true, false, true},
		"":              {},
		"Direct":        {},
	}
	for kind, want := range cases {
		t.Run(kind, func(t *testing.T) {
			r, err := New(kind, Options{Arguments: message.Table{{Name: "x-delayed-type", Value: "direct"}},
				Rand: func() uint64 { return 3 }})
			if IsKnownType(kind) != want.known || slices.Contains(Types(), kind) != want.known ||
				(err == nil) != want.known || (r != nil) != want.known {
				t.Fatalf("router %v, error %v, known %v", r, err, IsKnownType(kind))
			}
			if r == nil {
				return
			}
			if r.KeyOnly() != want.keyOnly || r.PerKey() != want.perKey {
				t.Fatal("key only:", r.KeyOnly(), "per key:", r.PerKey())
			}
			again := r.Bind(Binding{Dest: queue(1)}).Unbind(Binding{Dest: queue(1)})
			if again.KeyOnly() != want.keyOnly || again.PerKey() != want.perKey {
				t.Fatal("Bind and Unbind changed KeyOnly or PerKey")
			}
			if got := r.Route(Message{}, []Dest{{ID: 9}}); !slices.Equal(got, []Dest{{ID: 9}}) {
				t.Fatal("nothing is bound, routed to", got)
			}
		})
	}
}

// All exchange types use the same rules to decide whether two bindings are identical.
func TestBindingIdentity(t *testing.T) {
	one, two := int32(1), int32(2)
	base := Binding{queue(1), "k", message.Table{{Name: "a", Value: one}, {Name: "b", Value: two}}}
	cases := []struct {
		name string
		b    Binding
		same bool
	}{
		{"the same", base, true},
		{"arguments in another order", Binding{queue(1), "k",
			message.Table{{Name: "b", Value: two}, {Name: "a", Value: one}}}, true},
		{"another queue", Binding{queue(2), "k", base.Args}, false},
		{"an exchange with that id", Binding{Dest{1, true}, "k", base.Args}, false},
		{"another key", Binding{queue(1), "K", base.Args}, false},
		{"no arguments", Binding{queue(1), "k", nil}, false},
		{"another value", Binding{queue(1), "k", message.Table{{Name: "a", Value: two}, {Name: "b", Value: two}}},
			false},
		{"another width", Binding{queue(1), "k",
			message.Table{{Name: "a", Value: int64(1)}, {Name: "b", Value: two}}}, false},
		{"an argument twice", Binding{queue(1), "k",
			message.Table{{Name: "a", Value: one}, {Name: "a", Value: one}, {Name: "b", Value: two}}}, false},
	}
	headers := message.Table{{Name: "a", Value: one}, {Name: "b", Value: two}}
	for _, kind := range standardTypes() {
		for _, c := range cases {
			t.Run(kind+"/"+c.name, func(t *testing.T) {
				bound := mustNew(t, kind).Bind(base)
				left := bound.Unbind(c.b)
				if got := len(ids(left, "k", headers)); (got == 0) != c.same {
					t.Fatalf("%d destinations left after unbind", got)
				}
				if got := bound.Bind(c.b).Unbind(c.b); c.same && len(ids(got, "k", headers)) != 0 {
					t.Fatal("Bind is not idempotent")
				}
			})
		}
	}
}

// Bind and Unbind never change earlier versions of a Router.
func TestRoutersAreImmutable(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	keys := []string{"", "a", "a.b", "*", "#", "a.#", "#.b", "a.*", "*.b.#"}
	for _, kind := range standardTypes() {
		t.Run(kind, func(t *testing.T) {
			type version struct {
				r    Router
				want []uint64
			}
			r, model := mustNew(t, kind), map[string]Binding{}
			var versions []version
			for range testkit.Size(2000, 500, 200) {
				b := Binding{queue(rnd.Uint64N(50)), keys[rnd.IntN(len(keys))], nil}
				name := fmt.Sprint(b.Dest.ID, b.Key)
				if rnd.IntN(5) < 3 {
					r, model[name] = r.Bind(b), b
				} else {
					r = r.Unbind(b)
					delete(model, name)
				}
				versions = append(versions, version{r, expectedIDs(kind, "a.b", model)})
			}
			for i, v := range versions {
				if got := ids(v.r, "a.b", nil); !slices.Equal(got, v.want) {
					t.Fatalf("version %d routes to %v, want %v", i, got, v.want)
				}
			}
		})
	}
}

func expectedIDs(kind, key string, model map[string]Binding) []uint64 {
	found := map[uint64]bool{}
	for _, b := range model {
		switch {
		case kind == "direct" && b.Key != key:
		case kind == "topic" && !matches(wordsOf(b.Key), wordsOf(key)):
		default:
			found[b.Dest.ID] = true
		}
	}
	return append([]uint64{}, slices.Sorted(maps.Keys(found))...)
}

func TestRouteAppends(t *testing.T) {
	for _, kind := range standardTypes() {
		t.Run(kind, func(t *testing.T) {
			r := mustNew(t, kind)
			for id := range uint64(3) {
				r = r.Bind(Binding{Dest: Dest{id, id == 1}, Key: "k"})
			}
			before := []Dest{{0, false}, {7, true}}
			got := r.Route(Message{Key: []byte("k")}, before)
			if want := append(before, Dest{0, false}, Dest{1, true}, Dest{2, false}); !slices.Equal(got, want) {
				t.Fatalf("got %v, want %v", got, want)
			}
		})
	}
}

// Removing all bindings, in random order, leaves an empty Router.
func TestUnbindAll(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, kind := range standardTypes() {
		t.Run(kind, func(t *testing.T) {
			empty := mustNew(t, kind)
			r := empty
			bindings := make([]Binding, 3000)
			for i := range bindings {
				bindings[i] = Binding{Dest: queue(uint64(i)), Key: randomKey(rnd, wildWords, 6),
					Args: message.Table{field("a", int32(i%7))}}
				r = r.Bind(bindings[i])
			}
			rnd.Shuffle(len(bindings), func(i, j int) { bindings[i], bindings[j] = bindings[j], bindings[i] })
			for _, b := range bindings {
				r = r.Unbind(b)
			}
			if r != empty {
				t.Fatalf("left: %+v", r)
			}
		})
	}
}

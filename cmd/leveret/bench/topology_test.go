package bench

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
)

func planOf(t *testing.T, r routingOptions) *plan {
	t.Helper()
	o := defaultOptions()
	r.Pattern, r.Durable = "q%d", "auto"
	o.Routing = r
	p, err := newPlan(&o, 1)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPlan(t *testing.T) {
	for _, c := range []struct {
		name     string
		routing  routingOptions
		bindings []binding
		keys     []string
		reach    [][]int
	}{
		{"straight to two queues", routingOptions{Queues: 2},
			[]binding{{0, "q0"}, {1, "q1"}}, []string{"q0", "q1"}, [][]int{{0}, {1}}},
		{"straight, keys given", routingOptions{Queues: 2, RoutingKeys: "q1,elsewhere"},
			[]binding{{0, "q0"}, {1, "q1"}}, []string{"q1", "elsewhere"}, [][]int{{1}, nil}},
		{"fan-out", routingOptions{Queues: 3, Exchange: "e", Type: "fanout"},
			[]binding{{0, ""}, {1, ""}, {2, ""}}, []string{""}, [][]int{{0, 1, 2}}},
		{"fan-out, generated", routingOptions{Queues: 1, Exchange: "e", Type: "fanout", RoutingKeys: "2"},
			[]binding{{0, ""}}, []string{"k0", "k1"}, [][]int{{0}, {0}}},
		{"direct, generated", routingOptions{Queues: 2, Exchange: "e", Type: "direct"},
			[]binding{{0, "k0"}, {1, "k1"}}, []string{"k0", "k1"}, [][]int{{0}, {1}}},
		{"direct, one key for all queues", routingOptions{Queues: 2, Exchange: "e", Type: "direct", Bindings: "a"},
			[]binding{{0, "a"}, {1, "a"}}, []string{"a", "a"}, [][]int{{0, 1}, {0, 1}}},
		{"topic, given", routingOptions{Queues: 2, Exchange: "e", Type: "topic", Bindings: "a.*,#.z",
			RoutingKeys: "a.z,b"},
			[]binding{{0, "a.*"}, {1, "#.z"}}, []string{"a.z", "b"}, [][]int{{0, 1}, nil}},
		{"topic, generated, fewer keys than bindings",
			routingOptions{Queues: 2, Exchange: "e", Type: "topic", Bindings: "4", RoutingKeys: "2"},
			[]binding{{0, "k0.*.end"}, {1, "*.k1.#"}, {0, "#.k2"}, {1, "k3.*.end"}}, []string{"k0.mid.end",
				"one.two.k2"}, [][]int{{0}, {0}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := planOf(t, c.routing)
			if !reflect.DeepEqual(p.bindings, c.bindings) {
				t.Errorf("bindings = %v, want %v", p.bindings, c.bindings)
			}
			if !slices.Equal(p.keys, c.keys) {
				t.Errorf("keys = %q, want %q", p.keys, c.keys)
			}
			if !reflect.DeepEqual(p.routes, c.reach) {
				t.Errorf("routes = %v, want %v", p.routes, c.reach)
			}
		})
	}
}

func TestPlanOfManyBindings(t *testing.T) {
	p := planOf(t, routingOptions{Queues: 7, Exchange: "e", Type: "topic", Bindings: "10000", RoutingKeys: "1000"})
	if len(p.bindings) != 10_000 || len(p.keys) != 1000 {
		t.Fatalf("%d bindings and %d keys", len(p.bindings), len(p.keys))
	}
	distinct := map[string]bool{}
	for i, key := range p.keys {
		distinct[key] = true
		if b := p.bindings[i*10]; !slices.Equal(p.routes[i], []int{b.queue}) {
			t.Fatalf("key %q reaches the queues %v, want that of binding %+v", key, p.routes[i], b)
		}
	}
	if len(distinct) != 1000 {
		t.Errorf("%d distinct keys, want 1000", len(distinct))
	}
}

func TestPassivePlanExpectsNothing(t *testing.T) {
	p := planOf(t, routingOptions{Queues: 1, Exchange: "e", Type: "fanout", Passive: true})
	if p.routes != nil {
		t.Errorf("routes = %v of an exchange that others have bound", p.routes)
	}
}

func TestDeclareSendsWholeTopology(t *testing.T) {
	broker := newFakeBroker(t)
	o := defaultOptions()
	o.Broker.URI = broker.uri()
	o.Routing = routingOptions{Queues: 3, Pattern: "q%d", Durable: "no", Exchange: "e", Type: "topic", Bindings: "250"}
	p, err := newPlan(&o, 1)
	if err != nil {
		t.Fatal(err)
	}
	f := &flow{o: &o, plan: p}
	if err := f.withConn(t.Context(), func(c *conn) error {
		_, err := p.declare(c, false)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if want := []string{"q0", "q1", "q2"}; !slices.Equal(broker.declared, want) {
		t.Errorf("declared %q, want %q", broker.declared, want)
	}
	if n := len(broker.bound["e"]); n != 250 {
		t.Errorf("%d bindings, want 250", n)
	}
	if err := f.withConn(t.Context(), p.remove); err != nil {
		t.Error(fmt.Errorf("remove: %w", err))
	}
}

func TestShare(t *testing.T) {
	for _, c := range []struct {
		name        string
		i, n, items int
		want        []int
	}{
		{"one owner has all", 0, 1, 3, []int{0, 1, 2}},
		{"two owners, odd", 1, 2, 5, []int{1, 3}},
		{"as many owners as items", 2, 3, 3, []int{2}},
		{"more owners than items", 4, 5, 3, []int{1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := share(c.i, c.n, c.items); !slices.Equal(got, c.want) {
				t.Errorf("share(%d, %d, %d) = %v, want %v", c.i, c.n, c.items, got, c.want)
			}
		})
	}
}

func TestQueueNames(t *testing.T) {
	if got, want := queueNames("a-%d.b", 2), []string{"a-0.b", "a-1.b"}; !slices.Equal(got, want) {
		t.Errorf("names = %v, want %v", got, want)
	}
}

package exchange

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// topicRouter binds n queues with patterns that have wildcards in all positions. A key such as
// "region16.service23.x.error" matches few of them.
func topicRouter(t testing.TB, n int) Router {
	t.Helper()
	r := mustNew(t, "topic")
	for i := range n {
		b := Binding{Dest: Dest{ID: uint64(i)}}
		switch i % 4 {
		case 0:
			b.Key = fmt.Sprintf("region%d.service%d.*.error", i%100, i/100)
		case 1:
			b.Key = fmt.Sprintf("region%d.service%d.#", i%100, i/100)
		case 2:
			b.Key = fmt.Sprintf("*.service%d.#.host%d", i/100, i%100)
		default:
			b.Key = fmt.Sprintf("#.service%d.#.host%d.#", i/100, i%100)
		}
		r = r.Bind(b)
	}
	return r
}

func headersRouter(t testing.TB, n int) Router {
	t.Helper()
	r := mustNew(t, "headers")
	for i := range n {
		r = r.Bind(Binding{Dest: Dest{ID: uint64(i)}, Args: message.Table{
			{Name: "tenant", Value: fmt.Sprint("t", i)}, {Name: "level", Value: int32(i % 5)}}})
	}
	return r
}

func directRouter(t testing.TB, n int) Router {
	t.Helper()
	r := mustNew(t, "direct")
	for i := range n {
		r = r.Bind(Binding{Dest: Dest{ID: uint64(i)}, Key: fmt.Sprint("key.", i)})
	}
	return r
}

func fanoutRouter(t testing.TB, n int) Router {
	t.Helper()
	r := mustNew(t, "fanout")
	for i := range n {
		r = r.Bind(Binding{Dest: Dest{ID: uint64(i)}})
	}
	return r
}

// consistentHashRouter binds n queues with three different weights.
func consistentHashRouter(t testing.TB, n int) Router {
	t.Helper()
	r := mustNew(t, consistentHash)
	for i := range n {
		r = r.Bind(Binding{Dest: Dest{ID: uint64(i)}, Key: fmt.Sprint(1 + i%3)})
	}
	return r
}

func randomRouter(t testing.TB, n int) Router {
	t.Helper()
	r := mustNew(t, randomType)
	for i := range n {
		r = r.Bind(Binding{Dest: Dest{ID: uint64(i)}})
	}
	return r
}

// cases returns a router of each type with a message to route.
func cases(t testing.TB) map[string]routeCase {
	t.Helper()
	headers := message.AppendTable(nil, message.Table{{Name: "level", Value: int64(2)},
		{Name: "tenant", Value: "t7"}, {Name: "other", Value: true}})[4:]
	return map[string]routeCase{
		"direct of 10000": {directRouter(t, 10_000), Message{Key: []byte("key.4711")}},
		"fanout of 8":     {fanoutRouter(t, 8), Message{Key: []byte("any")}},
		"topic of 10000":  {topicRouter(t, 10_000), Message{Key: []byte("region16.service23.x.error")}},
		"topic long key": {topicRouter(t, 10_000),
			Message{Key: []byte("region17.service22.a.b.c.d.e.f.g.h.i.host30")}},
		"headers of 16":    {headersRouter(t, 16), Message{Headers: headers}},
		"headers of 1000":  {headersRouter(t, 1000), Message{Headers: headers}},
		"hash over 10":     {consistentHashRouter(t, 10), Message{Key: []byte("key.4711")}},
		"hash over 1000":   {consistentHashRouter(t, 1000), Message{Key: []byte("key.4711")}},
		"random of 100":    {randomRouter(t, 100), Message{}},
		"no match, direct": {directRouter(t, 100), Message{Key: []byte("absent")}},
	}
}

type routeCase struct {
	router Router
	m      Message
}

func BenchmarkRoute(b *testing.B) {
	for name, c := range cases(b) {
		b.Run(name, func(b *testing.B) {
			out := make([]Dest, 0, 64)
			b.ReportAllocs()
			for b.Loop() {
				out = c.router.Route(c.m, out[:0])
			}
			b.ReportMetric(float64(len(out)), "matches")
		})
	}
}

// BenchmarkFanoutOverlap routes to thousands of queues that are each bound several times.
// Deduplicating them must not take quadratic time.
func BenchmarkFanoutOverlap(b *testing.B) {
	r := mustNew(b, "topic")
	for i := range 5000 {
		for _, key := range []string{"#", "a.*", "*.b"} {
			r = r.Bind(Binding{Dest: Dest{ID: uint64(i)}, Key: key})
		}
	}
	out := make([]Dest, 0, 20_000)
	for b.Loop() {
		out = r.Route(Message{Key: []byte("a.b")}, out[:0])
	}
	if len(out) != 5000 {
		b.Fatalf("%d destinations", len(out))
	}
}

// BenchmarkBindUnbind adds and removes one binding among ten thousand.
func BenchmarkBindUnbind(b *testing.B) {
	bindings := map[string]Binding{
		"direct":  {Dest: Dest{ID: 1 << 40}, Key: "key.77"},
		"fanout":  {Dest: Dest{ID: 1 << 40}},
		"topic":   {Dest: Dest{ID: 1 << 40}, Key: "region17.service23.*.new.#"},
		"headers": {Dest: Dest{ID: 1 << 40}, Args: message.Table{{Name: "tenant", Value: "new"}}},
	}
	routers := map[string]Router{"direct": directRouter(b, 10_000), "fanout": fanoutRouter(b, 10_000),
		"topic": topicRouter(b, 10_000), "headers": headersRouter(b, 10_000)}
	for kind, r := range routers {
		b.Run(kind, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				r.Bind(bindings[kind]).Unbind(bindings[kind])
			}
		})
	}
}

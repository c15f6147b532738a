//go:build !race

package broker

import (
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Finding the queues of a message allocates nothing, whether or not the publisher has cached the
// route.
func TestRoutingAllocatesNothing(t *testing.T) {
	s := guestSession(t)
	headers := message.AppendTable(nil, message.Table{{Name: "h", Value: "v"}})[4:]
	for kind, key := range map[string]string{"direct": "1", "fanout": "1", "topic": "1", "headers": "1", "x-consistent-hash": "1", "x-random": "1", "x-modulus-hash": "1"} {
		t.Run(kind, func(t *testing.T) {
			declare(t, s, kind, kind, nil)
			declareQueue(t, s, "q."+kind)
			bind(t, s, kind, "q."+kind, key)
			p := s.NewPublisher(1, nil)
			if err := p.Check([]byte(kind)); err != nil {
				t.Fatal(err)
			}
			whole := &queue.Message{Content: queue.Content{Route: message.AppendRoute(nil, kind, key)}}
			m := routingInput{exchange.Message{Key: []byte(key), Headers: headers}, nil, false}
			targets := func() []*queue.Queue {
				if list := p.cachedTargets(whole.Route); list != nil {
					return list
				}
				return p.lookup(m, whole, whole.Route)
			}
			if got := targets(); len(got) != 1 || got[0].Options().Name != "q."+kind {
				t.Fatal("targets:", got)
			}
			if n := testing.AllocsPerRun(200, func() { targets() }); n != 0 {
				t.Errorf("%v allocations", n)
			}
		})
	}
}

// A publisher with more routing keys than its cache holds allocates nothing for most messages, and
// still caches the keys that it uses later.
func TestManyRoutingKeysAllocateNothing(t *testing.T) {
	s := guestSession(t)
	declare(t, s, "x", "fanout", nil)
	declareQueue(t, s, "q")
	bind(t, s, "x", "q", "")
	p := s.NewPublisher(1, nil)
	if err := p.Check([]byte("x")); err != nil {
		t.Fatal(err)
	}
	msgs, next := make([]queue.Message, 4*maxCachedRoutes), 0
	for i := range msgs {
		msgs[i].Route = message.AppendRoute(nil, "x", strconv.Itoa(i))
	}
	route := func(m *queue.Message) {
		if p.cachedTargets(m.Route) == nil && len(p.lookup(routingInput{}, m, m.Route)) != 1 {
			t.Fatalf("route %q has no queue", m.Route)
		}
	}
	if n := testing.AllocsPerRun(10*len(msgs), func() { route(&msgs[next%len(msgs)]); next++ }); n != 0 {
		t.Errorf("%v allocations per message", n)
	}
	last := &msgs[len(msgs)-1]
	for range routeMissesPerReset {
		route(last)
	}
	if p.cachedTargets(last.Route) == nil {
		t.Error("the only key in use is not cached")
	}
}

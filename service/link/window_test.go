package link

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// The model is a destination that stores, returns or rejects each publish, confirms in any order, and sometimes loses
// its connection.
func TestWindowAcknowledgesOnlyStoredMessages(t *testing.T) {
	type publish struct {
		tag, message uint64
		route        string
	}
	for seed := range testkit.Seeds[uint64](0, 300, 60) {
		r := rand.New(rand.NewPCG(seed, 0))
		w := window{byRoute: seed%2 == 1}
		var open []publish
		var delivered, acked, published uint64
		stored := map[uint64]bool{}
		resolve := func(p publish) {
			if r.IntN(8) == 0 {
				sum := (&item{body: []byte{byte(p.message % 3)}}).contentSum()
				sum.body, sum.props = sum.body+uint32(r.IntN(2)), sum.props+uint64(r.IntN(2))
				w.markReturned(p.route, sum)
			} else {
				stored[p.message] = true
			}
		}
		for step := 0; acked < 200; step++ {
			if step > 1e6 {
				t.Fatalf("seed %d: stuck after %d messages", seed, acked)
			}
			switch op := r.IntN(100); {
			case op < 25 && delivered < 200:
				delivered++
				w.items = append(w.items, item{tag: delivered, route: []byte(strconv.Itoa(r.IntN(5))),
					body: []byte{byte(delivered % 3)}})
			case op < 60:
				if it := w.nextUnsent(unlimited); it != nil {
					published++
					open = append(open, publish{published, it.tag, string(it.route)})
					w.sent(published)
				}
			case op < 80 && len(open) > 0:
				i, ack := r.IntN(len(open)), r.IntN(5) > 0
				first := i
				if op < 70 {
					first = 0
				}
				for _, p := range open[first : i+1] {
					if ack {
						resolve(p)
					}
				}
				w.confirm(open[i].tag, op < 70, ack)
				open = append(open[:first], open[i+1:]...)
			case op == 80:
				w.abandonFlights()
				open, published = nil, 0
			case op == 81:
				w.confirm(published+1, true, true) // a tag that was never used
			case op == 82:
				w.retryGroups()
			default:
				n := w.doneCount(unlimited)
				for _, it := range w.items[:n] {
					if acked++; it.tag != acked || !stored[it.tag] {
						t.Fatalf("seed %d: acknowledged message %d (stored: %v) as number %d", seed, it.tag, stored[it.tag], acked)
					}
				}
				w.drop(n)
			}
			if w.pending != len(open) {
				t.Fatalf("seed %d: %d publishes are pending, want %d", seed, w.pending, len(open))
			}
		}
	}
}

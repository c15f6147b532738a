package remote

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// simLink is the link credit of a simConsumer, as its client sees it.
type simLink struct {
	limit, last     uint64
	grants, replies int  // Grants with a reply so far, and their replies
	generation      int  // all Grants so far
	active          bool // the last value passed to SetActive
}

// SetActive implements queue.ActiveWatcher.
func (r *simConsumer) SetActive(active bool) { r.link.active = active }

// noteDelivery checks a delivery against the link credit.
func (r *simConsumer) noteDelivery(id uint64) {
	l, w := r.link, r.n.w
	if id != l.last+1 || id > l.limit {
		w.t.Errorf("delivery %d follows %d, with the limit %d", id, l.last, l.limit)
	}
	l.last = id
}

// grantRandom changes the link credit of a random consumer.
func (n *clientNode) grantRandom() {
	if rng := n.w.rng; len(n.consumers) > 0 {
		r := n.consumers[rng.IntN(len(n.consumers))]
		r.grant(uint64(rng.IntN(3)*rng.IntN(8)), rng.IntN(3) == 0, rng.IntN(2) == 0)
	}
}

// grant gives the consumer that much link credit, if it has any, and checks the reply.
func (r *simConsumer) grant(credit uint64, drain, echo bool) {
	l, w := r.link, r.n.w
	if l == nil || r.c == nil || r.ended {
		return
	}
	l.limit, l.generation = l.last+credit, l.generation+1
	if !drain && !echo {
		r.c.Grant(l.limit, false, nil)
		return
	}
	l.grants++
	number, generation := l.grants, l.generation
	var waiting []*simMessage
	for _, m := range w.messages {
		if drain && m.confirmed && m.deliveries == 0 {
			waiting = append(waiting, m)
		}
	}
	r.c.Grant(l.limit, drain, func(last uint64, _ int) {
		if l.replies++; l.replies != number || last != l.last {
			w.t.Errorf("reply %d is for Grant %d and has the last ID %d, want %d", l.replies, number, last, l.last)
		}
		if !drain || generation != l.generation {
			return
		}
		for _, m := range waiting {
			if w.soleConsumer && m.deliveries == 0 && last < l.limit {
				w.t.Errorf("a drain ended at %d of %d although a confirmed message is waiting", last, l.limit)
			}
		}
		l.limit = last
	})
}

// checkLinks checks the consumers with link credit once the world is idle.
func (w *world) checkLinks() {
	active, all := 0, 0
	for _, n := range w.nodes {
		for _, r := range n.consumers {
			if r.c == nil || r.ended {
				continue
			}
			if r.link.replies != r.link.grants {
				w.t.Errorf("%d replies to %d Grants", r.link.replies, r.link.grants)
			}
			if all++; r.link.active {
				active++
			}
		}
	}
	if w.args.SingleActive && all > 0 && active != 1 {
		w.t.Errorf("%d of %d consumers believe that they are active", active, all)
	}
}

// Across failovers, a consumer gets consecutive delivery IDs up to its limit, and one reply to each Grant. A drain
// by the only consumer gets every message that was confirmed before it.
func TestFailoverSimWithLinkCredit(t *testing.T) {
	quorum := message.Field{Name: "x-queue-type", Value: "quorum"}
	for name, args := range map[string]message.Table{
		"classic":       nil,
		"quorum":        {quorum},
		"single active": {quorum, {Name: "x-single-active-consumer", Value: true}},
		"sole consumer": {quorum},
	} {
		for i := range uint64(testkit.Seeds(*seeds, 20, 6)) {
			t.Run(fmt.Sprint(name, "/", *seed+i), func(t *testing.T) {
				w := newWorld(t, *seed+i, args)
				w.linkCredit, w.soleConsumer = true, name == "sole consumer"
				for range 1000 {
					if w.step(); w.rng.IntN(4) == 0 {
						w.nodes[w.rng.IntN(len(w.nodes))].grantRandom()
					}
					if t.Failed() {
						return
					}
				}
				w.drain()
				w.checkLinks()
			})
		}
	}
}

package broker

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit"
)

// storedState returns the metadata as the next startup would load it.
func (n *node) storedState() *meta.State {
	n.t.Helper()
	s := meta.New()
	n.must(n.store.Load(s.Load))
	return s
}

// Two clients change the same definition concurrently. Whichever change wins, the store and the
// broker's memory must agree.
func TestStoreAgreesWithMemory(t *testing.T) {
	n := newNode(t)
	creator, deleter := n.client("guest", "/"), n.client("guest", "/")
	n.must(creator.declare(QueueDeclare{Queue: "paused", Durable: true}))
	name := meta.PolicyName{VHost: "/", Name: "p"}
	for what, do := range map[string]struct{ one, other func() error }{
		"queue": {
			func() error { return creator.declare(QueueDeclare{Queue: "q", Durable: true}) },
			func() error { return deleter.deleteQueue("q") },
		},
		"pause": {
			func() error { return creator.pause("paused", true) },
			func() error { return deleter.pause("paused", false) },
		},
		"policy": {
			func() error {
				_, err := n.Policies.Put(t.Context(), meta.Policy{
					PolicyName: name, Pattern: "x", Definition: json.RawMessage(`{"max-length":1}`),
				})
				return err
			},
			func() error { _ = n.Policies.Delete(t.Context(), name); return nil }, // the policy may not exist
		},
		"virtual host": {
			func() error { _, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "v"}); return err },
			func() error { _ = n.VHosts.Delete(t.Context(), "v"); return nil },
		},
	} {
		t.Run(what, func(t *testing.T) {
			for round := range testkit.Size(1000, 200, 100) {
				var wg sync.WaitGroup
				var err error
				wg.Go(func() { err = do.one() })
				n.must(do.other())
				wg.Wait()
				n.must(err)
				stored := n.storedState()
				if got, want := definitionsOf(stored), definitionsOf(n.meta); !slices.Equal(got, want) {
					t.Fatalf("round %d: the store has %q, the broker %q", round, got, want)
				}
			}
		})
	}
}

// definitionsOf lists the queues, policies and virtual hosts of s.
func definitionsOf(s *meta.State) []string {
	var all []string
	for n, q := range s.Queues {
		all = append(all, "queue "+n.Name)
		if q.Paused {
			all = append(all, "paused "+n.Name)
		}
	}
	for n := range s.Policies {
		all = append(all, "policy "+n.Name)
	}
	all = slices.AppendSeq(all, maps.Keys(s.VHosts))
	slices.Sort(all)
	return all
}

func (c *client) deleteQueue(name string) error {
	return wait(func(reply func(error)) {
		c.DeleteQueue(&QueueDelete{Queue: name}, func(_ int, err error) { reply(err) })
	})
}

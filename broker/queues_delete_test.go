package broker

import (
	"encoding/json"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// busySink is a consumer that keeps its queue locked until the test releases it, as a batch to many
// queues does briefly.
type busySink struct {
	blockedSink
	begun, end chan bool
}

func (s busySink) Deliver([]queue.Delivery) int {
	s.begun <- true
	<-s.end
	return 0
}

// While a queue is locked, only operations on that queue wait; logins, declares and listings
// continue. Otherwise this test hangs.
func TestLockedQueueDoesNotBlockOthers(t *testing.T) {
	policy := meta.Policy{
		PolicyName: meta.PolicyName{VHost: "v", Name: "p"}, Pattern: "busy",
		Definition: json.RawMessage(`{"max-length":5}`),
	}
	for name, change := range map[string]func(n *node, c *client) error{
		"delete":  func(_ *node, c *client) error { return c.deleteQueue("busy") },
		"declare": func(_ *node, c *client) error { return c.declare(QueueDeclare{Queue: "busy", Durable: true}) },
		"passive": func(_ *node, c *client) error { return c.declare(QueueDeclare{Queue: "busy", Passive: true}) },
		"pause":   func(_ *node, c *client) error { return c.pause("busy", true) },
		"policy":  func(n *node, _ *client) error { _, err := n.Policies.Put(t.Context(), policy); return err },
		"close":   func(_ *node, c *client) error { c.Close(); return nil },
		"vhost":   func(n *node, _ *client) error { return n.VHosts.Delete(t.Context(), "v") },
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.vhost("v")
			n.user("u", "v", "/")
			c := n.client("u", "v")
			n.must(c.declare(QueueDeclare{Queue: "busy", Durable: true, Exclusive: name == "close"}))
			sink := busySink{begun: make(chan bool), end: make(chan bool)}
			k, err := c.Consume("busy", queue.ConsumerOptions{Tag: "k", Sink: sink})
			n.must(err)
			k.Start()
			var wg sync.WaitGroup
			p := c.NewPublisher(1, nil)
			m, _ := newMessage("", "busy", "m", nil)
			publish(t, p, m)
			wg.Go(func() { p.Flush() })
			<-sink.begun
			var changed error
			wg.Go(func() { changed = change(n, c) })
			for range 100 {
				other := n.client("u", "/")
				n.must(other.declare(QueueDeclare{Queue: "other", Durable: true}))
				n.must(other.deleteQueue("other"))
				n.Views.Exchanges(func(string) bool { return true })
				other.Close()
			}
			close(sink.end)
			go func() { // exits when sink.begun is closed
				for range sink.begun {
				}
			}()
			wg.Wait()
			close(sink.begun)
			n.must(changed)
		})
	}
}

// A declare that finds a queue in the middle of its deletion creates a new queue.
func TestDeclareDuringDeletion(t *testing.T) {
	n := newNode(t)
	one, other := n.client("guest", "/"), n.client("guest", "/")
	for range 2000 {
		n.must(one.declare(QueueDeclare{Queue: "q"}))
		var wg sync.WaitGroup
		var gone error
		wg.Go(func() { gone = other.deleteQueue("q") })
		n.must(one.declare(QueueDeclare{Queue: "q"}))
		if q, err := one.Queue("q", Read); err == nil && q.Deleted() { // it may have been deleted after the declare
			n.awaitDeletions()
			if q, err = one.Queue("q", Read); err == nil && q.Deleted() {
				t.Fatal("a deleted queue stays in the topology")
			}
		}
		wg.Wait()
		n.must(gone)
	}
}

// Releasing a channel's consumers deletes their auto-delete queues, including a queue with two of
// these consumers. Queues with other consumers stay.
func TestReleaseDeletesAutoDeleteQueues(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	var mine []*queue.Consumer
	for _, name := range []string{"alone", "twice", "twice", "shared"} {
		n.must(c.declare(QueueDeclare{Queue: name, AutoDelete: true}))
		k, err := c.Consume(name, queue.ConsumerOptions{Tag: name, Sink: blockedSink{}})
		n.must(err)
		k.Start()
		mine = append(mine, k)
	}
	_, err := c.Consume("shared", queue.ConsumerOptions{Tag: "other", Sink: blockedSink{}})
	n.must(err)
	c.Release(mine...)
	for name, stays := range map[string]bool{"alone": false, "twice": false, "shared": true} {
		if _, exists := n.Views.Queue("/", name); exists != stays {
			t.Errorf("%s: exists %v, want %v", name, exists, stays)
		}
	}
	if got := n.Views.Churn().QueuesDeleted; got != 2 {
		t.Errorf("%d queues deleted, want 2", got)
	}
}

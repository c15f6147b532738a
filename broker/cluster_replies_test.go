package broker

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// hookedMetadataLog lets a test act just before this node gets the metadata write lock, and before
// all nodes have applied a change.
type hookedMetadataLog struct {
	MetadataLog
	onLock         func()
	appliedWaiters chan func() // receives the callbacks of WaitApplied; if nil, they run immediately
}

// WithWriteLock implements MetadataLog.
func (d *hookedMetadataLog) WithWriteLock(f func(error)) {
	d.MetadataLog.WithWriteLock(func(err error) {
		if d.onLock != nil {
			d.onLock()
		}
		f(err)
	})
}

// HasMajority implements MetadataLog.
func (d *hookedMetadataLog) HasMajority() bool { return true }

func (d *hookedMetadataLog) Role() (leads, votes bool) { return true, true }

// WaitApplied implements MetadataLog.
func (d *hookedMetadataLog) WaitApplied(_ uint64, f func()) {
	if d.appliedWaiters == nil {
		f()
		return
	}
	d.appliedWaiters <- f
}

// A reply that reveals the state of the definitions waits until all nodes have applied that state,
// so that the client finds the same through any node.
func TestRepliesWaitUntilAllNodesApply(t *testing.T) {
	d := &hookedMetadataLog{}
	n := newMember(t, true, func(o *Options) { d.MetadataLog, o.MetadataLog = o.MetadataLog, d })
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	n.must(c.bind("q", "amq.direct", "q"))
	d.appliedWaiters = make(chan func(), 1)
	for what, ask := range map[string]func() error{
		"redeclare":                 func() error { return c.declare(QueueDeclare{Queue: "q"}) },
		"passive declare":           func() error { return c.declare(QueueDeclare{Queue: "q", Passive: true}) },
		"passive declare, no queue": func() error { return c.declare(QueueDeclare{Queue: "none", Passive: true}) },
		"inequivalent declare":      func() error { return c.declare(QueueDeclare{Queue: "q", Durable: true}) },
		"delete, no queue":          func() error { return c.deleteQueue("none") },
		"repeated bind":             func() error { return c.bind("q", "amq.direct", "q") },
		"bind, no queue":            func() error { return c.bind("none", "amq.direct", "q") },
		"passive exchange declare":  func() error { return c.declareExchange(ExchangeDeclare{Exchange: "amq.direct", Passive: true}) },
		"consume, no queue":         func() error { _, err := c.Consume("none", queue.ConsumerOptions{}); return err },
		"publish, no exchange":      func() error { return c.NewPublisher(1, discardReturns{}).Check([]byte("none")) },
		"unbind, no binding":        func() error { return c.unbind("q", "amq.direct", "none") },
	} {
		answered := make(chan error)
		go func() { answered <- ask() }()
		select {
		case err := <-answered:
			t.Errorf("%s: replied before all nodes applied the definitions: %v", what, err)
		case f := <-d.appliedWaiters:
			f()
			<-answered
		}
	}
	d.appliedWaiters = nil
}

// A node that has missed changes catches up before it handles a request that depends on them.
func TestLaggingNodeCatchesUpBeforeReplying(t *testing.T) {
	for what, ask := range map[string]func(*client) error{
		"declares again":            func(c *client) error { return c.declare(QueueDeclare{Queue: "q", Durable: true}) },
		"declares a replaced queue": func(c *client) error { return c.declare(QueueDeclare{Queue: "old", Durable: true}) },
		"declares passively":        func(c *client) error { return c.declare(QueueDeclare{Queue: "q", Passive: true}) },
		"consumes":                  func(c *client) error { _, err := c.Consume("q", queue.ConsumerOptions{}); return err },
		"purges": func(c *client) error {
			return wait(func(reply func(error)) {
				c.PurgeQueue(&QueuePurge{Queue: "q"}, func(_ int, err error) { reply(err) })
			})
		},
		"publishes":         func(c *client) error { return c.NewPublisher(1, discardReturns{}).Check([]byte("x")) },
		"deletes the queue": func(c *client) error { return c.deleteQueue("q") },
	} {
		d := &hookedMetadataLog{}
		p := &pair{
			first: newMember(t, true), second: newMember(t, false, func(o *Options) {
				d.MetadataLog, o.MetadataLog = o.MetadataLog, d
			}),
		}
		there := p.first.client("guest", "/")
		p.first.must(there.declare(QueueDeclare{Queue: "old"}))
		p.replicate()
		here := p.second.client("guest", "/")
		p.first.must(there.declare(QueueDeclare{Queue: "q", Durable: true}))
		p.first.must(there.declareExchange(ExchangeDeclare{Exchange: "x", Type: "fanout"}))
		p.first.must(there.deleteQueue("old"))
		p.first.must(there.declare(QueueDeclare{Queue: "old", Durable: true}))
		d.onLock = p.replicate
		if err := ask(here); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if _, there := p.second.Views.Queue("/", "q"); there == (what == "deletes the queue") {
			t.Errorf("%s: the queue exists: %v", what, there)
		}
	}
}

// asyncMetadataLog grants the write lock on another goroutine, as the metadata Raft group does.
type asyncMetadataLog struct {
	MetadataLog
	callbacks sync.WaitGroup
}

// WithWriteLock implements MetadataLog.
func (d *asyncMetadataLog) WithWriteLock(f func(error)) {
	d.callbacks.Go(func() { d.MetadataLog.WithWriteLock(f) })
}

// A cancelled command may return before its change runs, so the two must share no variable. The
// race detector checks that.
func TestCancelledCommandsShareNoResultWithTheirChange(t *testing.T) {
	d := &asyncMetadataLog{}
	n := newMember(t, true, func(o *Options) { d.MetadataLog, o.MetadataLog = o.MetadataLog, d })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	check := func(hasResult bool, err error) {
		t.Helper()
		d.callbacks.Wait()
		if hasResult == (err != nil) || err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("result %v, error %v; want either a result or context.Canceled", hasResult, err)
		}
	}
	check(n.VHosts.Put(ctx, VHostOptions{Name: "v"}))
	check(n.Users.Put(ctx, UserOptions{Name: "u", Password: new("secret")}))
	check(n.Users.PutPermission(ctx, meta.Permission{User: "u", VHost: "/"}))
	check(n.Users.PutTopicPermission(ctx, meta.TopicPermission{User: "u", VHost: "/", Exchange: "x"}))
	check(n.Parameters.PutGlobal(ctx, meta.GlobalParameter{Name: "g", Value: []byte("1")}))
	check(n.Policies.Put(ctx, meta.Policy{PolicyName: meta.PolicyName{VHost: "v", Name: "p"},
		Pattern: "q", Definition: []byte(`{"max-length":1}`)}))
	id, err := n.Nodes.Add(ctx, "n2@localhost", "localhost:25673")
	check(id != 0, err)
	if len(n.Policies.List(false)) != 1 {
		t.Error("the cancelled commands did not make their changes")
	}
}

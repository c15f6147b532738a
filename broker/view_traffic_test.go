package broker

import (
	"context"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

func allVHosts(string) bool { return true }

// send publishes n messages of one byte.
func (c *client) send(p *Publisher, exchange, key string, mandatory bool, n int) {
	c.t.Helper()
	for range n {
		pub := message.Publish{
			Exchange: []byte(exchange), RoutingKey: []byte(key), Route: message.AppendRoute(nil, exchange, key),
			Mandatory: mandatory,
		}
		if err := p.Publish(&pub, nil, &message.PropertyView{}, []byte("x"), nil); err != nil {
			c.t.Fatal(err)
		}
	}
}

func queuesOf(t Traffic) queue.Counters { return t.Queues() }

func TestTraffic(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	c := n.client("u", "v")
	for _, name := range []string{"a", "b"} {
		n.must(c.declare(QueueDeclare{Queue: name}))
		n.must(c.bind(name, "amq.fanout", ""))
	}
	p := c.NewPublisher(1, &returnCounter{})
	p.SelectConfirms(func() {})
	c.send(p, "", "a", false, 3)
	c.send(p, "amq.fanout", "", false, 2)
	c.send(p, "", "nowhere", false, 1)
	c.send(p, "", "nowhere", true, 1)
	p.Flush()
	p.Confirms().Take(func(uint64, bool, bool) {})

	want := PublishCounts{Published: 7, Routed: 7, WithConfirms: 7, Returned: 1, Dropped: 1}
	if got := p.Counts(); got != want {
		t.Errorf("publisher: %+v, want %+v", got, want)
	}
	if confirmed, waiting := p.Confirms().Counts(); confirmed != 7 || waiting != 0 {
		t.Errorf("%d confirmed, %d waiting, want 7 and 0", confirmed, waiting)
	}
	want.Confirmed = 7
	node, byVHost := n.Views.Traffic()
	if got := byVHost["v"]; got.Publish != want || got.Ready != 7 || queuesOf(got).Published != 7 || got.Bytes != 7 {
		t.Errorf("virtual host: %+v", got)
	}
	if x, ok := n.Views.Exchange("v", "amq.fanout"); !ok || x.PublishCounts != (PublishCounts{
		Published: 2, Routed: 4, WithConfirms: 2,
	}) {
		t.Errorf("exchange: %+v", x.PublishCounts)
	}
	if node.Publish != want {
		t.Errorf("node: %+v", node.Publish)
	}

	// The counters of deleted queues and virtual hosts stay in the totals.
	n.must(wait(func(reply func(error)) {
		c.DeleteQueue(&QueueDelete{Queue: "a"}, func(_ int, err error) { reply(err) })
	}))
	if _, byVHost = n.Views.Traffic(); queuesOf(byVHost["v"]).Published != 7 || byVHost["v"].Ready != 2 {
		t.Errorf("after deleting a queue: %+v", byVHost["v"])
	}
	n.must(n.VHosts.Delete(context.Background(), "v"))
	if node, byVHost = n.Views.Traffic(); node.Publish != want || queuesOf(node).Published != 7 || node.Ready != 0 ||
		len(byVHost) != 1 {
		t.Errorf("after deleting the virtual host: %+v, %v", node, byVHost)
	}
	if got := n.Views.Churn(); got != (Churn{2, 2, 2}) {
		t.Errorf("churn %+v", got)
	}
}

func TestUncommittedIsCounted(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	p := c.NewPublisher(1, &returnCounter{})
	p.SelectTx()
	c.send(p, "", "q", false, 2)
	if p.Uncommitted() != 2 || p.Counts() != (PublishCounts{}) {
		t.Errorf("%d uncommitted, %+v", p.Uncommitted(), p.Counts())
	}
	n.must(wait(func(reply func(error)) { p.Commit(func(*queue.Batch) {}, reply) }))
	if p.Uncommitted() != 0 || p.Counts() != (PublishCounts{Published: 2, Routed: 2}) {
		t.Errorf("%d uncommitted, %+v", p.Uncommitted(), p.Counts())
	}
}

func TestLists(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	c := n.client("u", "v")
	n.must(c.declare(QueueDeclare{Queue: "b", Exclusive: true}))
	n.must(c.declare(QueueDeclare{Queue: "a"}))
	n.must(c.bind("a", "amq.topic", "k.#"))
	_, err := n.Policies.Put(t.Context(), meta.Policy{
		PolicyName: meta.PolicyName{VHost: "v", Name: "p"}, Pattern: "^a", ApplyTo: "queues",
		Definition: []byte(`{"max-length":5}`),
	})
	n.must(err)

	var qs []QueueView
	for _, ref := range n.Views.QueueRefs(func(vhost string) bool { return vhost == "v" }) {
		qs = append(qs, QueueView{})
		ref.View(&qs[len(qs)-1])
	}
	if len(qs) != 2 || qs[0].Name != "a" || qs[1].Name != "b" || qs[0].Type() != "classic" {
		t.Fatalf("queues %+v", qs)
	}
	if qs[0].Policy != "p" || qs[0].Effective["max-length"] != int64(5) || qs[1].Policy != "" || !qs[1].Exclusive {
		t.Errorf("policies %+v, %+v", qs[0].PolicyView, qs[1].PolicyView)
	}
	if _, ok := n.Views.Queue("/", "a"); ok {
		t.Error("found a queue of another virtual host")
	}
	if q, ok := n.Views.Queue("v", "a"); !ok || q.Name != "a" {
		t.Errorf("queue a: %+v, %t", q, ok)
	}
	if xs := n.Views.Exchanges(allVHosts); len(xs) != 2*len(predeclared) || xs[0].VHost != "/" ||
		xs[len(predeclared)].VHost != "v" {
		t.Errorf("%d exchanges", len(xs))
	}
	if r, ok := n.TraceRoute("v", "amq.topic", "k.x", nil); !ok || len(r.Queues) != 1 || r.Queues[0] != "a" || len(r.Exchanges) != 1 {
		t.Errorf("route: %+v, %t", r, ok)
	}
	if _, ok := n.TraceRoute("v", "nowhere", "", nil); ok {
		t.Error("traced a route through an exchange that does not exist")
	}
	var got []string
	for _, b := range n.Views.Bindings(allVHosts) {
		got = append(got, b.Source+" "+b.Key+" "+b.Dest)
	}
	if len(got) != 3 || got[0] != " a a" || got[1] != " b b" || got[2] != "amq.topic k.# a" {
		t.Errorf("bindings %q", got)
	}
	for what, c := range map[string]struct {
		list []meta.Binding
		want int
	}{
		"from the default exchange": {n.Views.BindingsFrom(meta.Name{VHost: "v", Name: ""}), 2}, "from a topic exchange": {n.Views.BindingsFrom(meta.Name{VHost: "v", Name: "amq.topic"}), 1},
		"from nowhere": {n.Views.BindingsFrom(meta.Name{VHost: "v", Name: "x"}), 0}, "to a queue": {n.Views.BindingsTo(meta.Name{VHost: "v", Name: "a"}, false), 2}, "to an exchange": {n.Views.BindingsTo(meta.Name{VHost: "v", Name: "a"}, true), 0},
		"in another virtual host": {n.Views.BindingsTo(meta.Name{VHost: "/", Name: "a"}, false), 0},
	} {
		if len(c.list) != c.want {
			t.Errorf("bindings %s: %+v", what, c.list)
		}
	}
}

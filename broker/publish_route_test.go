package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// script builds a topology from a short script. Each word is one command:
//
//	x=fanout   declare exchange x      x=fanout/y  with alternate exchange y
//	q          declare queue q         x>q:k       bind queue q to x with key k
//	x>>y:k     bind exchange y to x    a leading ! undoes the command
type script struct {
	*client
	n *node
}

func newScript(t *testing.T) *script {
	n := newNode(t)
	return &script{n.client("guest", "/"), n}
}

func (c *script) run(script string) {
	c.t.Helper()
	for _, word := range strings.Fields(script) {
		command, undo := strings.CutPrefix(word, "!")
		if err := c.command(command, undo); err != nil {
			c.t.Fatalf("%s: %v", word, err)
		}
	}
}

func (c *script) command(word string, undo bool) error {
	link, key, _ := strings.Cut(word, ":")
	if source, dest, ok := strings.Cut(link, ">>"); ok {
		if undo {
			m := &ExchangeUnbind{Source: source, Destination: dest, RoutingKey: key}
			return wait(func(reply func(error)) { c.UnbindExchange(m, reply) })
		}
		return c.bindExchange(dest, source, key)
	}
	if source, dest, ok := strings.Cut(link, ">"); ok {
		if undo {
			return c.unbind(dest, source, key)
		}
		return c.bind(dest, source, key)
	}
	name, kind, isExchange := strings.Cut(word, "=")
	switch {
	case isExchange && undo:
		return wait(func(reply func(error)) { c.DeleteExchange(&ExchangeDelete{Exchange: name}, reply) })
	case isExchange:
		m := ExchangeDeclare{Exchange: name}
		var alternate string
		if m.Type, alternate, _ = strings.Cut(kind, "/"); alternate != "" {
			m.Arguments = message.Table{{Name: "alternate-exchange", Value: alternate}}
		}
		return c.declareExchange(m)
	case undo:
		m := &QueueDelete{Queue: name}
		return wait(func(reply func(error)) { c.DeleteQueue(m, func(_ int, err error) { reply(err) }) })
	}
	return c.declare(QueueDeclare{Queue: name})
}

// arrives publishes one message and returns the names of the queues that received it, once per
// copy.
func (c *script) arrives(p *Publisher, exchange, key string) string {
	c.t.Helper()
	before := c.counts()
	if err := publishTo(p, exchange, key); err != nil {
		return err.Error()
	}
	var out []string
	for name, n := range c.counts() {
		if n -= before[name]; n > 0 {
			out = append(out, strings.Repeat(name+" ", n))
		}
	}
	slices.Sort(out)
	return strings.TrimSpace(strings.Join(out, ""))
}

func (c *script) counts() map[string]int {
	c.b.mu.RLock()
	defer c.b.mu.RUnlock()
	out := map[string]int{}
	for name, q := range c.vhost.queues {
		out[name], _, _ = q.Counts()
	}
	return out
}

// A publisher caches the target queues of a route. Every change that affects them must apply to the
// next message.
func TestCachedRoutesFollowTopology(t *testing.T) {
	for _, k := range []struct {
		name                  string
		setup, before, change string
		after                 string
		exchange, key         string
	}{
		{"bound", "a b x=direct x>a:k", "a", "x>b:k", "a b", "x", "k"},
		{"bound by another key", "a b x=direct x>a:k", "a", "x>b:other", "a", "x", "k"},
		{"unbound", "a b x=direct x>a:k x>b:k", "a b", "!x>a:k", "b", "x", "k"},
		{"unbound by another key", "a x=direct x>a:k x>a:l", "a", "!x>a:l", "a", "x", "k"},
		{"last binding removed", "a x=fanout x>a:", "a", "!x>a:", "", "x", ""},
		{"first binding added", "a x=topic", "", "x>a:#", "a", "x", "k"},
		{"queue deleted", "a b x=fanout x>a: x>b:", "a b", "!a", "b", "x", ""},
		{"queue redeclared is not bound", "a x=fanout x>a:", "a", "!a a", "", "x", ""},
		{"queue redeclared and bound", "a x=fanout x>a:", "a", "!a a x>a:", "a", "x", ""},
		{"exchange deleted", "a x=fanout x>a:", "a", "!x=", "NOT_FOUND - no exchange 'x' in vhost '/'", "x", ""},
		{"exchange redeclared", "a b x=fanout x>a:", "a", "!x= x=fanout x>b:", "b", "x", ""},
		{"exchange of another type", "a x=fanout x>a:k", "a", "!x= x=direct x>a:other", "", "x", "k"},
		{"default exchange, queue deleted", "a", "a", "!a", "", "", "a"},
		{"default exchange, queue declared", "b", "", "a", "a", "", "a"},
		{"default exchange, queue redeclared", "a", "a", "!a a", "a", "", "a"},
		{"default exchange, another queue deleted", "a b", "a", "!b", "a", "", "a"},
		{"chained: bound", "a b x=fanout y=fanout x>>y: y>a:", "a", "y>b:", "a b", "x", ""},
		{"chained: unbound", "a b x=fanout y=fanout x>>y: y>a: y>b:", "a b", "!y>a:", "b", "x", ""},
		{"chained: exchange deleted", "a b x=fanout y=fanout x>>y: y>a: x>b:", "a b", "!y=", "b", "x", ""},
		{"chained: exchange redeclared is not bound", "a x=fanout y=fanout x>>y: y>a:", "a", "!y= y=fanout y>a:", "", "x", ""},
		{"alternate: bound beside it", "a b x=direct/y y=fanout y>a:", "a", "x>b:k", "b", "x", "k"},
		{"alternate: unbound, so that it gets all", "a b x=direct/y y=fanout y>a: x>b:k", "b", "!x>b:k", "a", "x", "k"},
		{"alternate: changed itself", "a b x=direct/y y=fanout y>a:", "a", "y>b: !y>a:", "b", "x", "k"},
		{"alternate: deleted", "a x=direct/y y=fanout y>a:", "a", "!y=", "", "x", "k"},
		{"alternate: declared later", "a x=direct/y", "", "y=fanout y>a:", "a", "x", "k"},
	} {
		t.Run(k.name, func(t *testing.T) {
			c := newScript(t)
			c.run(k.setup)
			p := c.NewPublisher(1, &returnCounter{})
			for range 2 { // the second publish uses the cached route
				if got := c.arrives(p, k.exchange, k.key); got != k.before {
					t.Fatalf("before: arrives in %q, want %q", got, k.before)
				}
			}
			c.run(k.change)
			for range 2 {
				if got := c.arrives(p, k.exchange, k.key); got != k.after {
					t.Fatalf("after %s: arrives in %q, want %q", k.change, got, k.after)
				}
			}
		})
	}
}

// A policy that changes the alternate exchange applies to the next message.
func TestCachedRoutesFollowPolicies(t *testing.T) {
	c := newScript(t)
	c.run("a b x=direct y=fanout z=fanout y>a: z>b:")
	p := c.NewPublisher(1, &returnCounter{})
	for _, k := range []struct{ alternate, want string }{{"y", "a"}, {"z", "b"}, {"none", ""}} {
		c.n.policy("p", "^x$", "exchanges", 0, fmt.Sprintf(`{"alternate-exchange": %q}`, k.alternate))
		if got := c.arrives(p, "x", "k"); got != k.want {
			t.Fatalf("with alternate %s: arrives in %q, want %q", k.alternate, got, k.want)
		}
	}
}

// Changes to unrelated exchanges must not invalidate a cached route, or the cache would be useless
// on a busy broker.
func TestCachedRoutesSurviveUnrelatedChanges(t *testing.T) {
	c := newScript(t)
	c.run("a b x=direct x>a:k other=direct")
	p := c.NewPublisher(1, nil)
	cached := func() *cachedRoute { return p.cache[string(message.AppendRoute(nil, "x", "k"))] }
	c.arrives(p, "x", "k")
	first := cached()
	if first == nil {
		t.Fatal("the route is not cached")
	}
	c.run("other>b:k temporary other>temporary:k !temporary third=fanout !third= !other=")
	c.arrives(p, "x", "k")
	if cached() != first {
		t.Fatal("bindings of another exchange invalidated the cached route")
	}
	c.run("x>b:other")
	c.arrives(p, "x", "k")
	if cached() == first {
		t.Fatal("the cached route survived a new binding of its exchange")
	}
}

// A publisher caches a bounded number of routes, however many keys it uses.
func TestCachedRoutesAreBounded(t *testing.T) {
	c := newScript(t)
	c.run("a x=fanout x>a:")
	p := c.NewPublisher(1, nil)
	for i := range 3 * maxCachedRoutes {
		if err := publishTo(p, "x", fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
		if len(p.cache) > maxCachedRoutes {
			t.Fatalf("%d routes after %d keys", len(p.cache), i+1)
		}
	}
	if n := readyCount(t, c.Session, "a"); n != 3*maxCachedRoutes {
		t.Fatalf("%d messages arrived, want %d", n, 3*maxCachedRoutes)
	}
}

// Exchange bindings may form cycles. Each exchange is visited once, and each queue gets one copy,
// however many paths lead to it.
func TestRoutingCyclesAndDuplicatePaths(t *testing.T) {
	var many, ring strings.Builder
	var all []string
	for i := range 2 * setThreshold {
		name := fmt.Sprintf("q%02d", i)
		fmt.Fprintf(&many, " %s x>%s: y>%s:", name, name, name)
		fmt.Fprintf(&ring, " %[1]s e%[1]s=fanout x>>e%[1]s: e%[1]s>>x: e%[1]s>>e%[1]s: e%[1]s>%[1]s:", name)
		all = append(all, name)
	}
	for _, k := range []struct{ name, setup, want string }{
		{"to itself", "a x=fanout x>>x: x>a:", "a"},
		{"there and back", "a b x=fanout y=fanout x>>y: y>>x: x>a: y>b:", "a b"},
		{"cycle of three", "a b c x=fanout y=fanout z=fanout x>>y: y>>z: z>>x: x>a: y>b: z>c:", "a b c"},
		{"two paths", "a x=fanout y=fanout z=fanout w=fanout x>>y: x>>z: y>>w: z>>w: w>a:", "a"},
		{"two bindings", "a x=topic x>a:# x>a:*", "a"},
		{"alternates of each other", "a x=direct/y y=direct/x y>a:other", ""},
		{"alternate to itself", "x=direct/x", ""},
		{"an alternate that leads back", "a x=direct/y y=fanout y>>x: y>a:", "a"},
		{"many exchanges with cycles", "x=fanout" + ring.String(), strings.Join(all, " ")},
		{"many queues, two paths", "x=fanout y=fanout x>>y:" + many.String(), strings.Join(all, " ")},
	} {
		t.Run(k.name, func(t *testing.T) {
			c := newScript(t)
			c.run(k.setup)
			p := c.NewPublisher(1, &returnCounter{})
			for range 2 {
				if got := c.arrives(p, "x", "k"); got != k.want {
					t.Fatalf("arrives in %q, want %q", got, k.want)
				}
			}
		})
	}
}

// A mandatory message that reaches exchanges but no queue is returned once.
func TestMandatoryWithoutQueue(t *testing.T) {
	c := newScript(t)
	c.run("a x=fanout y=direct/z z=fanout x>>y: x>>z:")
	r := &returnCounter{}
	p := c.NewPublisher(1, r)
	c.send(p, "x", "k", true, 1)
	if p.Flush(); r.n != 1 {
		t.Fatalf("returned %d times, want once", r.n)
	}
	c.run("z>a:")
	c.send(p, "x", "k", true, 1)
	if p.Flush(); r.n != 1 || readyCount(t, c.Session, "a") != 1 {
		t.Fatalf("returned %d times, %d in the queue", r.n, readyCount(t, c.Session, "a"))
	}
}

// Clients cannot publish to an internal exchange, but bindings can route to it.
func TestInternalExchange(t *testing.T) {
	c := newScript(t)
	c.run("a x=fanout")
	c.n.must(c.declareExchange(ExchangeDeclare{Exchange: "inner", Type: "fanout", Internal: true}))
	c.run("x>>inner: inner>a:")
	p := c.NewPublisher(1, nil)
	if got := c.arrives(p, "x", ""); got != "a" {
		t.Fatalf("arrives in %q, want a", got)
	}
	expectAMQPError(t, publishTo(p, "inner", ""), message.AccessRefused, "cannot publish to internal exchange 'inner' in vhost '/'")
}

package broker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// grant is one permission on one resource, such as "configure queue q".
type grant struct {
	access     Access
	kind, name string
}

func (g grant) String() string {
	return [...]string{"configure", "write", "read"}[g.access] + " " + g.kind + " " + g.name
}

// parseGrants parses a list such as "configure queue q, write exchange x".
func parseGrants(t *testing.T, list string) (gs []grant) {
	t.Helper()
	for _, item := range strings.Split(list, ", ") {
		words := strings.Fields(item)
		if len(words) == 0 {
			continue
		}
		g := grant{map[string]Access{"configure": Configure, "write": Write, "read": Read}[words[0]], words[1], words[2]}
		if g.String() != item {
			t.Fatalf("invalid grant: %q", item)
		}
		gs = append(gs, g)
	}
	return gs
}

// grantOnly gives the user exactly these permissions.
func (n *node) grantOnly(user string, gs []grant) {
	n.t.Helper()
	names := [3][]string{}
	for _, g := range gs {
		names[g.access] = append(names[g.access], strings.ReplaceAll(g.name, ".", `\.`))
	}
	var patterns [3]string
	for i, ns := range names {
		if len(ns) > 0 {
			patterns[i] = "^(" + strings.Join(ns, "|") + ")$"
		}
	}
	_, err := n.Users.PutPermission(n.t.Context(), meta.Permission{
		User: user, VHost: "/", Configure: patterns[0], Write: patterns[1], Read: patterns[2],
	})
	n.must(err)
}

// Each operation needs exactly the permissions that RabbitMQ's access control table lists.
func TestPermissionsOfOperations(t *testing.T) {
	letters := func(name string) message.Table { return message.Table{{Name: "x-dead-letter-exchange", Value: name}} }
	for _, k := range []struct {
		name  string
		needs string
		do    func(c *client) error
	}{
		{"queue.declare", "configure queue new", func(c *client) error { return c.declare(QueueDeclare{Queue: "new"}) }},
		{"queue.declare again", "configure queue q", func(c *client) error { return c.declare(QueueDeclare{Queue: "q"}) }},
		{"queue.declare passive", "", func(c *client) error { return c.declare(QueueDeclare{Queue: "q", Passive: true}) }},
		{"queue.declare with dead letters", "configure queue new, read queue new, write exchange x", func(c *client) error {
			return c.declare(QueueDeclare{Queue: "new", Arguments: letters("x")})
		}},
		{"queue.declare with dead letters by the default exchange", "configure queue new, read queue new, write exchange amq.default", func(c *client) error {
			return c.declare(QueueDeclare{Queue: "new", Arguments: letters("")})
		}},
		{"queue.delete", "configure queue q", func(c *client) error {
			return wait(func(reply func(error)) {
				c.DeleteQueue(&QueueDelete{Queue: "q"}, func(_ int, err error) { reply(err) })
			})
		}},
		{"queue.purge", "read queue q", func(c *client) error {
			return wait(func(reply func(error)) {
				c.PurgeQueue(&QueuePurge{Queue: "q"}, func(_ int, err error) { reply(err) })
			})
		}},
		{"queue.bind", "write queue q, read exchange x", func(c *client) error { return c.bind("q", "x", "new") }},
		{"queue.unbind", "write queue q, read exchange x", func(c *client) error { return c.unbind("q", "x", "k") }},
		{"exchange.declare", "configure exchange new", func(c *client) error {
			return c.declareExchange(ExchangeDeclare{Exchange: "new", Type: "fanout"})
		}},
		{"exchange.declare passive", "", func(c *client) error { return c.declareExchange(ExchangeDeclare{Exchange: "x", Passive: true}) }},
		{"exchange.declare with an alternate", "configure exchange new, read exchange new, write exchange x", func(c *client) error {
			return c.declareExchange(ExchangeDeclare{
				Exchange: "new", Type: "fanout", Arguments: message.Table{{Name: "alternate-exchange", Value: "x"}},
			})
		}},
		{"exchange.delete", "configure exchange x", func(c *client) error {
			return wait(func(reply func(error)) { c.DeleteExchange(&ExchangeDelete{Exchange: "x"}, reply) })
		}},
		{"exchange.bind", "write exchange y, read exchange x", func(c *client) error { return c.bindExchange("y", "x", "k") }},
		{"exchange.unbind", "write exchange y, read exchange x", func(c *client) error {
			return wait(func(reply func(error)) {
				c.UnbindExchange(&ExchangeUnbind{Destination: "y", Source: "x"}, reply)
			})
		}},
		{"basic.publish", "write exchange x", func(c *client) error { return publishTo(c.NewPublisher(1, nil), "x", "k") }},
		{"basic.publish to a queue", "write exchange amq.default", func(c *client) error { return publishTo(c.NewPublisher(1, nil), "", "q") }},
		{"basic.get", "read queue q", func(c *client) error { _, err := c.Queue("q", Read); return err }},
		{"basic.consume", "read queue q", func(c *client) error {
			_, err := c.Consume("q", queue.ConsumerOptions{Sink: blockedSink{}})
			return err
		}},
	} {
		t.Run(k.name, func(t *testing.T) {
			needs := parseGrants(t, k.needs)
			n := newNode(t)
			n.user("u", "/")
			c := n.client("u", "/")
			n.must(c.declare(QueueDeclare{Queue: "q"}))
			for _, x := range []string{"x", "y"} {
				n.must(c.declareExchange(ExchangeDeclare{Exchange: x, Type: "direct"}))
			}
			n.must(c.bind("q", "x", "k"))
			for i, missing := range needs {
				n.grantOnly("u", append(append([]grant{}, needs[:i]...), needs[i+1:]...))
				expectAMQPError(t, k.do(c), message.AccessRefused,
					fmt.Sprintf("%s access to %s '%s' in vhost '/' refused for user 'u'", [...]string{"configure", "write", "read"}[missing.access], missing.kind, missing.name))
			}
			n.grantOnly("u", needs)
			if err := k.do(c); err != nil {
				t.Fatalf("with %q: %v", k.needs, err)
			}
		})
	}
}

// An exclusive queue is locked to other sessions, and is deleted with its session. So are its
// bindings, and the auto-delete exchanges that have no other binding.
func TestExclusiveQueuesAreDeletedWithTheirSession(t *testing.T) {
	n := newNode(t)
	owner, other := n.client("guest", "/"), n.client("guest", "/")
	n.must(owner.declareExchange(ExchangeDeclare{Exchange: "auto", Type: "fanout", AutoDelete: true}))
	n.must(owner.declare(QueueDeclare{Queue: "q", Exclusive: true}))
	n.must(owner.declare(QueueDeclare{Queue: "shared"}))
	n.must(owner.bind("q", "auto", ""))
	locked := "cannot obtain exclusive access to locked queue 'q' in vhost '/'. It could be originally declared on another connection or the exclusive property value does not match that of the original declaration."
	expectAMQPError(t, other.declare(QueueDeclare{Queue: "q", Exclusive: true}), message.ResourceLocked, locked)
	expectAMQPError(t, other.declare(QueueDeclare{Queue: "q", Passive: true}), message.ResourceLocked, locked)
	expectAMQPError(t, other.bind("q", "auto", "k"), message.ResourceLocked, locked)
	expectAMQPError(t, other.unbind("q", "auto", ""), message.ResourceLocked, locked)
	_, err := other.Queue("q", Read)
	expectAMQPError(t, err, message.ResourceLocked, locked)
	for name, call := range map[string]func(reply func(int, error)){
		"purge":  func(reply func(int, error)) { other.PurgeQueue(&QueuePurge{Queue: "q"}, reply) },
		"delete": func(reply func(int, error)) { other.DeleteQueue(&QueueDelete{Queue: "q"}, reply) },
	} {
		t.Run(name, func(t *testing.T) {
			expectAMQPError(t, wait(func(reply func(error)) {
				call(func(_ int, err error) { reply(err) })
			}), message.ResourceLocked, locked)
		})
	}
	n.must(publishTo(other.NewPublisher(1, nil), "", "q")) // any session may publish to it
	owner.Close()
	expectAMQPError(t, other.declare(QueueDeclare{Queue: "q", Passive: true}), message.NotFound, "no queue 'q' in vhost '/'")
	expectAMQPError(t, other.declareExchange(ExchangeDeclare{Exchange: "auto", Passive: true}), message.NotFound, "no exchange 'auto' in vhost '/'")
	n.must(other.declare(QueueDeclare{Queue: "shared", Passive: true}))
	n.must(other.declare(QueueDeclare{Queue: "q", Exclusive: true}))
}

// publishTo checks, publishes and flushes one message, and returns the first error.
func publishTo(p *Publisher, exchange, key string) error {
	if err := p.Check([]byte(exchange)); err != nil {
		return err
	}
	route := message.AppendRoute(nil, exchange, key)
	x, k := message.SplitRoute(route)
	err := p.Publish(&message.Publish{Exchange: x, RoutingKey: k, Route: route}, new(message.Properties).Append(nil),
		&message.PropertyView{}, []byte("m"), nil)
	p.Flush()
	return err
}

func (c *client) unbind(queue, exchange, key string) error {
	done := make(chan error, 1)
	c.UnbindQueue(&QueueUnbind{Queue: queue, Exchange: exchange, RoutingKey: key}, func(err error) { done <- err })
	return <-done
}

func (c *client) bindExchange(to, from, key string) error {
	done := make(chan error, 1)
	c.BindExchange(&ExchangeBind{Destination: to, Source: from, RoutingKey: key}, func(err error) { done <- err })
	return <-done
}

// A change of permissions applies to the next operation of an open session.
func TestPermissionChangesApplyImmediately(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.user("u", "/")
	c := n.client("u", "/")
	p := c.NewPublisher(1, nil)
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	n.must(publishTo(p, "", "q"))
	_, err := n.Users.PutPermission(ctx, meta.Permission{User: "u", VHost: "/", Configure: ".*", Write: "^$", Read: "^(?!q)"})
	n.must(err)
	expectAMQPError(t, publishTo(p, "", "q"), message.AccessRefused, "write access to exchange 'amq.default' in vhost '/' refused for user 'u'")
	_, err = c.Queue("q", Read)
	expectAMQPError(t, err, message.AccessRefused, "read access to queue 'q' in vhost '/' refused for user 'u'")
	n.must(c.declare(QueueDeclare{Queue: "r"}))
	if _, err = c.Queue("r", Read); err != nil {
		t.Fatal(err)
	}
	n.must(n.Users.DeletePermission(ctx, "/", "u"))
	expectAMQPError(t, c.declare(QueueDeclare{Queue: "s"}), message.AccessRefused, "configure access to queue 's' in vhost '/' refused for user 'u'")
	_, err = n.dial("u", "/")
	expectAMQPError(t, err, message.NotAllowed, "access to vhost '/' refused for user 'u'")
	n.user("u", "/")
	n.must(publishTo(p, "", "q"))
	n.must(n.Users.Delete(ctx, "u"))
	expectAMQPError(t, publishTo(p, "", "q"), message.AccessRefused, "write access to exchange 'amq.default' in vhost '/' refused for user 'u'")
}

// The sessions of one user in one virtual host share their compiled permissions.
func TestCompiledPermissionsAreShared(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "/", "v")
	a, b, other := n.client("u", "/"), n.client("u", "/"), n.client("u", "v")
	if a.access != b.access || a.access.Load() != b.access.Load() || a.access == other.access {
		t.Fatal("compiled permissions are not shared per user and virtual host")
	}
	a.Close()
	a.Close()
	if got := n.vhosts["/"].access["u"]; got != b.access {
		t.Fatal("compiled permissions were released while a session still uses them")
	}
	b.Close()
	if len(n.vhosts["/"].access) != 0 || len(n.vhosts["v"].access) != 1 {
		t.Fatal("compiled permissions were kept after the last session closed")
	}
}

func TestTopicPermissions(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.vhost("v")
	n.user("u.1", "v")
	c := n.client("u.1", "v")
	p := c.NewPublisher(1, nil)
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	for _, x := range []string{"t", "other"} {
		n.must(c.declareExchange(ExchangeDeclare{Exchange: x, Type: "topic"}))
	}
	n.must(c.bind("q", "t", "before"))
	for _, x := range []string{"t", "amq.direct", ""} {
		_, err := n.Users.PutTopicPermission(ctx,
			meta.TopicPermission{User: "u.1", VHost: "v", Exchange: x, Write: `^{username}\.`, Read: "^{vhost}$"})
		n.must(err)
	}
	refusal := func(access, key string) string {
		return access + " access to topic '" + key + "' in exchange 't' in vhost 'v' refused for user 'u.1'"
	}
	n.must(publishTo(p, "t", "u.1.a"))
	n.must(publishTo(p, "other", "x"))
	n.must(publishTo(p, "amq.direct", "x")) // topic permissions apply only to topic exchanges
	n.must(publishTo(p, "", "q"))
	expectAMQPError(t, publishTo(p, "t", "ux1.a"), message.AccessRefused, refusal("write", "ux1.a"))
	n.must(c.bind("q", "t", "v"))
	n.must(c.bind("q", "amq.direct", "x"))
	n.must(c.bindExchange("t", "amq.direct", "x"))
	expectAMQPError(t, c.bind("q", "t", "w"), message.AccessRefused, refusal("read", "w"))
	expectAMQPError(t, c.bindExchange("other", "t", "w"), message.AccessRefused, refusal("read", "w"))
	expectAMQPError(t, c.unbind("q", "t", "before"), message.AccessRefused, refusal("read", "before"))
	n.must(c.unbind("q", "t", "v"))
	_, err := n.Users.PutTopicPermission(ctx, meta.TopicPermission{User: "u.1", VHost: "v", Exchange: "t"})
	n.must(err)
	n.must(publishTo(p, "t", "")) // an empty expression means ^$
	expectAMQPError(t, publishTo(p, "t", "u.1.a"), message.AccessRefused, refusal("write", "u.1.a"))
	n.must(n.Users.DeleteTopicPermissions(ctx, "v", "u.1", nil))
	n.must(publishTo(p, "t", "u.1.a"))
	n.must(c.unbind("q", "t", "before"))
}

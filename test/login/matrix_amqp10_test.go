package login_test

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/server"
)

// amqp10Client is an AMQP 1.0 connection to v with one session.
type amqp10Client struct {
	*amqp10test.Session
	conn *amqp10test.Conn
	user string // the name that the broker knows
}

func (a account) openAMQP10(s *server.Server) (*amqp10Client, error) {
	c, err := amqp10test.Dial(s.Addr(), amqp10test.Options{User: a.name, Password: a.password, VHost: "v"})
	if err != nil {
		return nil, err
	}
	return &amqp10Client{c.Begin(), c, cmp.Or(a.name, "ann")}, nil
}

// publish sends messages on a new link. An unroutable message counts as permitted.
func (c *amqp10Client) publish(address string, messages ...amqp10test.Message) error {
	l, err := c.Sender(address)
	for i := 0; i < len(messages) && err == nil; i++ {
		err = l.Publish(messages[i])
		if outcome, ok := errors.AsType[*amqp10test.NotAccepted](err); ok && outcome.Code == wire.Released {
			err = nil
		}
	}
	return err
}

// consume accepts one message on a new link.
func (c *amqp10Client) consume(address string) error {
	l, err := c.Receiver(address)
	if err != nil {
		return err
	}
	l.Grant(1)
	d, err := l.Receive()
	if err == nil {
		l.Settle(d, wire.Accepted)
	}
	return err
}

func isUnauthorized(err error) bool { return amqp10test.Condition(err) == wire.UnauthorizedAccess }

// overAMQP10 builds an operation; see newOperation.
func overAMQP10(name string, changes bool, needs string, run func(c *amqp10Client) error) operation {
	op := newOperation("AMQP 1.0: "+name, changes, needs)
	op.run = func(a *actor) bool {
		c, err := a.openAMQP10(a.m.entry)
		if err == nil {
			err = run(c)
			c.conn.Close()
		}
		if err != nil && !isUnauthorized(err) {
			a.t.Errorf("%s: %v", op.name, err)
		}
		if strings.Contains(needs, "*") {
			a.awaitTemporaryQueues()
		}
		return err == nil
	}
	return op
}

func amqp10Links() []operation {
	// The subject is the routing key for a version 1 address that has none.
	send := func(address, subject, needs string) operation {
		return overAMQP10("send to "+address, changes, needs, func(c *amqp10Client) error {
			return c.publish(address, amqp10test.Message{Subject: subject})
		})
	}
	receive := func(address string) operation {
		return overAMQP10("receive from "+address, changes, "read:q", func(c *amqp10Client) error { return c.consume(address) })
	}
	attach := func(address string, changes bool, needs string) operation {
		return overAMQP10("attach to the source "+address, changes, needs, func(c *amqp10Client) error {
			return second(c.Receiver(address))
		})
	}
	dynamic := wire.Terminus{Dynamic: true, Capabilities: []string{"temporary-queue"}}
	return []operation{
		send("/queues/target", "", "write:amq.default"),
		send("/exchanges/fanout", "", "write:fanout"),
		send("/exchanges/topic/key", "", "write:topic write:topic/key"),
		send("/amq/queue/target", "", "write:amq.default"),
		send("/queue", "target", "write:amq.default"),
		send("/queue/new", "", "configure:new write:amq.default"),
		send("target", "", "configure:target write:amq.default"),
		send("/exchange/topic/key", "", "write:topic write:topic/key"),
		send("/exchange/topic", "key", "write:topic write:topic/key"),
		receive("/queues/q"),
		receive("/amq/queue/q"),
		attach("/queue/new", changes, "configure:new read:new"),
		attach("/exchange/topic/key", reads, "configure:amq.gen* write:amq.gen* read:amq.gen* read:topic read:topic/key"),
		overAMQP10("dynamic source", reads, "configure:amq.dyn* read:amq.dyn*", func(c *amqp10Client) error {
			return second(c.Attach(wire.Attach{Receiver: true, Source: dynamic.Source()}))
		}),
		overAMQP10("dynamic target", reads, "configure:amq.dyn* write:amq.default", func(c *amqp10Client) error {
			return second(c.Attach(wire.Attach{Target: dynamic.Target()}))
		}),
		overAMQP10("direct reply", reads, "write:amq.default", func(c *amqp10Client) error {
			replies, err := c.ReplyReceiver()
			if err != nil {
				return err
			}
			replies.Grant(1)
			if err := c.publish(replies.Address, amqp10test.Message{}); err != nil {
				return err
			}
			return second(replies.Receive())
		}),
	}
}

// amqp10Messages precede each message with a permitted one, whose authorization must not carry over.
func amqp10Messages() []operation {
	type message = amqp10test.Message
	send := func(name, needs, address string, permitted, m message) operation {
		return overAMQP10(name, changes, needs, func(c *amqp10Client) error { return c.publish(address, permitted, m) })
	}
	const unbound = "/exchanges/topic/unbound"
	direct, cc := message{To: "/exchanges/amq.direct"}, amqp10test.Fields{"x-cc": []any{"unbound", "key"}}
	return []operation{
		send("anonymous terminus to a queue", "+write:amq.direct write:amq.default", "", direct, message{To: "/queues/target"}),
		send("anonymous terminus to an exchange", "+write:amq.direct write:fanout", "", direct, message{To: "/exchanges/fanout"}),
		send("anonymous terminus to a topic", "+write:topic/unbound write:topic write:topic/key", "",
			message{To: unbound}, message{To: "/exchanges/topic/key"}),
		send("subject as the routing key", "+write:topic/unbound write:topic write:topic/key", "/exchange/topic",
			message{Subject: "unbound"}, message{Subject: "key"}),
		send("x-cc", "write:topic write:topic/unbound write:topic/key", unbound, message{}, message{Annotations: cc}),
		overAMQP10("own user-id", changes, "write:fanout", func(c *amqp10Client) error {
			return c.publish("/exchanges/fanout", message{UserID: c.user})
		}),
		send("another user's user-id", "+write:amq.direct write:fanout tag:impersonator", "",
			direct, message{To: "/exchanges/fanout", UserID: "other"}),
	}
}

func amqp10Management() []operation {
	type body = amqp10test.Map
	request := func(line string, b any, changes bool, needs string) operation {
		method, path, _ := strings.Cut(line, " ")
		return overAMQP10(line, changes, needs, func(c *amqp10Client) error { return c.Request(method, path, b) })
	}
	withExchange := func(argument string) body { return body{"arguments": body{argument: "fanout"}} }
	binding := func(kind, destination string) body {
		return body{"source": "topic", "destination_" + kind: destination, "binding_key": "key", "arguments": body{}}
	}
	return []operation{
		request("GET /queues/q", nil, reads, "+read:q"),
		request("PUT /queues/new", body{}, changes, "configure:new"),
		request("PUT /queues/q", body{}, reads, "configure:q"),
		request("PUT /queues/new", withExchange("x-dead-letter-exchange"), changes, "configure:new read:new write:fanout"),
		request("DELETE /queues/q", nil, changes, "configure:q"),
		request("DELETE /queues/q/messages", nil, changes, "read:q"),
		request("PUT /exchanges/new", body{}, changes, "configure:new"),
		request("PUT /exchanges/new", withExchange("alternate-exchange"), changes, "configure:new read:new write:fanout"),
		request("DELETE /exchanges/fanout", nil, changes, "configure:fanout"),
		request("GET /bindings?src=topic&dstq=target&key=key", nil, reads, ""),
		request("POST /bindings", binding("queue", "q"), changes, "write:q read:topic read:topic/key"),
		request("POST /bindings", binding("exchange", "fanout"), changes, "write:fanout read:topic read:topic/key"),
		request("DELETE /bindings/src=topic;dstq=target;key=key;args=", nil, changes, "write:target read:topic read:topic/key"),
		request("DELETE /bindings/src=topic;dste=fanout;key=e2e;args=", nil, changes, "write:fanout read:topic read:topic/e2e"),
	}
}

// TestAMQP10LinksFollowTheirToken uses a link, and then replaces the token through another session. The link must
// continue with the same scopes, and must stop without any one of them.
func TestAMQP10LinksFollowTheirToken(t *testing.T) {
	t.Parallel()
	m := newMatrix(t, userKind{backend: onlyBackend("oauth2")[0], token: true})
	m.reset()
	admin, err := administrator.openAMQP10(m.host)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.conn.Close()
	type use = func(l *amqp10test.Link) error
	publish := func(to string) use {
		return func(l *amqp10test.Link) error { return l.Publish(amqp10test.Message{To: to}) }
	}
	receive := func(l *amqp10test.Link) error {
		l.Grant(1)
		return cmp.Or(admin.publish("/queues/q", amqp10test.Message{}), second(l.Receive()))
	}
	for _, c := range []struct {
		attach         func(*amqp10test.Session, string) (*amqp10test.Link, error)
		address, needs string
		use            use
	}{
		{(*amqp10test.Session).Receiver, "/queues/q", "read:q", receive},
		{(*amqp10test.Session).Sender, "/queues/target", "write:amq.default", publish("")},
		{(*amqp10test.Session).Sender, "/exchanges/topic/key", "write:topic write:topic/key", publish("")},
		{(*amqp10test.Session).Sender, "", "write:topic write:topic/key", publish("/exchanges/topic/key")},
	} {
		needs := grants(strings.Fields("vhost " + c.needs))
		for i, lacking := range needs {
			client, err := m.user(needs).openAMQP10(m.entry)
			if err != nil {
				t.Fatal(err)
			}
			renew := func(g grants) error { return client.Request("PUT", "/auth/tokens", []byte(m.user(g).password)) }
			l, err := c.attach(client.conn.Begin(), c.address)
			if err = cmp.Or(err, c.use(l), renew(needs), c.use(l)); err != nil {
				t.Errorf("%q with %q: %v", c.address, needs, err)
			}
			if err := renew(slices.Delete(slices.Clone(needs), i, i+1)); (err == nil) == (lacking == "vhost") {
				t.Errorf("a token without %s: %v", lacking, err)
			}
			if err := c.use(l); !isUnauthorized(err) {
				t.Errorf("%q after a token without %s: %v", c.address, lacking, err)
			}
			client.conn.Close()
		}
	}
}

// TestAMQP10ConnectionFollowsItsToken checks that a connection closes when its token expires, unless the client has
// replaced it, and when the new token is invalid or belongs to another user.
func TestAMQP10ConnectionFollowsItsToken(t *testing.T) {
	withTokensInVirtualTime(t, func(t *testing.T, m *matrix) {
		m.reset()
		open := func(lifetime time.Duration) *amqp10Client {
			c, err := account{"", m.issuer.token("ann", lifetime, "read:v/q")}.openAMQP10(m.entry)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(c.conn.Close)
			return c
		}
		renew := func(c *amqp10Client, user string, lifetime time.Duration) error {
			return c.Request("PUT", "/auth/tokens", []byte(m.issuer.token(user, lifetime, "read:v/q")))
		}
		renewed, expiring, shortened := open(5*time.Second), open(5*time.Second), open(time.Hour)
		if err := cmp.Or(renew(renewed, "ann", time.Hour), renew(shortened, "ann", 5*time.Second)); err != nil {
			t.Fatal(err)
		}
		for name, err := range map[string]error{
			"another user's token": renew(open(time.Hour), "bob", time.Hour),
			"an expired token":     renew(open(time.Hour), "ann", -time.Hour),
			"the first token":      expiring.conn.Wait(),
			"a shorter token":      shortened.conn.Wait(),
		} {
			if !isUnauthorized(err) || !strings.HasPrefix(err.Error(), "connection closed") {
				t.Errorf("with %s: %v", name, err)
			}
		}
		if err := renewed.consume("/queues/q"); err != nil {
			t.Errorf("with the renewed token: %v", err)
		}
	})
}

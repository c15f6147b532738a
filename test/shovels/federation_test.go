package shovels

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

func named(name string) func(*server.Options) {
	return func(o *server.Options) { o.ClusterName = name }
}

func (n *node) addUpstream(name, uri, keys string) {
	n.call("PUT", "parameters/federation-upstream/%2F/"+name, fmt.Sprintf(`{"value":{"uri":%q%s}}`, uri, keys))
}

// federateExchange federates the exchange fx with all upstreams, and binds the queue q to it with the key k.
func (n *node) federateExchange() {
	n.ch.DurableExchange("fx", "topic", nil)
	n.declare("q", nil)
	n.ch.Bind("q", "k", "fx")
	n.call("PUT", "policies/%2F/p", `{"pattern":"^f","definition":{"federation-upstream-set":"all"}}`)
}

// awaitBindings waits until the exchange fx has so many bindings of federation links.
func (n *node) awaitBindings(want int) {
	n.t.Helper()
	n.eventually(fmt.Sprint(want, " bindings"), func() bool {
		return strings.Count(n.call("GET", "exchanges/%2F/fx/bindings/source", ""), `"destination_type":"exchange"`) == want
	})
}

func TestFederatedExchange(t *testing.T) { testkit.RunVirtual(t, testFederatedExchange) }

func testFederatedExchange(t *testing.T) {
	for _, plugin := range []bool{true, false} {
		up, n := start(t, named("up"), func(o *server.Options) { o.Links.Federation = plugin }), start(t, named("down"))
		n.addUpstream("u", up.uri(), "")
		n.federateExchange()
		n.await("running", "")
		if got := strings.Contains(up.call("GET", "exchanges", ""), "x-federation-upstream"); got != plugin {
			t.Errorf("plugin enabled: %v, but type x-federation-upstream used: %v", plugin, got)
		}
		up.send("fx", "other", numbered(9, 10)...)
		up.send("fx", "k", amqp.Publishing{Headers: amqp.Table{"x-received-from": []any{amqp.Table{}}}}) // one hop made
		up.send("fx", "k", amqp.Publishing{Body: []byte("0"), UserId: "guest"})
		d := n.receive("q")
		if hop := d.Headers["x-received-from"].([]any)[0].(amqp.Table); string(d.Body) != "0" || d.UserId != "" ||
			hop["cluster-name"] != "up" || hop["uri"] != "amqp://"+up.Addr()+"/%2F" {
			t.Errorf("got %+v", d)
		}

		n.declare("q2", nil)
		n.ch.Bind("q2", "k", "fx")
		n.ch.Bind("q2", "k2", "fx")
		up.awaitBindings(2)
		must(n.ch.QueueDelete("q2", false, false, false))
		up.awaitBindings(1)
		up.send("fx", "k", numbered(1, 2)...)
		n.expect("q", 1, 2)

		n.call("DELETE", "policies/%2F/p", "")
		n.eventually("the cleanup", func() bool {
			return !strings.Contains(up.call("GET", "queues", "")+up.call("GET", "exchanges", ""), "federation:")
		})
	}
}

func TestReconnectKeepsBacklogAndClearsStaleBindings(t *testing.T) {
	testkit.RunVirtual(t, testReconnectKeepsBacklogAndClearsStaleBindings)
}

func testReconnectKeepsBacklogAndClearsStaleBindings(t *testing.T) {
	up, n := start(t, named("up")), start(t, named("down"))
	n.addUpstream("u", up.uri(), "")
	n.federateExchange()
	n.ch.Bind("q", "stale", "fx")
	n.await("running", "")
	up.awaitBindings(2)
	n.SetLinkPlugins(true, false)
	n.eventually("the link to stop", func() bool { return strings.Contains(n.log.String(), "link stopped") })
	n.check(n.ch.QueueUnbind("q", "stale", "fx", nil))
	// As after an interrupted switch, both internal exchanges exist.
	up.check(up.ch.ExchangeDeclare("federation: fx -> down A", "fanout", true, true, true, false, nil))
	up.send("fx", "k", numbered(0, 5)...)
	n.addUpstreamWhileDisabled(up.uri())
	n.await("running", "")
	up.awaitBindings(1)
	n.expect("q", 0, 5)
}

// addUpstreamWhileDisabled changes the upstream u in a way that affects its internal queue, and enables federation.
func (n *node) addUpstreamWhileDisabled(uri string) {
	n.call("POST", "definitions", fmt.Sprintf(
		`{"parameters":[{"component":"federation-upstream","vhost":"/","name":"u","value":{"uri":%q,"expires":600000}}]}`, uri))
	n.SetLinkPlugins(true, true)
}

func TestNoMessageIsLostWhileTheLinkRestarts(t *testing.T) {
	testkit.RunVirtual(t, testNoMessageIsLostWhileTheLinkRestarts)
}

func testNoMessageIsLostWhileTheLinkRestarts(t *testing.T) {
	up, n := start(t, named("up")), start(t, named("down"))
	n.addUpstream("u", up.uri(), "")
	n.federateExchange()
	n.await("running", "")
	for i := range 20 {
		n.addUpstream("u", up.uri(), fmt.Sprint(`,"prefetch-count":`, i+1))
		for _, m := range numbered(20*i, 20*i+20) {
			up.send("fx", "k", m)
		}
	}
	n.expect("q", 0, 400)
}

func TestRingDeliversOncePerBroker(t *testing.T) {
	testkit.RunVirtual(t, testRingDeliversOncePerBroker)
}

func testRingDeliversOncePerBroker(t *testing.T) {
	ring := []*node{start(t, named("a")), start(t, named("b")), start(t, named("c"))}
	for _, n := range ring {
		n.federateExchange()
	}
	for i, n := range ring {
		n.addUpstream("u", ring[(i+1)%3].uri(), `,"max-hops":2`)
	}
	for _, n := range ring {
		n.awaitBindings(2)
	}
	for i, from := range append(ring, ring[0]) { // a duplicate would arrive before the next message
		from.send("fx", "k", numbered(i, i+1)...)
		for _, n := range ring {
			n.expect("q", i, i+1)
		}
	}
}

func TestPoliciesSelectUpstreams(t *testing.T) { testkit.RunVirtual(t, testPoliciesSelectUpstreams) }

func testPoliciesSelectUpstreams(t *testing.T) {
	n := start(t)
	for _, name := range []string{"eu1", "eu2", "us"} {
		n.call("PUT", "vhosts/"+name, "")
		n.addUpstream(name, "amqp:///"+name, "")
	}
	n.call("PUT", "parameters/federation-upstream-set/%2F/set",
		`{"value":[{"upstream":"us","exchange":"x"},{"upstream":"us","exchange":"y"},{"upstream":"eu1"},{"upstream":"missing"},{"upstream":"eu2"}]}`)
	n.federateExchange()
	for _, c := range []struct {
		definition string
		links      int
	}{{`"federation-upstream":"us"`, 1}, {`"federation-upstream-pattern":"^eu"`, 2}, {`"federation-upstream-set":"set"`, 4},
		{`"federation-upstream-set":"all"`, 3}} {
		n.call("PUT", "policies/%2F/p", `{"pattern":"^fx","definition":{`+c.definition+`}}`)
		n.eventually(c.definition, func() bool { return len(n.links()) == c.links })
		n.await("running", "")
	}
}

func TestFederatedQueuePullsOnlyOnDemand(t *testing.T) {
	testkit.RunVirtual(t, testFederatedQueuePullsOnlyOnDemand)
}

func testFederatedQueuePullsOnlyOnDemand(t *testing.T) {
	up, n := start(t), start(t)
	n.declare("fq", nil)
	n.addUpstream("u", up.uri(), `,"prefetch-count":5`)
	n.call("PUT", "policies/%2F/p", `{"pattern":"^fq","definition":{"federation-upstream":"u"}}`)
	n.await("running", "")
	up.ch.Bind("fq", "k", "amq.direct")
	ms := numbered(0, 100)
	ms[0].Headers = amqp.Table{"CC": []any{"x"}}
	up.send("amq.direct", "k", ms...)

	low := n.channel("")
	low.Subscribe("fq", "low", false, amqp.Table{"x-priority": -1})
	if _, got, _ := n.ch.Get("fq", true); got || up.ready("fq") != 100 {
		t.Fatalf("the link has pulled without demand: %d messages are left", up.ready("fq"))
	}
	n.check(low.Channel.Close())

	ch := n.channel("")
	ch.Prefetch(1)
	deliveries := must(ch.Consume("fq", "", false, false, false, false, nil))
	d := <-deliveries
	if hop := d.Headers["x-received-from"].([]any)[0].(amqp.Table); hop["visit-count"] != int64(1) || d.Headers["CC"] != nil ||
		d.Headers["x-original-cc"] == nil || d.Headers["x-original-exchange"] != "amq.direct" || d.Headers["x-original-routing-key"] != "k" {
		t.Errorf("got headers %v", d.Headers)
	}
	n.eventually("the link to pause", func() bool {
		return must(up.ch.QueueDeclarePassive("fq", true, false, false, false, nil)).Consumers == 0
	})
	if left := up.ready("fq"); left < 90 {
		t.Errorf("the link has pulled %d messages for a consumer that took one", 100-left)
	}
	for i := 1; i < 100; i++ {
		n.check(d.Ack(false))
		if d = <-deliveries; string(d.Body) != fmt.Sprint(i) {
			t.Fatalf("got message %s, want %d", d.Body, i)
		}
	}
}

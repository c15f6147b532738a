package links

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// federate makes up the upstream of the exchange fx and the queue fq, and waits until the link of whichever exists is
// running. options are further keys of the upstream.
func (v *vhost) federate(up *vhost, options object) {
	v.t.Helper()
	value := object{"uri": up.uri(), "reconnect-delay": 1}
	maps.Copy(value, options)
	v.putUpstream(value)
	v.put("policies", "federate", object{"pattern": "^f[xq]$", "definition": object{"federation-upstream-set": "all"}})
	v.awaitField("federation-links", "status", "running")
}

// putUpstream sets the only upstream of v. Its name is unique, because RabbitMQ restarts the links of all virtual hosts
// that have an upstream of the same name.
func (v *vhost) putUpstream(value object) {
	v.t.Helper()
	v.put("parameters/federation-upstream", "up-"+v.name, object{"value": value})
}

// declareExchange declares the exchange fx, and the queue q with a binding for each key.
func (v *vhost) declareExchange(kind string, keys ...string) {
	v.t.Helper()
	v.ch.DurableExchange("fx", kind, nil)
	v.ch.Declare("q", true, nil)
	for _, key := range keys {
		v.ch.Bind("q", key, "fx")
	}
}

// awaitLinkBindings waits until the bindings that links have made have exactly the given keys, in sorted order.
func (v *vhost) awaitLinkBindings(keys ...string) {
	v.t.Helper()
	await(v.t, v.broker.name+": keys of the links' bindings", fmt.Sprintf("%q", keys), func() string {
		var got []string
		for _, b := range v.list("bindings") {
			if b["destination_type"] == "exchange" && strings.HasPrefix(b["destination"].(string), "federation: ") {
				got = append(got, b["routing_key"].(string))
			}
		}
		slices.Sort(got)
		return fmt.Sprintf("%q", got)
	})
}

// internalQueue returns the name of the queue that the link of v's exchange has on its upstream.
func (v *vhost) internalQueue() string {
	return "federation: fx -> " + v.broker.name + ":" + v.name + ":fx"
}

func testExchangeLinkMatchesRabbitMQ(t *testing.T, b brokers) {
	for name, options := range map[string]object{
		"defaults": {},
		"options": {"exchange": "other", "max-hops": 3, "expires": 600_000, "message-ttl": 300_000,
			"queue-type": "quorum", "trust-user-id": true},
	} {
		t.Run(name, func(t *testing.T) {
			compare(t, b, func(t *testing.T, up, down *vhost) string {
				down.declareExchange("topic", "a.*")
				testkit.Check(t, down.ch.QueueBind("q", "b", "fx", false, amqp.Table{"note": "kept"}))
				down.federate(up, options)
				up.awaitLinkBindings("a.*", "b")
				source, named := options["exchange"].(string)
				if !named {
					source = "fx"
				}
				up.publish(persistent(source, "a.1", "plain"),
					persistent(source, "b", "full").withUserID("guest").withHeaders(message.Table{{Name: "n", Value: int8(1)}}))
				return up.topology() + describe(down.consume("q").take(2))
			})
		})
	}
}

// testTwoHopsMatchRabbitMQ puts each broker in the middle of a chain, where it extends the other's x-bound-from and
// x-received-from.
func testTwoHopsMatchRabbitMQ(t *testing.T, b brokers) {
	observe := func(outer, inner *broker) string {
		first, middle, last := outer.newVHost(t), inner.newVHost(t), outer.newVHost(t)
		middle.declareExchange("direct")
		last.declareExchange("direct", "k")
		middle.federate(first, object{"max-hops": 5})
		last.federate(middle, object{"max-hops": 2})
		first.awaitLinkBindings("k")
		first.publish(persistent("fx", "k", "m"))
		return anonymize(first.topology()+describe(last.consume("q").take(1)), first, middle, last)
	}
	want := observe(b.rabbit, b.rabbit)
	t.Logf("RabbitMQ only:\n%s", want)
	for _, p := range b.mixed() {
		if got := observe(p.from, p.to); got != want {
			t.Errorf("with %s in the middle:\n%s", p.to.name, got)
		}
	}
}

func testBindingsPropagate(t *testing.T, b brokers) {
	each(t, b.all(), func(t *testing.T, up, down *vhost) {
		down.declareExchange("direct", "old")
		down.federate(up, nil)
		up.awaitLinkBindings("old")
		q := down.consume("q")

		// Two local bindings with one key share a binding on the upstream, which stays until both are removed.
		down.ch.Declare("second", true, nil)
		down.ch.Bind("second", "new", "fx")
		down.ch.Bind("q", "new", "fx")
		up.awaitLinkBindings("new", "old")
		up.publish(persistent("fx", "old", "1"), persistent("fx", "unbound", "2"), persistent("fx", "new", "3"))
		q.expect("1", "3")

		testkit.Check(t, down.ch.QueueUnbind("second", "new", "fx", nil))
		testkit.Check(t, down.ch.QueueUnbind("q", "old", "fx", nil))
		up.awaitLinkBindings("new")
		up.publish(persistent("fx", "old", "4"), persistent("fx", "new", "5"))
		q.expect("5")

		_, err := down.ch.QueueDelete("q", false, false, false)
		testkit.Check(t, err)
		up.awaitLinkBindings()
	})
}

// testBacklogIsInherited replaces a downstream by the other product, with the same cluster name and virtual host.
func testBacklogIsInherited(t *testing.T, b brokers) {
	namesake := startLeveret(t, b.rabbit.name, linkPlugins)
	for name, p := range map[string]pair{"migration": {b.rabbit, namesake}, "rollback": {namesake, b.rabbit}} {
		for _, upstream := range []*broker{b.rabbit, b.leveret} {
			t.Run(name+"_from_"+upstream.name, func(t *testing.T) {
				up, old := upstream.newVHost(t), p.from.newVHost(t)
				old.declareExchange("direct", "k", "stale")
				old.federate(up, object{"resource-cleanup-mode": "never"})
				up.awaitLinkBindings("k", "stale")
				old.delete("policies", "federate")
				await(t, "consumers of the internal queue", 0, func() int { return up.consumers(old.internalQueue()) })
				up.publish(persistent("fx", "k", "1"), persistent("fx", "k", "2"))
				up.awaitReady(old.internalQueue(), 2)

				heir := p.to.addVHost(t, old.name)
				heir.declareExchange("direct", "k")
				heir.federate(up, nil)
				up.awaitLinkBindings("k")
				up.publish(persistent("fx", "k", "3"))
				heir.consume("q").expect("1", "2", "3")
			})
		}
	}
}

func (v *vhost) consumers(queue string) int {
	v.t.Helper()
	q := v.ch.Passive(queue)
	return q.Consumers
}

func testPolicyRemovalCleansUp(t *testing.T, b brokers) {
	for _, queueType := range []string{"classic", "quorum"} {
		t.Run(queueType, func(t *testing.T) {
			each(t, b.all(), func(t *testing.T, up, down *vhost) {
				up.declareExchange("direct", "own")
				before := up.topology()
				down.declareExchange("direct", "k")
				down.federate(up, object{"queue-type": queueType})
				up.awaitLinkBindings("k")
				up.publish(persistent("fx", "k", "m"))
				down.consume("q").expect("m")
				down.delete("policies", "federate")
				await(t, "the upstream's topology", before, up.topology)
			})
		})
	}
}

func testLeveretUpstreamWithoutPlugin(t *testing.T, b brokers) {
	testFanoutFallback(t, startLeveret(t, "plain", "rabbitmq_management").newVHost(t), b.rabbit.newVHost(t))
}

// testFanoutFallback federates from an upstream without the federation plugin. The downstream must then drop the
// messages that have made too many hops.
func testFanoutFallback(t *testing.T, up, down *vhost) {
	down.declareExchange("direct", "k")
	down.federate(up, nil)
	up.awaitLinkBindings("k")
	if topology := up.topology(); !regexp.MustCompile(`name=federation: .* [AB] type=fanout `).MatchString(topology) {
		t.Errorf("the internal exchange is not a fanout exchange:\n%s", topology)
	}
	hop := message.Table{{Name: "cluster-name", Value: "elsewhere"}, {Name: "vhost", Value: "/"}}
	up.publish(persistent("fx", "k", "1"),
		persistent("fx", "k", "too far").withHeaders(message.Table{{Name: "x-received-from", Value: message.Array{hop}}}),
		persistent("fx", "k", "2"))
	down.consume("q").expect("1", "2")
}

func testRing(t *testing.T, b brokers) {
	third := startLeveret(t, "third", linkPlugins)
	for name, members := range map[string][]*broker{
		"one_rabbit":  {b.rabbit, b.leveret, third},
		"two_rabbits": {b.rabbit, b.rabbit, b.leveret},
	} {
		// With 5 hops, only the detection of cycles stops a message.
		for _, hops := range []int{2, 5} {
			t.Run(fmt.Sprintf("%s_%d_hops", name, hops), func(t *testing.T) { runRing(t, members, hops) })
		}
	}
}

func runRing(t *testing.T, members []*broker, hops int) {
	var ring []*vhost
	var queues []*conn
	for _, b := range members {
		v := b.newVHost(t)
		v.declareExchange("direct", "k")
		ring, queues = append(ring, v), append(queues, v.consume("q"))
	}
	for i, v := range ring {
		v.federate(ring[(i+1)%len(ring)], object{"max-hops": hops})
	}
	for _, v := range ring {
		v.awaitLinkBindings("k", "k") // for the queues that are one and two hops away
	}
	// Links keep the order of messages, so a duplicate from one round would arrive during the next.
	for round := range 3 {
		var want []string
		for i, v := range ring {
			var batch []msg
			for n := range 20 {
				batch = append(batch, persistent("fx", "k", fmt.Sprintf("%d/%d/%02d", round, i, n)))
			}
			v.publish(batch...)
			want = append(want, bodies(batch)...)
		}
		for i, q := range queues {
			if got := slices.Sorted(slices.Values(bodies(q.take(len(want))))); !slices.Equal(got, want) {
				t.Fatalf("member %d received %q, want %q", i, got, want)
			}
		}
	}
}

package session

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

func TestCleanSession(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		n.define(`{"vhosts": [{"name": "/", "default_queue_type": "stream"}]}`)
		c := n.open(Options{CleanStart: true, Quorum: true})
		n.expectQueues()
		c.subscribe(sub("a/+", 0), sub("b/#", 1), sub("c", 2))
		n.expectQueues("cqos0 rabbit_mqtt_qos0_queue exclusive [a.*]", "cqos1 exclusive [b.# c]")
		want := []Queue{{Name: "mqtt-subscription-cqos0", NoAck: true, Lossy: true}, {Name: "mqtt-subscription-cqos1"}}
		if c.present || !slices.Equal(c.Queues(), want) {
			t.Errorf("present: %t, queues: %+v", c.present, c.Queues())
		}
		if got := describeError(c.SetExpiry(t.Context(), 5)); got != "0x82" {
			t.Errorf("raising an expiry of 0: got %s", got)
		}
		c.close()
		n.expectQueues()
	})
}

func TestMetadataChangesPerRequest(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		expect := func(want int, what string, f func()) {
			t.Helper()
			before := n.store.Commits
			if f(); n.store.Commits-before != want {
				t.Errorf("%s made %d metadata changes, want %d", what, n.store.Commits-before, want)
			}
		}
		subs := []wire.Subscription{sub("a", 0), sub("b", 1), sub("$share/g/c", 1)}
		expect(0, "a publisher", func() { n.open(Options{CleanStart: true}).close() })
		expect(1, "SUBSCRIBE", func() { n.open(Options{Expiry: 60}).subscribe(subs...).close() })
		expect(0, "resuming and repeating it", func() { n.open(Options{Expiry: 60}).subscribe(subs...).close() })
		expect(1, "UNSUBSCRIBE", func() { n.open(Options{Expiry: 60}).Unsubscribe(t.Context(), []string{"a", "b"}) })
	})
}

var storedSubscriptions = []wire.Subscription{
	{Filter: "$share/g/x.y/#", QoS: 1, ID: 1},
	{Filter: "*", QoS: 1},
	{Filter: "+", QoS: 1},
	{Filter: "a.b", NoLocal: true, RetainHandling: 2},
	{Filter: "a/b", RetainAsPublished: true, ID: maxSubscriptionID},
}

func TestPersistentSessionIsResumed(t *testing.T) {
	var exported []byte
	resume := func(n *node) {
		n.t.Helper()
		n.expectQueues("cqos0 70000ms [a.b a.b]", "cqos1 quorum 70000ms [$share.g.x.y.# * *]",
			"group g quorum 70000ms [x.y.#]")
		c := n.open(Options{Expiry: 70, Version: wire.V5})
		defer c.close()
		if c.expectSubscriptions(storedSubscriptions...); !c.present || len(c.Queues()) != 3 || c.Queues()[0].Lossy {
			n.t.Errorf("present: %t, queues: %+v", c.present, c.Queues())
		}
	}
	withNode(t, func(t *testing.T, n *node) {
		n.open(Options{Expiry: 60, Quorum: true, Version: wire.V5}).subscribe(storedSubscriptions...).close()
		n.open(Options{Expiry: 70}).close()
		resume(n)
		n.restart()
		resume(n)
		var err error
		exported, err = json.Marshal(n.Export())
		n.must(err)
		n.define(string(exported)) // fails if the queues are compared with their old x-expires

		old := n.open(Options{Expiry: 70, Version: wire.V311})
		old.expectSubscriptions(sub("$share/g/x.y/#", 1), sub("*", 1), sub("+", 1), sub("a.b", 0), sub("a/b", 0))
		old.unsubscribe("a/b")
		old.unsubscribe("*")
		n.open(Options{Expiry: 70}).expectSubscriptions(storedSubscriptions[0], sub("+", 1), storedSubscriptions[3])

		if c := n.open(Options{CleanStart: true}); c.present || len(c.Queues()) > 0 {
			t.Errorf("after a clean start: present: %t, queues: %+v", c.present, c.Queues())
		}
		n.expectQueues("group g quorum 1000ms []")
	})
	withNode(t, func(t *testing.T, n *node) {
		n.define(string(exported))
		resume(n)
		n.open(Options{Expiry: 70}).unsubscribe("a.b") // the import has changed the types of the arguments
		n.open(Options{Expiry: 70}).expectSubscriptions(slices.Delete(slices.Clone(storedSubscriptions), 3, 4)...)
	})
}

func TestBindingArguments(t *testing.T) {
	const options = `"x-mqtt-subscription-opts":{%s"no-local":false,"qos":%d,` +
		`"retain-as-published":false,"retain-handling":0}`
	for _, c := range []struct {
		version wire.Version
		sub     wire.Subscription
		want    string
	}{
		{wire.V311, sub("a/b", 1), ``},
		{wire.V311, sub("a.b", 1), `"x-mqtt-topic-filter":"a.b"`},
		{wire.V5, sub("a/b", 0), `"x-binding-key":"a.b",` + fmt.Sprintf(options, "", 0)},
		{wire.V5, wire.Subscription{Filter: "+", QoS: 1, ID: 7},
			`"x-binding-key":"*",` + fmt.Sprintf(options, `"id":7,`, 1)},
	} {
		withNode(t, func(t *testing.T, n *node) {
			n.open(Options{Expiry: 60, Version: c.version}).subscribe(c.sub)
			if got := string(n.Export().Bindings[0].Arguments); got != "{"+c.want+"}" {
				t.Errorf("%+v: got %s, want {%s}", c.sub, got, c.want)
			}
		})
	}
}

func TestForeignBindings(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		const binding = `{"vhost": "/", "source": %q, "destination": "mqtt-subscription-cqos1",
			"destination_type": "queue", "routing_key": %q, "arguments": {%s}}`
		n.define(`{"queues": [{"vhost": "/", "name": "mqtt-subscription-cqos1", "durable": true}], "bindings": [` +
			strings.Join([]string{
				fmt.Sprintf(binding, "amq.topic", "a", `"x-mqtt-subscription-opts": 5`),
				fmt.Sprintf(binding, "amq.topic", "a", `"x-mqtt-subscription-opts": {"id": -1, "retain-handling": 9}`),
				fmt.Sprintf(binding, "amq.topic", "b", `"x-mqtt-topic-filter": "#"`),
				fmt.Sprintf(binding, "amq.topic", "$share.g", ``),
				fmt.Sprintf(binding, "amq.topic", "#.c", ``),
				fmt.Sprintf(binding, "amq.direct", "d", ``)}, ",") + `]}`)
		c := n.open(Options{Expiry: NeverExpires})
		c.expectSubscriptions(sub("a", 1), sub("b", 1))
		c.unsubscribe("a")
		n.expectQueues("cqos1 [#.c $share.g b d]")
	})
}

func TestSubscribeReplacesAndLimits(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		c := n.open(Options{Expiry: 60, MaxSubscriptions: 3}).subscribe(sub("a", 0))
		before, withID := c.Subscriptions(), wire.Subscription{Filter: "b", ID: 5}
		expectResults(t, c.Subscribe(t.Context(), []wire.Subscription{
			sub("a", 1), sub("b", 1), withID, sub("c", 0), sub("d", 0), sub("c", 0), sub("$share/g", 0)}),
			"ok+ ok ok+ ok 0x97 ok+ 0x8f")
		c.expectSubscriptions(sub("a", 1), withID, sub("c", 0))
		n.expectQueues("cqos0 60000ms [b c]", "cqos1 60000ms [a]")
		expectResults(t, c.Unsubscribe(t.Context(), []string{"b", "d", "b", "a"}), "ok+ ok ok ok+")
		n.expectQueues("cqos0 60000ms [c]", "cqos1 60000ms []")
		if before[0].Subscription != sub("a", 0) {
			t.Errorf("an earlier snapshot has changed to %+v", before)
		}
	})
}

func TestManyFiltersInOnePacket(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		var subs []wire.Subscription
		var filters []string
		for i := range 2*MaxFiltersPerChange + 1 {
			subs, filters = append(subs, sub(fmt.Sprintf("%04d", i), 1)), append(filters, fmt.Sprintf("%04d", i))
		}
		n.open(Options{Expiry: 60}).subscribe(subs...).expectSubscriptions(subs...)
		c := n.open(Options{Expiry: 60})
		c.expectSubscriptions(subs...)
		expectResults(t, c.Unsubscribe(t.Context(), filters[1:]), strings.Repeat(" ok+", len(filters)-1)[1:])
		n.expectQueues("cqos1 60000ms [0000]")
	})
}

func TestSubscribeFailures(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		both := []wire.Subscription{sub("a", 0), sub("b", 1)}
		expectResults(t, n.open(Options{Exchange: "missing"}).Subscribe(t.Context(), both), "404 404")
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		expectResults(t, n.open(Options{}).Subscribe(cancelled, both[:1]), context.Canceled.Error())
		n.expectQueues()

		n.must(n.VHosts.SetLimit(t.Context(), "/", "max-queues", []byte("1")))
		c := n.open(Options{Expiry: 60})
		expectResults(t, c.Subscribe(t.Context(), append(both, sub("$share/g/c", 0))), "ok 0x97 0x97")
		expectResults(t, c.Subscribe(t.Context(), []wire.Subscription{sub("a", 1)}), "0x97+")
		c.expectSubscriptions(sub("a", 0))
		n.expectQueues("cqos0 60000ms [a]")

		// The first connection has outlived its takeover, and must leave the new session alone.
		n.open(Options{CleanStart: true, Expiry: 70}).subscribe(sub("a", 0))
		expectResults(t, c.Subscribe(t.Context(), []wire.Subscription{sub("d", 0)}), "404")
		expectResults(t, c.Unsubscribe(t.Context(), []string{"a"}), "404+")
		if got := describeError(c.SetExpiry(t.Context(), 0)); got != "404" {
			t.Errorf("SetExpiry returned %s", got)
		}
		c.close()
		n.expectQueues("cqos0 70000ms [a]")
	})
}

func TestExclusiveQueueOfAnotherConnectionIsReplaced(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		old := n.open(Options{CleanStart: true}).subscribe(sub("old", 1))
		c := n.open(Options{Expiry: 60})
		if c.present {
			t.Error("a session that ends with its connection was resumed")
		}
		c.subscribe(sub("new", 1))
		old.close()
		n.expectQueues("cqos1 60000ms [new]")
	})
}

func TestExpiry(t *testing.T) {
	for name, c := range map[string]struct {
		first, resumed, disconnect uint32
		lifetime                   time.Duration // 0 means forever
	}{
		"unchanged":             {60, 60, 60, time.Minute},
		"raised by CONNECT":     {60, 120, 120, 2 * time.Minute},
		"lowered by CONNECT":    {NeverExpires, 5, 5, 5 * time.Second},
		"raised by DISCONNECT":  {60, 60, NeverExpires, 0},
		"lowered by DISCONNECT": {60, 60, 1, time.Second},
		"beyond x-expires":      {60, NeverExpires - 1, NeverExpires - 1, 0},
	} {
		for _, variant := range []string{"running", "restarted", "new policy"} {
			t.Run(name+", "+variant, func(t *testing.T) {
				withNode(t, func(t *testing.T, n *node) {
					n.open(Options{Expiry: c.first, Quorum: true}).subscribe(sub("a", 0), sub("b", 1)).close()
					s := n.open(Options{Expiry: c.resumed})
					n.must(s.SetExpiry(t.Context(), c.disconnect))
					if s.close(); variant == "restarted" {
						n.restart()
					} else if variant == "new policy" {
						n.define(`{"policies": [{"vhost": "/", "name": "p", "pattern": "^mqtt-",
							"definition": {"max-length": 9}}]}`)
					}
					if c.lifetime == 0 {
						advance(time.Hour)
						n.expectQueues("cqos0 [a]", "cqos1 quorum [b]")
						return
					}
					advance(c.lifetime - 100*time.Millisecond)
					ms := c.lifetime.Milliseconds()
					n.expectQueues(fmt.Sprintf("cqos0 %dms [a]", ms), fmt.Sprintf("cqos1 quorum %dms [b]", ms))
					advance(200 * time.Millisecond)
					n.expectQueues()
				})
			})
		}
	}
}

func TestPersistentSessionEndsWithItsConnection(t *testing.T) {
	for name, end := range map[string]func(n *node) *client{
		"CONNECT": func(n *node) *client { return n.open(Options{}) },
		"DISCONNECT": func(n *node) *client {
			c := n.open(Options{Expiry: 60})
			n.must(c.SetExpiry(n.t.Context(), 0))
			return c
		},
	} {
		for variant, finish := range map[string]func(*client){
			"closed":  (*client).close,
			"crashed": func(c *client) { c.n.restart(); advance(connectionExpires + time.Second) },
			"crashed and reconnects": func(c *client) {
				c.n.restart()
				c.n.open(Options{Expiry: 60}).expectSubscriptions()
			},
		} {
			t.Run(name+", "+variant, func(t *testing.T) {
				withNode(t, func(t *testing.T, n *node) {
					n.open(Options{Expiry: 60}).subscribe(sub("a", 1)).close()
					c := end(n).subscribe(sub("b", 0))
					c.expectSubscriptions(sub("a", 1), sub("b", 0))
					finish(c)
					n.expectQueues()
				})
			})
		}
	}
}

func TestPoliciesApply(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		n.define(`{"policies": [{"vhost": "/", "name": "p", "pattern": "^mqtt-", "definition": {"expires": 5000}}]}`)
		n.open(Options{Expiry: 60}).subscribe(sub("$share/g/a", 1)).close()
		n.open(Options{Expiry: 70}).close()
		advance(6 * time.Second)
		n.expectQueues()
	})
}

func TestPermissions(t *testing.T) {
	const own, x, group = "^mqtt-subscription-c", `^amq\.topic$`, "^mqtt-share-g-"
	const queues, all = own + "|" + group, own + "|" + group + "|" + x
	for _, c := range []struct {
		lacks, configure, write, read, topics string
		subscribe, resume, cleanStart         string
	}{
		{"nothing", queues, queues, all, `^a\.\*$`, "ok ok", "ok", "ok"},
		{"configure on its queue", group, queues, all, ".*", "403 403", "ok", "403"},
		{"write on its queue", queues, group, all, ".*", "403 403", "ok", "ok"},
		{"read on its queue", queues, queues, group + "|" + x, ".*", "403 403", "403", "ok"},
		{"read on the exchange", queues, queues, queues, ".*", "403 403", "403", "ok"},
		{"the topic", queues, queues, all, `^(\$share|b)`, "403 403", "403", "ok"},
		{"configure on the group", own, queues, all, ".*", "ok 403", "ok", "ok"},
		{"write on the group", queues, own, all, ".*", "ok 403", "ok", "ok"},
		{"read on the group", queues, queues, own + "|" + x, ".*", "ok 403", "403", "ok"},
	} {
		t.Run("lacks "+c.lacks, func(t *testing.T) {
			withNode(t, func(t *testing.T, n *node) {
				n.addUser(c.configure, c.write, c.read, c.topics)
				subs := []wire.Subscription{sub("a/+", 1), sub("$share/g/a/+", 1)}
				s, err := n.tryOpen("limited", Options{})
				n.must(err)
				expectResults(t, s.Subscribe(t.Context(), subs), c.subscribe)
				if c.subscribe == "403 403" {
					n.expectQueues()
				}
				s.close()

				n.open(Options{Expiry: 60}).subscribe(subs...).close()
				if _, err := n.tryOpen("limited", Options{Expiry: 70}); describeError(err) != c.resume {
					t.Errorf("resuming returned %v, want %s", err, c.resume)
				} else if err != nil {
					n.expectQueues("cqos1 60000ms [$share.g.a.* a.*]", "group g 60000ms [a.*]")
				}
				if _, err := n.tryOpen("limited", Options{CleanStart: true}); describeError(err) != c.cleanStart {
					t.Errorf("a clean start returned %v, want %s", err, c.cleanStart)
				}
			})
		})
	}
}

func TestUnsubscribeNeedsPermissions(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		n.addUser(".*", ".*", ".*", ".*")
		c, err := n.tryOpen("limited", Options{Expiry: 60})
		n.must(err)
		c.subscribe(sub("a", 0), sub("b", 1), sub("c", 1))
		n.addUser(".*", "qos1$", ".*", "^[ab]$")
		expectResults(t, c.Subscribe(t.Context(), []wire.Subscription{sub("a", 1)}), "403+")
		expectResults(t, c.Unsubscribe(t.Context(), []string{"a", "b", "c"}), "403+ ok+ 403+")
		n.expectQueues("cqos0 60000ms [a]", "cqos1 60000ms [c]")
	})
}

func TestGroupLastsAsLongAsItsMembers(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		const filter = "$share/g/a/#"
		n.open(Options{ClientID: "z", CleanStart: true}).subscribe(sub("#", 1)) // matches the memberships' key
		const z = "zqos1 exclusive [#]"
		clean := n.open(Options{ClientID: "a", CleanStart: true}).subscribe(sub(filter, 0))
		const a = "aqos0 rabbit_mqtt_qos0_queue exclusive [$share.g.a.#]"
		n.expectQueues(a, "group g 300000ms [a.#]", z)
		forever := n.open(Options{ClientID: "b", Expiry: NeverExpires}).subscribe(sub(filter, 1))
		short := n.open(Options{Expiry: 600}).subscribe(sub(filter, 1))
		n.expectQueues(a, "bqos1 [$share.g.a.#]", "cqos1 600000ms [$share.g.a.#]", "group g [a.#]", z)
		name := clean.Subscriptions()[0].Queue
		for _, c := range []*client{clean, forever, short} {
			if got := c.Queues()[1]; got != (Queue{Name: name, Shared: true}) || c.Subscriptions()[0].Key != "a.#" {
				t.Errorf("got %+v for %+v", got, c.Subscriptions())
			}
		}
		forever.unsubscribe(filter)
		n.expectQueues(a, "bqos1 []", "cqos1 600000ms [$share.g.a.#]", "group g 600000ms [a.#]", z)
		n.open(Options{CleanStart: true})
		n.expectQueues(a, "bqos1 []", "group g 300000ms [a.#]", z)
		clean.close()
		n.expectQueues("bqos1 []", "group g 1000ms []", z)

		ended, _ := n.Views.Queue("/", name)
		forever.subscribe(sub(filter, 1))
		if now, _ := n.Views.Queue("/", name); now.ID == ended.ID {
			t.Error("a new group got the queue, and so the messages, of an ended one")
		}
		n.expectQueues("bqos1 [$share.g.a.#]", "group g [a.#]", z)
		forever.unsubscribe(filter)
		advance(2 * endedGroupExpires)
		n.expectQueues("bqos1 []", z)
	})
}

// failingHost is a cluster that keeps all queues on this node, but can report the host of one as down.
type failingHost struct {
	broker.Cluster
	downQueue string
}

func (*failingHost) Remote(*meta.Queue) queue.Remote { return nil }
func (*failingHost) IsLocal(*meta.Queue) bool        { return true }
func (*failingHost) NodeID() uint64                  { return 1 }
func (*failingHost) OlderNodes() []string            { return nil }
func (c *failingHost) IsHomeDown(q *meta.Queue) bool { return q.Name == c.downQueue }

func (*failingHost) Place(*meta.Queue, broker.Placement, func() map[uint64]int) {}

// A connection can end before it learns that the group's queue has cancelled its consumer.
func TestUnavailableGroupOutlastsItsLastMember(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		cluster := new(failingHost)
		n.cluster = cluster
		n.restart()
		c := n.open(Options{CleanStart: true}).subscribe(sub("$share/g/a", 1))
		cluster.downQueue = c.Subscriptions()[0].Queue
		c.close()
		n.expectQueues("group g 300000ms [a]")
	})
}

func TestResumeReplacesADeletedGroupQueue(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		c := n.open(Options{Expiry: 60}).subscribe(sub("$share/g/a", 1))
		deleted := make(chan error, 1)
		c.bs.DeleteQueue(&broker.QueueDelete{Queue: c.Subscriptions()[0].Queue},
			func(_ int, err error) { deleted <- err })
		n.must(<-deleted)
		c.close()
		n.open(Options{Expiry: 60}).expectSubscriptions(sub("$share/g/a", 1))
		n.expectQueues("cqos1 60000ms [$share.g.a]", "group g 60000ms [a]")
	})
}

func TestLongestNames(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		group := "$share/" + strings.Repeat("é", 122)
		c := n.open(Options{ClientID: strings.Repeat("c", 233), Expiry: 60})
		c.subscribe(sub(group+"1/a", 1), sub(group+"2/a", 1), sub(group+"1/.", 1), sub(group+"1//", 1))
		names := map[string]bool{}
		for _, q := range c.Queues() {
			names[q.Name] = true
			if len(q.Name) > 255 || !utf8.ValidString(q.Name) {
				t.Errorf("invalid queue name %q", q.Name)
			}
		}
		if len(names) != 5 {
			t.Errorf("got %d queues, want one for the session and one for each filter", len(names))
		}
	})
}

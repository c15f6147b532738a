package mqtt

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// topicsUntilClose disconnects, and returns the topics that the client has received.
func topicsUntilClose(c *mqtttest.Client) (got []string) {
	pass(0)
	c.Send(mqtttest.Packet{Type: mqtttest.Disconnect})
	for _, p := range c.ExpectClose() {
		got = append(got, p.Topic)
	}
	return got
}

// A session with many subscriptions has an index, and one with a few scans them.
func TestMessagesMatchByTopic(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	path := func(levels ...string) string {
		all := make([]string, 1+r.IntN(3))
		for i := range all {
			all[i] = levels[r.IntN(len(levels))]
		}
		return strings.Join(all, "/")
	}
	levels := []string{"a", "b", "a.b", "b.", ".", "*", "*.a", "a.*", "spBv1.0"}
	for _, mapping := range []topic.Mapping{{}, {Sparkplug: true}, {Strict: true}} {
		settings := Settings{StrictTopics: mapping.Strict, Sparkplug: mapping.Sparkplug, Prefetch: 1000}
		withNode(t, settings, func(n *testNode) {
			filters := map[*mqtttest.Client][]string{}
			for i := range 40 {
				c := n.connect(v311, fmt.Sprint(i))
				for range 1 + i/36*25 {
					filter := path(append(levels, "+", "+", "+")...) + []string{"", "", "/#"}[r.IntN(3)]
					c.Subscribe(filter, 1)
					filters[c] = append(filters[c], filter)
				}
			}
			pub, want := n.connect(v311, "pub"), map[*mqtttest.Client][]string{}
			for range 300 {
				name := path(levels...)
				if mapping.Sparkplug && name == "spBv1.0" { // RabbitMQ's mapping needs a second level
					name += "/a"
				}
				pub.Publish(mqtttest.Packet{Topic: name})
				for c, all := range filters {
					if slices.ContainsFunc(all, func(f string) bool { return topic.Matches(f, []byte(name)) }) {
						want[c] = append(want[c], name)
					}
				}
			}
			for c, all := range filters {
				if got := topicsUntilClose(c); !slices.Equal(got, want[c]) {
					t.Errorf("%+v: %q got %q, want %q", mapping, all, got, want[c])
				}
			}
		})
	}
}

func TestDottedTopicsReachStoredSessionsAndOtherBindings(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c := n.dial(v5).Connect(resumeFor(3600))
		c.Subscribe("hosts/+/status", 1)
		c.Subscribe("inbox/ann/#", 1)
		c.Disconnect()
		n.bind("by-key", "inbox.ann.#", nil)
		n.bind("one-word", "hosts.*.status", nil)
		pub := n.dial(v5).Connect(mqtttest.Packet{ClientID: "pub", Will: &mqtttest.Packet{Topic: "hosts/a.b/status", QoS: 1,
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, 5)}},
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 60)}})
		for _, name := range []string{"hosts/db.example/status", "hosts/db/example.status", "inbox/ann.lee/pay"} {
			pub.Publish(mqtttest.Packet{Topic: name, QoS: 1})
		}
		pub.Close()
		pass(time.Minute)
		got := fmt.Sprint(n.messages(sessionQueue), n.messages("by-key"), n.messages("one-word"))
		if got += fmt.Sprint(topicsUntilClose(n.dial(v5).Connect(resumeFor(3600)))); got !=
			"2 1 0[hosts/db.example/status hosts/a.b/status]" {
			t.Errorf("got %s", got)
		}
	})
}

func TestStarsInLevelsTakeNoExponentialTime(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c, name := n.connect(v311, "c"), strings.Repeat("*.*/", 60)+"a"
		c.Subscribe(strings.Repeat("+/", 120)+"b", 1)
		c.Subscribe(name, 1)
		if c.Publish(mqtttest.Packet{Topic: name}); !slices.Equal(topicsUntilClose(c), []string{name}) {
			t.Error("the message has not arrived once")
		}
	})
}

func TestADotDoesNotEndALevelInTopicPermissions(t *testing.T) {
	for _, tc := range []struct {
		user, pattern, name string
		allowed             bool
	}{
		{"ann", `^inbox\.{username}\.`, "inbox/ann/pay", true},
		{"ann", `^inbox\.{username}\.`, "inbox/ann/report.v2.pdf", true},
		{"ann", `^inbox\.{username}\.`, "inbox/ann.lee/pay", false},
		{"ann", `^inbox\.{username}\.`, "inbox/ann..lee/pay", false},
		{"ann", `^inbox\.ann\.[a-z.]+$`, "inbox/ann.lee/pay", false},
		{"ann.lee", `^inbox\.{username}\..*`, "inbox/ann.lee/report.pdf", true},
		{"ann", `^hosts\..*\.example\.com\.`, "hosts/a.b.example.com/up", true},
		{"ann", `^v1\.[0-9]+\.`, "v1.2/x", true},
		{"ann", `^sensors\.`, "sensors.temperature", true},
	} {
		withNode(t, Settings{StayConnected: true}, func(n *testNode) {
			_, err := n.broker.Import(n.t.Context(), fmt.Appendf(nil, `{"users": [{"name": %[1]q, "password": "x", "tags": []}],
				"permissions": [{"user": %[1]q, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
				"topic_permissions": [{"user": %[1]q, "vhost": "/", "exchange": "amq.topic", "write": %[2]q, "read": %[2]q}]}`,
				tc.user, tc.pattern))
			n.must(err)
			n.bind("all", "#", nil)
			connect := connectAs(tc.user, true, 0)
			connect.Will = &mqtttest.Packet{Topic: tc.name}
			c := n.dial(v5).Connect(connect)
			c.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: tc.name})
			c.Send(mqtttest.Packet{Type: mqtttest.Subscribe, ID: 1, Filters: []mqtttest.Filter{{Topic: "$share/g/" + tc.name}}})
			refused := wire.Code(c.Expect(mqtttest.Suback).Codes[0]) == wire.NotAuthorized
			c.Close()
			if pass(time.Second); refused == tc.allowed || n.messages("all") != map[bool]int{true: 2}[tc.allowed] {
				t.Errorf("%+v: subscription refused: %t; %d messages", tc, refused, n.messages("all"))
			}
		})
	}
}

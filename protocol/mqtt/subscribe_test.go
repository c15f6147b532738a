package mqtt

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// retainNumbered retains a message with QoS 1 on each of the topics r/0 to r/count-1.
func retainNumbered(c *mqtttest.Client, count int) {
	var packets []mqtttest.Packet
	for i := range count {
		packets = append(packets, mqtttest.Packet{Type: mqtttest.Publish, ID: c.NextID(), Topic: numbered(i), QoS: 1,
			Retain: true, Payload: "old"})
	}
	c.Send(packets...)
	for range count {
		c.Expect(mqtttest.Puback)
	}
}

func numbered(i int) string { return "r/" + strconv.Itoa(i) }

func filterPacket(t mqtttest.Type, id int, filter string, qos byte) mqtttest.Packet {
	return mqtttest.Packet{Type: t, ID: uint16(id), Filters: []mqtttest.Filter{{Topic: filter, QoS: qos}}}
}

func expectNothing(t *testing.T, c *mqtttest.Client) {
	t.Helper()
	pass(0)
	c.Send(mqtttest.Packet{Type: mqtttest.Pingreq})
	if p := c.Next(); p.Type != mqtttest.Pingresp {
		t.Fatalf("unexpected %v", p)
	}
}

func TestLiveMessagesWhileRetainedOnesAwaitAcks(t *testing.T) {
	for pause, want := range map[time.Duration]int{3 * time.Second: 600, 2 * retainedAckPatience: 200} {
		withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
			pub, c := n.connect(v311, "pub"), n.connect(v311, "c")
			c.Subscribe("live", 0)
			c.Subscribe("+/1", 0)
			retainNumbered(pub, 2)
			c.Receive()
			c.Subscribe("r/+", 1)
			first := c.Expect(mqtttest.Publish)
			publishNumbered(pub, "live", 600)
			if got := len(receiveUntil(n.t, c, 599)); got != 600 {
				t.Errorf("received %d of the 600 messages of another topic", got)
			}

			publishNumbered(pub, "r/1", 600)
			pass(pause)
			expectNothing(n.t, c)
			if got := n.messages("mqtt-subscription-cqos0"); got != want {
				t.Errorf("%d messages wait after %v, want %d", got, pause, want)
			}
			if c.Ack(first); c.Receive().Payload != "old" {
				t.Error("a live message has overtaken the retained message of its topic")
			}
		})
	}
}

func TestEachSubscribeGetsItsRetainedMessages(t *testing.T) {
	for topics, repeats := range map[int]int{2: 3000, 1001: 3} { // one page, and two
		withNode(t, Settings{}, func(n *testNode) {
			c := n.connect(v311, "c")
			retainNumbered(c, topics)
			c.Send(slices.Repeat([]mqtttest.Packet{filterPacket(mqtttest.Subscribe, 1, "r/+", 1)}, repeats)...)
			for range repeats {
				c.Expect(mqtttest.Suback)
			}
			counts := map[string]int{}
			for range topics * repeats {
				counts[c.Receive().Topic]++
			}
			for name, count := range counts {
				if count != repeats {
					n.t.Fatalf("%s arrived %d times, want %d", name, count, repeats)
				}
			}
			expectNothing(n.t, c)
		})
	}
}

func TestUnsubscribeCancelsRetainedMessages(t *testing.T) {
	withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
		c := n.connect(v311, "c")
		retainNumbered(c, 7)
		for i := range 6 {
			c.Subscribe(numbered(i), 1)
		}
		c.Unsubscribe("r/3", "r/1", "r/5")
		c.Subscribe("r/6", 1)
		for i := 0; i <= 6; i += 2 {
			if p := c.Receive(); p.Topic != numbered(i) {
				t.Errorf("got %v, want %s", p, numbered(i))
			}
		}
		expectNothing(n.t, c)
	})
}

func TestPipelinedSubscribesEndAtAnInvalidOne(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c := n.connect(v5, "c")
		c.Send(filterPacket(mqtttest.Subscribe, 1, "a", 0), filterPacket(mqtttest.Subscribe, 2, "b", 1),
			filterPacket(mqtttest.Subscribe, 3, "#/c", 1), filterPacket(mqtttest.Subscribe, 4, "d", 1))
		if got := c.ExpectClose(); len(got) != 3 || got[1].ID != 2 || got[1].Codes[0] != 1 || got[2].Code != 0x8F {
			t.Errorf("got %v, want two SUBACKs and DISCONNECT", got)
		}
	})
}

//tier:slow
func TestManySubscriptions(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		const count = 4000 // their retained messages exceed a page
		connect := mqtttest.Packet{ClientID: "hub",
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 60)}}
		id := func(i int) mqtttest.Properties {
			return mqtttest.Properties{mqtttest.Int(mqtttest.SubscriptionID, uint32(i+1))}
		}
		pub, c := n.connect(v311, "pub"), n.dial(v5).Connect(connect)
		expect := func(i int, want mqtttest.Properties) {
			if p := c.Receive(); p.Topic != numbered(i) || fmt.Sprint(p.Properties) != fmt.Sprint(want) {
				n.t.Fatalf("got %v, want %s with %v", p, numbered(i), want)
			}
		}
		retainNumbered(pub, count)
		var subscribes, unsubscribes []mqtttest.Packet
		for i := range count {
			p := filterPacket(mqtttest.Subscribe, i+1, numbered(i), byte(i%2))
			p.Properties = id(i)
			if subscribes = append(subscribes, p); i%99 != 0 {
				unsubscribes = append(unsubscribes, filterPacket(mqtttest.Unsubscribe, i+1, numbered(i), 0))
			}
		}
		c.Send(subscribes...)
		for i := range count {
			if p := c.Expect(mqtttest.Suback); int(p.ID) != i+1 || int(p.Codes[0]) != i%2 {
				n.t.Fatalf("subscription %d got %v", i, p)
			}
		}
		for i := range count {
			expect(i, id(i))
		}
		c.Disconnect()

		c = n.dial(v311).Connect(mqtttest.Packet{ClientID: "hub"}) // it would have made other bindings
		c.Send(unsubscribes[:100]...)
		c.Ping()
		c.Close()
		c = n.dial(v5).Connect(connect)
		c.Send(unsubscribes...)
		for i := range unsubscribes {
			if p := c.Expect(mqtttest.Unsuback); (p.Codes[0] != 0) != (i < 100) {
				n.t.Fatalf("UNSUBSCRIBE %d got %v", i, p)
			}
		}
		for i := range count {
			if pub.Publish(mqtttest.Packet{Topic: numbered(i)}); i%99 == 0 {
				expect(i, id(i))
			}
		}

		c.TrySubscribe(id(7), mqtttest.Filter{Topic: "+/0", RetainHandling: 2})
		c.TrySubscribe(id(8), mqtttest.Filter{Topic: "+/0", RetainHandling: 2})
		pub.Publish(mqtttest.Packet{Topic: "r/0"})
		expect(0, append(id(0), id(8)...))
		c.Unsubscribe("+/0", "r/0")
		c.TrySubscribe(id(9), mqtttest.Filter{Topic: "$share/g/r/0"})
		pub.Publish(mqtttest.Packet{Topic: "r/0"})
		expect(0, id(9))
		expectNothing(n.t, c)
	})
}

func TestSubscriptionLimitOfAVirtualHost(t *testing.T) {
	withNode(t, Settings{MaxSubscriptionsPerVHost: 2}, func(n *testNode) {
		offline, c := n.dial(v311).Connect(mqtttest.Packet{ClientID: "offline"}), n.connect(v5, "c")
		offline.Subscribe("a", 1)
		offline.Disconnect()
		codes := c.TrySubscribe(nil, mqtttest.Filter{Topic: "a"}, mqtttest.Filter{Topic: "b"},
			mqtttest.Filter{Topic: "a", QoS: 1})
		if !bytes.Equal(codes, []byte{0, 0x97, 1}) {
			t.Errorf("got the codes % X, want only the second filter refused", codes)
		}
		n.connect(v311, "offline")
		c.Subscribe("b", 0)
	})
}

func TestSubscriptionsStayWithinTheShareOfTheirVHost(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		ledger := n.broker.Budgets.Quotas
		ledger.SetWatermark(64 << 10)
		c, accepted := n.connect(v5, "c"), 0
		for accepted < 1000 && c.TrySubscribe(nil, mqtttest.Filter{Topic: strconv.Itoa(accepted)})[0] != 0x97 {
			accepted++
		}
		used := ledger.Used(quota.MQTTSubscriptions, "/")
		if accepted < 10 || used > ledger.Limit(quota.MQTTSubscriptions) {
			t.Errorf("%d subscriptions use %d bytes", accepted, used)
		}
		c.Subscribe("0", 0) // exists
		c.Disconnect()
		n.connect(v5, "c") // waits for the end of the session
		if used := ledger.Used(quota.MQTTSubscriptions, "/"); used != 0 {
			t.Errorf("%d bytes are left", used)
		}
	})
}

func TestBridge(t *testing.T) {
	for _, v := range []mqtttest.Version{3, v311} {
		withNode(t, Settings{}, func(n *testNode) {
			pub := n.connect(v311, "pub")
			for i, bridge := range []bool{true, true, false} {
				c := n.dial(v)
				c.Send(mqtttest.Packet{Type: mqtttest.Connect, ClientID: "edge", Bridge: bridge})
				if c.Expect(mqtttest.Connack); i == 0 {
					c.Subscribe("a", 1)
					c.Subscribe("$share/g/b", 1)
				}
				c.Publish(mqtttest.Packet{Topic: "a", QoS: 1, Retain: true, Payload: "own"})
				pub.Publish(mqtttest.Packet{Topic: "a", QoS: 1, Retain: true, Payload: "other"})
				if p := c.Receive(); p.Retain != bridge || (p.Payload == "other") != bridge {
					t.Errorf("connection %d of %s got %v", i, v, p)
				}
				c.Ping()
				c.Close()
			}
		})
	}
}

func TestSessionDoesNotExpireDuringALongSubscribe(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c := n.dial(v5).Connect(mqtttest.Packet{ClientID: "c",
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 1)}})
		n.meta.delay.Store(int64(400 * time.Millisecond))
		filters := make([]mqtttest.Filter, 1000)
		for i := range filters {
			filters[i].Topic = numbered(i)
		}
		if code := slices.Max(c.TrySubscribe(nil, filters...)); code != 0 {
			t.Errorf("got the code %#x", code)
		}
	})
}

func TestPipelinedSubscribesShareAMetadataChange(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c := n.dial(v311).Connect(mqtttest.Packet{ClientID: "c"})
		n.meta.delay.Store(int64(time.Millisecond))
		var packets []mqtttest.Packet
		for _, kind := range []mqtttest.Type{mqtttest.Subscribe, mqtttest.Unsubscribe} {
			for i := range 100 {
				packets = append(packets, filterPacket(kind, len(packets)+1, numbered(i), 0))
			}
		}
		start := time.Now()
		c.Send(packets...)
		if c.Ping(); time.Since(start) > 4*time.Millisecond {
			t.Errorf("200 packets took %d changes", time.Since(start).Milliseconds())
		}
	})
}

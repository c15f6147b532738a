package mqtt

import (
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func TestDeliveredTopic(t *testing.T) {
	for _, tc := range []struct {
		filter, topic, key string // of an MQTT or an AMQP publisher
		want, wantStrict   string // "" means no delivery
	}{
		{filter: "a/b", topic: "a/b", want: "a/b", wantStrict: "a/b"},
		{filter: "a.b", topic: "a.b", want: "a.b", wantStrict: "a.b"},
		{filter: "#", topic: "v1.2/x", want: "v1.2/x", wantStrict: "v1.2/x"},
		{filter: "a/b", topic: "a.b"},
		{filter: "a.b", topic: "a/b"},
		{filter: "+/x", topic: "v1.2/x", want: "v1.2/x", wantStrict: "v1.2/x"},
		{filter: "a/*", topic: "a/b"},
		{filter: "a/*", topic: "a/*", want: "a/*", wantStrict: "a/*"},
		{filter: "#", topic: "$SYS/a"},
		{filter: "$SYS/#", topic: "$SYS/a", want: "$SYS/a", wantStrict: "$SYS/a"},
		{filter: "$share/g/a", topic: "$share/g/a"},
		{filter: "$share/g/+/x", topic: "v1.2/x", want: "v1.2/x", wantStrict: "v1.2/x"},
		{filter: "$share/g/v1.2/x", topic: "v1.2/x", want: "v1.2/x", wantStrict: "v1.2/x"},
		{filter: "$share/g/v1.2/x", topic: "v1/2/x"},
		{filter: "$share/g/v1/#", topic: "v1.2/x"},
		{filter: "a.b", key: "a.b", want: "a/b"},
		{filter: "a/+", key: "a.b", want: "a/b", wantStrict: "a/b"},
		{filter: "#", key: "a.#", want: "a/_", wantStrict: "a/_"},
		{filter: "#", key: "a.\xff", want: "a/_", wantStrict: "a/_"},
		{filter: "#", key: "", want: "_", wantStrict: "_"},
	} {
		for strict, want := range map[bool]string{false: tc.want, true: tc.wantStrict} {
			withNode(t, Settings{StrictTopics: strict}, func(n *testNode) {
				c := n.connect(v311, "c")
				if c.Subscribe(tc.filter, 1); tc.topic != "" {
					c.Publish(mqtttest.Packet{Topic: tc.topic, QoS: 1})
				} else {
					n.publishAMQP(tc.key, "")
				}
				pass(0)
				c.Send(mqtttest.Packet{Type: mqtttest.Disconnect})
				got := ""
				for _, p := range c.ExpectClose() {
					got += p.Topic
				}
				if got != want {
					t.Errorf("%+v, strict=%t: got %q", tc, strict, got)
				}
			})
		}
	}
}

func TestMessagesWithoutAckAreSettled(t *testing.T) {
	withNode(t, Settings{Prefetch: 2}, func(n *testNode) {
		c := n.connect(v311, "c")
		c.Subscribe("a", 1)
		publishNumbered(n.connect(v311, "pub"), "a", 50)
		if got := len(receiveUntil(n.t, c, 49)); got != 50 || n.messages("mqtt-subscription-cqos1") != 0 {
			t.Errorf("received %d of 50 messages; %d are still queued", got, n.messages("mqtt-subscription-cqos1"))
		}
	})
}

func TestQueuesShareTheWindowFairly(t *testing.T) {
	withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
		c, pub := n.connect(v311, "c"), n.connect(v311, "pub")
		c.Subscribe("busy", 1)
		c.Subscribe("$share/g/quiet", 1)
		for range 100 {
			pub.Publish(mqtttest.Packet{Topic: "busy", QoS: 1})
		}
		pub.Publish(mqtttest.Packet{Topic: "quiet", QoS: 1})
		var topics []string
		for range 101 {
			topics = append(topics, c.Receive().Topic)
		}
		if i := slices.Index(topics, "quiet"); i != 1 {
			t.Errorf("the message of the second queue came at position %d", i)
		}
	})
}

func TestRetainedMessagesPrecedeLiveOnes(t *testing.T) {
	for qos := range byte(2) {
		withNode(t, Settings{}, func(n *testNode) {
			pub, c := n.connect(v311, "pub"), n.connect(v311, "c")
			const count = 600 // more than the output buffer holds
			for i := range count {
				pub.Publish(mqtttest.Packet{Topic: "a/" + strconv.Itoa(i), QoS: 1, Retain: true,
					Payload: strings.Repeat("x", 4096)})
			}
			c.Subscribe("a/+", qos)
			pub.Publish(mqtttest.Packet{Topic: "a/live", QoS: 1})
			for i := range count + 1 {
				if p := c.Receive(); p.Retain != (i < count) {
					n.t.Fatalf("message %d has the topic %s and retain=%t", i, p.Topic, p.Retain)
				}
			}
		})
	}
}

func TestMessageRetainedAfterSubackArrivesOnce(t *testing.T) {
	withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
		pub, c := n.connect(v311, "pub"), n.connect(v311, "c")
		for _, name := range []string{"old/1", "old/2"} { // they fill the window, which delays the second filter
			pub.Publish(mqtttest.Packet{Topic: name, QoS: 1, Retain: true, Payload: "x"})
		}
		c.TrySubscribe(nil, mqtttest.Filter{Topic: "old/+", QoS: 1}, mqtttest.Filter{Topic: "new", QoS: 1})
		pub.Publish(mqtttest.Packet{Topic: "new", QoS: 1, Retain: true, Payload: "x"})
		c.Receive()
		c.Receive()
		if p := c.Receive(); p.Topic != "new" || p.Retain {
			t.Errorf("got %v, want the live message", p)
		}
	})
}

func TestPacketIDsSkipThoseInUse(t *testing.T) {
	var f flights
	held := []uint16{f.add(flight{}), f.add(flight{})}
	for i := range 3 * maxPacketID {
		id := f.add(flight{})
		if id == 0 || slices.Contains(held, id) {
			t.Fatalf("delivery %d got the packet ID %d while %v are in use", i, id, held)
		}
		if i%50000 == 0 {
			held = append(held, id)
		} else {
			f.remove(f.find(id))
		}
	}
	if f.len() != len(held) {
		t.Errorf("%d deliveries are in flight, want %d", f.len(), len(held))
	}
}

func TestSubscribersShareLargeRetainedPayloads(t *testing.T) {
	withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
		const size, subscribers = 2 << 20, 20
		pub, payload := n.connect(v311, "pub"), strings.Repeat("x", size)
		pub.Publish(mqtttest.Packet{Topic: "a/1", QoS: 1, Retain: true, Payload: "small"})
		pub.Publish(mqtttest.Packet{Topic: "a/2", QoS: 1, Retain: true, Payload: payload})
		before := heap()
		var clients []*mqtttest.Client
		for i := range subscribers {
			c := n.connect(v311, strconv.Itoa(i))
			c.Subscribe("a/+", byte(i%2)) // the payload waits in the output buffer, or for the window
			clients = append(clients, c)
		}
		pass(0)
		if grown := heap() - before; grown > subscribers*size/4 {
			t.Errorf("%d subscribers hold %d bytes for a payload of %d", subscribers, grown, size)
		}
		pub.Publish(mqtttest.Packet{Topic: "a/2", QoS: 1, Retain: true, Payload: "y" + payload[1:]})
		late := n.connect(v311, "late")
		late.Subscribe("a/2", 0)
		if late.Receive().Payload != "y"+payload[1:] {
			t.Error("a new subscriber got the replaced payload")
		}
		for _, c := range clients[:2] {
			if c.Receive().Payload != "small" || c.Receive().Payload != payload {
				t.Error("a subscriber got the wrong payloads")
			}
		}
	})
}

func TestTopicAliasDoesNotMakeAMessageTooLarge(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		p := mqtttest.Packet{Type: mqtttest.Publish, Topic: "topic", Payload: strings.Repeat("x", 100)}
		c := n.dial(v5).Connect(mqtttest.Packet{ClientID: "c", CleanStart: true, Properties: mqtttest.Properties{
			mqtttest.Int(mqtttest.TopicAliasMaximum, 1),
			mqtttest.Int(mqtttest.MaxPacketSize, uint32(len(p.Encode(v5))))}})
		c.Subscribe("topic", 0)
		c.Send(p, mqtttest.Packet{Type: mqtttest.Publish, Topic: "topic"})
		if c.Receive().Payload != p.Payload {
			t.Error("a message of the maximum size was dropped")
		}
	})
}

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestRetainedPagesShareABudget(t *testing.T) {
	for size, count := range map[int]int{4000: 250, 500_000: 2} {
		withNode(t, Settings{Prefetch: 1}, func(n *testNode) {
			n.broker.Budgets.SetWatermark(16 << 20)
			pub, clients := n.connect(v311, "pub"), make([]*mqtttest.Client, 20)
			name := func(client, i int) string { return fmt.Sprintf("%d/%03d", client, i) }
			for k := range clients {
				for i := range count {
					pub.Publish(mqtttest.Packet{Topic: name(k, i), QoS: 1, Retain: true,
						Payload: name(k, i) + strings.Repeat("x", size*min(i, 1))})
				}
				clients[k] = n.connect(v311, strconv.Itoa(k))
			}
			before := heap()
			for k, c := range clients {
				c.Subscribe(strconv.Itoa(k)+"/#", 1)
			}
			if pass(0); heap()-before > 4<<20 {
				t.Errorf("waiting messages of %d bytes take %d bytes, with a budget of 1 MiB", size, heap()-before)
			}
			for _, k := range []int{len(clients) - 1, 0} {
				for i := range count {
					if got := clients[k].Receive().Topic; got != name(k, i) {
						n.t.Fatalf("got %s, want %s", got, name(k, i))
					}
				}
			}
		})
	}
}

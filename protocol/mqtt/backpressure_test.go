package mqtt

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// publishNumbered publishes messages of 4 KiB with QoS 0, whose payloads begin with their numbers.
func publishNumbered(c *mqtttest.Client, topic string, count int) {
	for i := range count {
		c.Publish(mqtttest.Packet{Topic: topic, Payload: strconv.Itoa(i) + strings.Repeat(" ", 4096)})
	}
	c.Ping()
}

// receiveUntil returns the numbers of the messages up to last.
func receiveUntil(t *testing.T, c *mqtttest.Client, last int) (numbers []int) {
	for previous := -1; previous != last; {
		i, _ := strconv.Atoi(strings.TrimSpace(c.Receive().Payload))
		if i <= previous {
			t.Fatalf("message %d follows message %d", i, previous)
		}
		numbers, previous = append(numbers, i), i
	}
	return numbers
}

func TestSlowSubscriberLosesOldestMessages(t *testing.T) {
	withNode(t, Settings{MailboxLimit: 20}, func(n *testNode) {
		sub := n.connect(v311, "sub")
		sub.Subscribe("a", 0)
		publishNumbered(n.connect(v311, "pub"), "a", 1000)
		pass(3 * backlogInterval)
		if got := n.messages("mqtt-subscription-subqos0"); got != 20 {
			t.Errorf("%d messages wait for a client that does not read, want 20", got)
		}
		numbers := receiveUntil(n.t, sub, 999)
		if len(numbers) > 500 || numbers[len(numbers)-20] != 980 {
			t.Errorf("received %v, want the buffered ones and the last 20", numbers)
		}
	})
}

func TestNoMessageIsDroppedWithoutNeed(t *testing.T) {
	for name, tc := range map[string]struct {
		limit      int
		persistent bool
		pause      time.Duration
	}{
		"burst":              {20, false, backlogInterval / 2},
		"no limit":           {-1, false, 20 * time.Second},
		"persistent session": {20, true, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, Settings{MailboxLimit: tc.limit}, func(n *testNode) {
				sub := n.dial(v311).Connect(mqtttest.Packet{ClientID: "sub", CleanStart: !tc.persistent})
				sub.Subscribe("a", 0)
				pub := n.connect(v311, "pub")
				for range 3 {
					publishNumbered(pub, "a", 600)
					pass(tc.pause)
					if got := len(receiveUntil(n.t, sub, 599)); got != 600 {
						n.t.Fatalf("received %d of 600 messages", got)
					}
					pass(3 * backlogInterval)
				}
			})
		})
	}
}

func TestClientThatStopsReadingIsClosed(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("wills", "will", nil)
		sub := n.dial(v311).Connect(mqtttest.Packet{ClientID: "sub", CleanStart: true,
			Will: &mqtttest.Packet{Topic: "will"}})
		sub.Subscribe("a", 0)
		publishNumbered(n.connect(v311, "pub"), "a", 400)
		if pass(50 * time.Second); n.messages("wills") != 0 {
			t.Error("the client was closed too early")
		}
		if pass(20 * time.Second); n.messages("wills") != 1 || n.messages("mqtt-subscription-subqos0") != -1 {
			t.Error("the client was not closed")
		}
	})
}

func TestAlarmBlocksOnlyPublishes(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("out", "b", nil)
		c := n.dial(v5).Connect(mqtttest.Packet{ClientID: "c", CleanStart: true, KeepAlive: 10})
		c.Subscribe("a", 1)
		c.Publish(mqtttest.Packet{Topic: "a", QoS: 1})
		delivery := c.Expect(mqtttest.Publish)

		n.broker.Alarms.Force(broker.DiskAlarm, true)
		c.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "b", QoS: 1, ID: 7})
		c.Ack(delivery)
		c.Ping()
		if in, out := n.messages("mqtt-subscription-cqos1"), n.messages("out"); in != 0 || out != 0 {
			t.Errorf("during the alarm, %d deliveries are unacknowledged and %d messages were published", in, out)
		}

		// Once the reader has stopped, the client cannot ping, and must not be closed for that.
		big := mqtttest.Packet{Type: mqtttest.Publish, Topic: "b", Payload: strings.Repeat("x", 40<<10)}
		c.Send(big, big)
		pass(time.Minute)
		n.broker.Alarms.Force(broker.DiskAlarm, false)
		if ack := c.Expect(mqtttest.Puback); ack.ID != 7 || n.messages("out") != 3 {
			t.Errorf("after the alarm: %v, and %d of 3 messages", ack, n.messages("out"))
		}
	})
}

func TestParkedPublishesContinueWithoutInput(t *testing.T) {
	for _, disconnect := range []bool{false, true} {
		withNode(t, Settings{}, func(n *testNode) {
			n.bind("out", "b", nil)
			c := n.connect(v311, "c")
			n.broker.Alarms.Force(broker.DiskAlarm, true)
			if c.Publish(mqtttest.Packet{Topic: "b"}); disconnect {
				c.Send(mqtttest.Packet{Type: mqtttest.Disconnect})
				c.Close()
			}
			pass(time.Minute)
			n.broker.Alarms.Force(broker.DiskAlarm, false)
			if got := n.messages("out"); got != 1 {
				t.Errorf("disconnect=%t: %d messages after the alarm, want 1", disconnect, got)
			}
		})
	}
}

func TestRefusedPublish(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("full", "a", message.Table{{Name: "x-max-length", Value: int64(0)},
			{Name: "x-overflow", Value: "reject-publish"}})
		c := n.connect(v5, "new")
		for qos := byte(1); qos <= 2; qos++ {
			if code := c.TryPublish(mqtttest.Packet{Topic: "a", QoS: qos}); code != 0x83 {
				t.Errorf("QoS %d got the code %#x, want 0x83", qos, code)
			}
		}

		c = n.connect(v311, "old")
		start := time.Now()
		c.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "a", QoS: 1, ID: 1},
			mqtttest.Packet{Type: mqtttest.Publish, Topic: "b", QoS: 1, ID: 2})
		if got := c.ExpectClose(); len(got) != 1 || got[0].ID != 2 || time.Since(start) != refusalDelay {
			t.Errorf("got %v and a close after %v; want only the second PUBACK", got, time.Since(start))
		}
	})
}

func TestLargePacketsShareTheBudget(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("out", "a", nil)
		n.broker.Budgets.SetWatermark(1)
		big := mqtttest.Packet{Type: mqtttest.Publish, Topic: "a", Payload: strings.Repeat("x", 200<<10)}.Encode(v5)
		var stuck []*mqtttest.Client
		for _, id := range []string{"within the budget", "exempt"} {
			c := n.connect(v5, id)
			c.SendRaw(big[:100])
			stuck = append(stuck, c)
			pass(time.Second)
		}
		c := n.connect(v5, "waiting")
		c.Timeout = time.Hour
		start := time.Now()
		c.SendRaw(big)
		if n.messages("out") != 1 || time.Since(start) != time.Minute {
			t.Errorf("%d messages after %v, want one after the timeout", n.messages("out"), time.Since(start))
		}
		stuck[1].ExpectDisconnect(0x97)
	})
}

func TestPubrelDoesNotOvertakeParkedDuplicate(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.bind("out", "b", nil)
		c, p := n.connect(v311, "c"), mqtttest.Packet{Type: mqtttest.Publish, Topic: "b", QoS: 2, ID: 7}
		c.Send(p)
		c.Expect(mqtttest.Pubrec)
		n.broker.Alarms.Force(broker.DiskAlarm, true)
		p.Dup = true
		c.Send(p, mqtttest.Packet{Type: mqtttest.Pubrel, ID: 7})
		pass(time.Second)
		n.broker.Alarms.Force(broker.DiskAlarm, false)
		if c.Expect(mqtttest.Pubcomp); n.messages("out") != 1 {
			t.Errorf("the message was published %d times", n.messages("out"))
		}
	})
}

func TestParkedPublishesCountInBudget(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		n.broker.Budgets.SetWatermark(8 * 4096)
		c := n.connect(v311, "c")
		n.broker.Alarms.Force(broker.DiskAlarm, true)
		c.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "b", Payload: strings.Repeat("x", 4096)})
		if pass(0); !n.broker.Budgets.BlockedPublishes.Exhausted() {
			t.Error("a blocked publish does not count in the budget")
		}
	})
}

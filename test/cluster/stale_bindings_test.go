package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// topicPublisher connects a client. Its function publishes to amq.topic, and reports whether that was confirmed.
type topicPublisher struct {
	name    string
	connect func(t *testing.T, n *node) (publish func() bool)
}

var topicPublishers = []topicPublisher{
	{"empty body", amqpPublisher(0)},
	{"small body", amqpPublisher(10)},
	{"large body", amqpPublisher(300_000)},
	{"transaction", func(t *testing.T, n *node) func() bool {
		ch := n.open()
		return func() bool {
			return errors.Join(ch.Tx(), ch.Channel.Publish("amq.topic", "k", false, false, amqp.Publishing{}),
				ch.TxCommit()) == nil
		}
	}},
	{"AMQP 1.0", func(t *testing.T, n *node) func() bool {
		l := n.sender("/exchanges/amq.topic/k")
		return func() bool { return l.Publish(numberedMessages(1, 1)...) == nil }
	}},
	{"MQTT", func(t *testing.T, n *node) func() bool {
		c := n.cleanMQTT5()
		return func() bool { return c.TryPublish(mqtttest.Packet{Topic: "k", QoS: 1}) < 0x80 }
	}},
	{"STOMP", stompPublisher(false)},
	{"STOMP transaction", stompPublisher(true)},
	{"HTTP", func(t *testing.T, n *node) func() bool {
		return func() bool {
			_, err := n.Request(http.MethodPost, ":15672/api/exchanges/%2F/amq.topic/publish",
				`{"properties":{},"routing_key":"k","payload":"m","payload_encoding":"string"}`)
			return err == nil
		}
	}},
}

func connectTopicPublishers(t *testing.T, n *node) (publishes []func() bool) {
	for _, p := range topicPublishers {
		publishes = append(publishes, p.connect(t, n))
	}
	return publishes
}

func amqpPublisher(size int) func(*testing.T, *node) func() bool {
	return func(t *testing.T, n *node) func() bool {
		ch := n.open()
		return func() bool { return publishToTopic(t, ch, size).Wait() }
	}
}

func publishToTopic(t *testing.T, ch *client.Channel, size int) *amqp.DeferredConfirmation {
	t.Helper()
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	confirm, err := ch.PublishWithDeferredConfirm("amq.topic", "k", false, false, amqp.Publishing{Body: make([]byte, size)})
	if err != nil {
		t.Fatal(err)
	}
	return confirm
}

func stompPublisher(inTransaction bool) func(*testing.T, *node) func() bool {
	return func(t *testing.T, n *node) func() bool {
		c := stomptest.Dial(t, n.ClientIP()+":61613").Connect()
		return func() bool {
			if inTransaction {
				c.Send("BEGIN", "", "transaction:t")
				c.Send("SEND", "m", "destination:/topic/k", "transaction:t")
				c.Send("COMMIT", "", "transaction:t", "receipt:r")
			} else {
				c.Send("SEND", "m", "destination:/topic/k", "receipt:r")
			}
			f, err := c.ReadFrame()
			return err == nil && f.Command == "RECEIPT"
		}
	}
}

// bindUnreplicated declares a queue that only this node has, and that receives all messages of amq.topic.
func (n *node) bindUnreplicated(queue string) {
	n.put("policies/%2f/"+queue, `{"pattern":"^`+queue+`$","definition":{"ha-mode":"exactly","ha-params":1}}`)
	n.bindToTopic(queue, "#", nil)
}

func expectReadyCount(t *testing.T, ch *client.Channel, queue string, want int) {
	t.Helper()
	if got, _ := ch.Ready(queue); got != want {
		t.Errorf("queue %s has %d messages, want %d", queue, got, want)
	}
}

// A node that catches up in time routes the held message by the binding that it had missed.
func TestPublishWaitsForBindings(t *testing.T) { testcluster.Run(t, testPublishWaitsForBindings) }

func testPublishWaitsForBindings(t *testing.T) {
	nodes := startClusterWith(t, 3, allClientsConfig)
	awaitVoters(t, nodes)
	nodes[2].bindUnreplicated("old")
	majority := nodes[0].open()
	for _, p := range topicPublishers {
		publish := p.connect(t, nodes[2])
		majority.Declare(p.name, true, nil)
		nodes[2].Partition()
		majority.Bind(p.name, "#", "amq.topic")
		var healed sync.WaitGroup
		healed.Go(func() {
			time.Sleep(time.Second)
			nodes[2].Heal()
		})
		if !publish() {
			t.Errorf("%s: no confirm after a short partition", p.name)
		}
		healed.Wait()
		expectReadyCount(t, majority, p.name, 1)
		time.Sleep(5 * time.Second) // until the majority waits for the node again
	}
}

func TestMinorityRefusesMessagesForExchanges(t *testing.T) {
	testcluster.Run(t, testMinorityRefusesMessagesForExchanges)
}

func testMinorityRefusesMessagesForExchanges(t *testing.T) {
	nodes := startClusterWith(t, 3, allClientsConfig)
	awaitVoters(t, nodes)
	n := nodes[2]
	n.bindUnreplicated("old")
	publishes := connectTopicPublishers(t, n)
	conn, err := client.Dial(n.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var held, other *amqp.Channel
	for _, ch := range []**amqp.Channel{&held, &other} {
		if *ch, err = conn.Channel(); err != nil || (*ch).Confirm(false) != nil {
			t.Fatal("no channel:", err)
		}
	}
	device := n.cleanMQTT5()
	n.Partition()
	time.Sleep(2 * time.Second)

	refused, err := held.PublishWithDeferredConfirm("amq.topic", "k", false, false, amqp.Publishing{})
	if err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	confirm, err := other.PublishWithDeferredConfirm("", "old", false, false, amqp.Publishing{})
	if err != nil || !confirm.Wait() || time.Since(start) > 5*time.Second {
		t.Errorf("the default exchange on another channel has not confirmed after %v (%v)", time.Since(start), err)
	}
	if refused.Wait() {
		t.Error("a message for an exchange was confirmed")
	}
	for i, publish := range publishes {
		if publish() {
			t.Errorf("%s: confirmed", topicPublishers[i].name)
		}
	}
	ch := n.open()
	expectReadyCount(t, ch, "old", 1)

	// A client that wants no confirm is served with the known bindings, even after a message that wanted one.
	ch.Send("amq.topic", "k", amqp.Publishing{})
	device.TryPublish(mqtttest.Packet{Topic: "k", QoS: 1})
	device.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "k"})
	stomptest.Dial(t, n.ClientIP()+":61613").Connect().Send("SEND", "m", "destination:/topic/k")
	eventually(t, "the three unconfirmed messages arrive", func() bool { count, _ := ch.Ready("old"); return count == 4 })

	n.Heal()
	eventually(t, "the node confirms again", func() bool { return confirms(t, ch, "amq.topic", "k") })
}

// Each node stops once, so that one of them is the leader of the metadata. Bindings change meanwhile.
func TestMetadataElectionNacksNothing(t *testing.T) {
	testcluster.Run(t, testMetadataElectionNacksNothing)
}

func testMetadataElectionNacksNothing(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	for i, frozen := range nodes {
		binder, ch := nodes[(i+1)%3].open(), nodes[(i+2)%3].open()
		ch.Temporary("amq.topic", "k")
		var binding sync.WaitGroup
		binding.Go(func() { // a bind may fail with the leader, and close its connection
			for key := 0; key < 60 && binder.ExchangeBind("amq.fanout", fmt.Sprint(i, key), "amq.topic", false, nil) == nil; {
				key++
			}
		})
		time.Sleep(100 * time.Millisecond)
		frozen.Freeze()
		for range 100 {
			if !publishToTopic(t, ch, 1).Wait() {
				t.Fatalf("a nack while node %d is frozen", i)
			}
			time.Sleep(100 * time.Millisecond)
		}
		binding.Wait()
		ch.Close()
		frozen.Thaw()
		time.Sleep(10 * time.Second)
	}
}

// No change commits without one of two voters, so its bindings are complete, also after a restart.
func TestSurvivorOfTwoKeepsRouting(t *testing.T) {
	for survivor := range 2 {
		testcluster.RunCase(t, fmt.Sprint(survivor), func(t *testing.T) {
			nodes := startClusterWith(t, 2, allClientsConfig)
			awaitVoters(t, nodes)
			n := nodes[survivor]
			n.bindUnreplicated("old")
			n.open().Declare("expiring", true, amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": "amq.topic"})
			publishes := connectTopicPublishers(t, n)
			time.Sleep(time.Second)
			nodes[1-survivor].Kill()
			time.Sleep(20 * time.Second)
			for i, publish := range publishes {
				if !publish() {
					t.Errorf("%s: no confirm", topicPublishers[i].name)
				}
			}
			ch := n.open()
			ch.Publish("expiring", amqp.Persistent, "m")
			eventually(t, "the dead letter arrives", func() bool {
				count, _ := ch.Ready("old")
				return count == len(topicPublishers)+1
			})
			if out, _ := n.CLI("doctor", "--data-dir", n.Dir()); strings.Contains(out, "may lack bindings") {
				t.Errorf("the doctor says:\n%s", out)
			}
			n.Stop()
			n.Start()
			if !confirms(t, n.open(), "amq.topic", "k") {
				t.Error("no confirm after a restart")
			}
		})
	}
}

// The shovel's source and the known queue are both on the partitioned node.
func TestShovelWaitsForBindings(t *testing.T) { testcluster.Run(t, testShovelWaitsForBindings) }

func testShovelWaitsForBindings(t *testing.T) {
	nodes := startClusterWith(t, 3, allClientsConfig)
	awaitVoters(t, nodes)
	n := nodes[2]
	n.bindUnreplicated("old")
	n.put("policies/%2f/source", `{"pattern":"^source$","definition":{"ha-mode":"exactly","ha-params":1}}`)
	ch, majority := n.open(), nodes[0].open()
	ch.Declare("source", true, nil)
	majority.Declare("new", true, nil)
	n.setLink("shovel", "s", object{"src-uri": "amqp://", "src-queue": "source", "dest-uri": "amqp://",
		"dest-exchange": "amq.topic", "dest-exchange-key": "k"})
	if owner := n.awaitLinks("running", "s")["s"]; owner != n.name(2) {
		t.Fatalf("the shovel runs on %s", owner)
	}
	n.Partition()
	majority.Bind("new", "#", "amq.topic")
	ch.Publish("source", amqp.Persistent, "m")
	time.Sleep(30 * time.Second)
	n.Heal()
	eventually(t, "the message reaches the new queue", func() bool { count, _ := majority.Ready("new"); return count == 1 })
	expectReadyCount(t, ch, "old", 1)
}

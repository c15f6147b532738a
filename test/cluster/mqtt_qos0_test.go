package cluster

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const panelQueue = "mqtt-subscription-panelqos0"

var qos0DropsMetric = regexp.MustCompile(`maxlen_total\{queue_type="rabbit_mqtt_qos0_queue".*\} (\d+)`)

func (n *node) qos0Drops() int {
	n.t.Helper()
	match := qos0DropsMetric.FindSubmatch(n.get(":15692/metrics"))
	if match == nil {
		n.t.Fatal("the metric of dropped QoS 0 messages is missing")
	}
	count, _ := strconv.Atoi(string(match[1]))
	return count
}

// leavePanel stores an offline session that receives "plant" with QoS 0 and "orders" with QoS 1.
func (n *node) leavePanel() {
	c := n.connectMQTT5(persistentConnect("panel", 600))
	c.Subscribe("plant", 0, mqtttest.Int(mqtttest.SubscriptionID, 7))
	c.Subscribe("orders", 1)
	c.Disconnect()
}

// expectNoWait fails if f takes about as long as the detection of a failure.
func expectNoWait(t *testing.T, f func()) {
	t.Helper()
	start := time.Now()
	if f(); time.Since(start) > 2*time.Second {
		t.Errorf("the publishers waited for %v", time.Since(start))
	}
}

// nodeOutages take a node away, and return the function that brings it back.
var nodeOutages = map[string]func(*node) (end func()){
	"stop":      func(n *node) func() { n.Stop(); return func() { n.Start() } },
	"kill":      func(n *node) func() { n.Kill(); return func() { n.Start() } },
	"freeze":    func(n *node) func() { n.Freeze(); return n.Thaw },
	"partition": func(n *node) func() { n.Partition(); return n.Heal },
}

func TestMQTTQoS0QueueIsUnavailable(t *testing.T) {
	for name, outage := range nodeOutages {
		testcluster.RunCase(t, name, func(t *testing.T) { testMQTTQoS0QueueIsUnavailable(t, 2, outage) })
	}
	testcluster.RunCase(t, "moved", func(t *testing.T) { testMQTTQoS0QueueIsUnavailable(t, 0, nodeOutages["kill"]) })
}

// The session is created on nodes[first], and its qos0 queue is on nodes[2] when that node fails.
func testMQTTQoS0QueueIsUnavailable(t *testing.T, first int, outage func(*node) func()) {
	nodes := startClusterWith(t, 3, singleCopies+quorumSessionConfig)
	awaitVoters(t, nodes)
	nodes[first].leavePanel()
	nodes[0].awaitVoterCount("mqtt-subscription-panelqos1", 3)
	nodes[2].cleanMQTT5().Subscribe("plant", 0)
	meter, reader, confirms := nodes[0].cleanMQTT5(), nodes[1].cleanMQTT5(), nodes[0].open()
	publish := func(topic, payload string) { meter.Publish(mqtttest.Packet{Topic: topic, Payload: payload, QoS: 1}) }
	publish("orders", "backlog")
	if first != 2 {
		nodes[0].startMove(panelQueue, nodes[2].name(2))
		eventually(t, "the move ends", func() bool {
			expectNoWait(t, func() { publish("plant", "moving") })
			return nodes[0].moveStatus(panelQueue).MovingTo == ""
		})
	}
	reader.Subscribe("plant", 0)
	confirms.Declare("expiring", true, amqp.Table{"x-queue-type": "quorum", "x-message-ttl": 0,
		"x-dead-letter-exchange": "amq.topic", "x-dead-letter-routing-key": "plant",
		"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"})
	nodes[0].awaitVoterCount("expiring", 3)
	tx := client.OpenOn(t, confirms.Connection)
	if err := errors.Join(tx.Tx(), confirms.Confirm(false)); err != nil {
		t.Fatal(err)
	}

	end := outage(nodes[2])
	expectNoWait(t, func() {
		publish("plant", "mqtt")
		confirms.PublishTo("amq.topic", "plant", false,
			amqp.Publishing{Body: []byte("confirm")})
		tx.Send("amq.topic", "plant", amqp.Publishing{Body: []byte("tx")})
		if err := tx.TxCommit(); err != nil {
			t.Fatal(err)
		}
		expectPayloads(t, reader, "mqtt", "confirm", "tx")
		for _, body := range []string{"dead", "waits for the first dead letter"} {
			confirms.Publish("expiring", amqp.Persistent, body)
			expectPayloads(t, reader, body)
		}
	})

	panel := nodes[1].resumeSession("panel", 600)
	expectPayloads(t, panel, "backlog")
	publish("plant", "resumed")
	if p := panel.Receive(); p.Payload != "resumed" || p.Properties.Get(mqtttest.SubscriptionID).Int != 7 {
		t.Fatalf("got %v", p)
	}
	eventually(t, "the drops are counted", func() bool { return nodes[0].qos0Drops() >= 5 })
	end()
	awaitSameDefinitions(t, nodes)
	successor := nodes[2].resumeSession("panel", 600)
	panel.ExpectClose()
	nodes[2].publishMQTT("plant", "returned")
	expectPayloads(t, successor, "returned")
}

func TestMQTTClientOfLostMovedQueueIsDisconnected(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, singleCopies+sessionConfig)
		awaitVoters(t, nodes)
		nodes[0].leavePanel()
		nodes[0].startMove(panelQueue, nodes[2].name(2))
		eventually(t, "the move ends", func() bool { return nodes[0].moveStatus(panelQueue).MovingTo == "" })
		panel := nodes[1].resumeSession("panel", 600)
		nodes[2].Kill()
		time.Sleep(10 * time.Second)
		panel.ExpectClose()
		panel = nodes[1].resumeSession("panel", 600)
		nodes[0].publishMQTT("plant", "resumed")
		expectPayloads(t, panel, "resumed")
	})
}

func TestMQTTQoS0SubscriptionsSurviveAForgottenNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, quorumSessionConfig)
		awaitVoters(t, nodes)
		nodes[2].leavePanel()
		nodes[0].awaitVoterCount("mqtt-subscription-panelqos1", 3)
		nodes[2].Stop()
		nodes[2].forgetThrough(nodes[0])
		panel := nodes[1].resumeSession("panel", 600)
		nodes[0].publishMQTT("plant", "resumed")
		expectPayloads(t, panel, "resumed")
	})
}

func TestMQTTSessionEndsWithItsDeletedQueues(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := startClusterWith(t, 2, sessionConfig)[0]
		n.leavePanel()
		n.deleteByAPI("queues/%2f/"+panelQueue, "")
		n.deleteByAPI("queues/%2f/mqtt-subscription-panelqos1", "")
		if n.connectMQTT5(persistentConnect("panel", 600)).Connack.SessionPresent {
			t.Error("the session is present without its subscriptions")
		}
	})
}

func TestMQTTQoS0BurstPassesAStalledNode(t *testing.T) {
	testcluster.Run(t, testMQTTQoS0BurstPassesAStalledNode)
}

func testMQTTQoS0BurstPassesAStalledNode(t *testing.T) {
	nodes := startClusterWith(t, 3, sessionConfig)
	awaitVoters(t, nodes)
	nodes[2].cleanMQTT5().Subscribe("plant/#", 0)
	meter, reader := nodes[0].cleanMQTT5(), nodes[1].cleanMQTT5()
	reader.Subscribe("plant/meter", 0)
	nodes[2].Freeze()
	defer nodes[2].Thaw()
	expectNoWait(t, func() {
		picture := strings.Repeat("x", 1<<20)
		for range 34 {
			meter.Publish(mqtttest.Packet{Topic: "plant/camera", Payload: picture, QoS: 1})
		}
	})
	burst := make([]mqtttest.Packet, 2000)
	for i := range burst {
		burst[i] = mqtttest.Packet{Type: mqtttest.Publish, Topic: "plant/meter", Payload: strconv.Itoa(i)}
	}
	meter.Send(burst...)
	for _, p := range burst {
		expectPayloads(t, reader, p.Payload)
	}
	meter.Ping()
	if got, want := nodes[0].qos0Drops(), 2+len(burst); got != want {
		t.Errorf("%d messages were dropped, want the %d after the first 32 MiB", got, want)
	}
}

func TestMQTTFullQoS0Queue(t *testing.T) { testcluster.Run(t, testMQTTFullQoS0Queue) }

func testMQTTFullQoS0Queue(t *testing.T) {
	nodes := startClusterWith(t, 2, sessionConfig)
	nodes[0].put("policies/%2f/short", `{"pattern":"","definition":{"max-length":1,"overflow":"reject-publish"}}`)
	nodes[0].leavePanel()
	nodes[0].publishMQTT("plant", "kept", "dropped")
	nodes[1].publishMQTT("plant", "dropped")
	eventually(t, "the drops are counted", func() bool { return nodes[0].qos0Drops()+nodes[1].qos0Drops() == 2 })
	expectPayloads(t, nodes[1].resumeSession("panel", 600), "kept")

	ch, c := nodes[0].open(), nodes[1].cleanMQTT5()
	for name, arguments := range map[string]amqp.Table{
		"sensors-qos0":                nil,
		"mqtt-subscription-qos0":      nil,
		"mqtt-subscription-aqos0qos1": nil,
		"mqtt-subscription-bqos0":     quorumType,
		"mqtt-subscription-cqos0":     {"x-message-ttl": 600_000},
	} {
		ch.Declare(name, true, arguments)
		ch.Bind(name, name, "amq.topic")
		p := mqtttest.Packet{Topic: name, QoS: 1}
		if max(c.TryPublish(p), c.TryPublish(p), c.TryPublish(p)) < 0x80 {
			t.Errorf("the full queue %s has refused nothing, although it is not a qos0 queue", name)
		}
	}
}

func TestMQTTSessionOutlastsAMoveAndItsForgottenNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, singleCopies+sessionConfig)
		awaitVoters(t, nodes)
		nodes[2].leavePanel()
		panel := nodes[1].resumeSession("panel", 600)
		time.Sleep(11 * time.Second) // longer than a consumer waits for a leader
		// The consumer is without a leader for as long as the conversion of its queue takes.
		restore := nodes[2].DelaySyncs(nodes[2].Process(), 400*time.Millisecond)
		nodes[0].startMove(panelQueue, nodes[0].name(0))
		eventually(t, "the move ends", func() bool { return nodes[0].moveStatus(panelQueue).MovingTo == "" })
		restore()
		nodes[0].publishMQTT("plant", "moved")
		expectPayloads(t, panel, "moved")
		panel.Disconnect()

		nodes[2].Stop()
		nodes[2].forgetThrough(nodes[0])
		panel = nodes[1].resumeSession("panel", 600)
		nodes[0].publishMQTT("orders", "resumed")
		expectPayloads(t, panel, "resumed")
	})
}

func TestRedriveToFullQoS0QueuesNeedsAnotherTarget(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, singleCopies+sessionConfig)
		nodes[0].put("policies/%2f/short",
			`{"pattern":"qos0","definition":{"max-length":1,"overflow":"reject-publish"}}`)
		nodes[0].bindToTopic(panelQueue, "plant", nil)
		nodes[1].bindToTopic("mqtt-subscription-remoteqos0", "plant", nil)
		ch := nodes[0].open()
		ch.Declare("source", true, nil)
		ch.Publish("source", amqp.Persistent, "m")
		nodes[0].publishMQTT("plant", "fills the queues")
		redrive := func(want string) {
			const path = ":15672/api/leveret/queues/%2f/source/redrive"
			const body = `{"to": {"exchange": "amq.topic", "routing_key": "plant"}}`
			if _, err := nodes[0].Request("POST", path, body); err != nil {
				t.Fatal(err)
			}
			eventually(t, want, func() bool { return strings.Contains(string(nodes[0].get(path)), want) })
		}
		redrive(`"refused":1`)
		nodes[1].bindToTopic("target", "plant", nil)
		redrive(`"moved":1`)
		if left, moved := len(ch.Drain("source")), len(ch.Drain("target")); left != 0 || moved != 1 {
			t.Errorf("the source has %d messages and the target %d", left, moved)
		}
	})
}

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const allClientsConfig = "enabled_plugins = rabbitmq_stream,leveret_kafka,rabbitmq_mqtt,rabbitmq_stomp," +
	linkPlugins + "\nstream.listeners.tcp.default = 0.0.0.0:5552\nmqtt.listeners.tcp.default = 0.0.0.0:1883\n" +
	"stomp.listeners.tcp.default = 0.0.0.0:61613\n"

// clientKind is one way to use a queue.
type clientKind struct {
	name, label string // label is the protocol in metrics
	queue       string // empty for the stream "q"; otherwise use creates it
	forwards    bool   // the consumer publishes to the virtual host "away"
	// use publishes one message with a confirm, and attaches one consumer that receives it.
	use func(t *testing.T, n *node) (stop func())
}

var clientKinds = []clientKind{
	{name: "AMQP 0-9-1", label: "amqp091", use: func(t *testing.T, n *node) func() {
		ch := n.open()
		ch.Publish("q", amqp.Persistent, "m")
		ch.Prefetch(1)
		ch.Subscribe("q", "", false, amqp.Table{"x-stream-offset": "first"})
		return func() { ch.Close() }
	}},
	{name: "AMQP 1.0", label: "amqp10", use: func(t *testing.T, n *node) func() {
		l := n.receiver("q")
		l.expectNothing()
		l.Grant(1)
		n.sender("/queues/q").publish(numberedMessages(1, 1)...)
		return l.Detach
	}},
	{name: "MQTT", label: "mqtt50", queue: "mqtt-subscription-cqos1", use: func(t *testing.T, n *node) func() {
		c := n.connectMQTT5(persistentConnect("c", 600))
		c.Subscribe("a", 1)
		n.cleanMQTT5().Publish(mqtttest.Packet{Topic: "a", QoS: 1})
		return c.Close
	}},
	{name: "STOMP", label: "amqp091", use: func(t *testing.T, n *node) func() {
		c := stomptest.Dial(t, n.ClientIP()+":61613").Connect()
		c.Do("SEND", "m", "destination:/amq/queue/q")
		c.Send("SUBSCRIBE", "", "id:0", "destination:/amq/queue/q", "ack:client", "prefetch-count:1",
			"x-stream-offset:first")
		return func() { c.Send("UNSUBSCRIBE", "", "id:0") }
	}},
	{name: "stream protocol", label: "stream", use: func(t *testing.T, n *node) func() {
		c, err := streams.Dial(t.Context(), n.streamAddress())
		p, dialErr := streams.Dial(t.Context(), n.streamAddress())
		if err = cmp.Or(err, dialErr); err == nil {
			t.Cleanup(p.Close)
			err = cmp.Or(p.DeclarePublisher("q", ""), c.Subscribe(1, "q", 0), p.Publish(1, []byte("m")))
		}
		if err != nil {
			t.Fatal(err)
		}
		return c.Close
	}},
	{name: "Kafka", label: "kafka", use: useKafka()},
	{name: "Kafka group", label: "kafka", use: useKafka(kgo.ConsumerGroup("g"))},
	{name: "shovel", label: "amqp091", forwards: true, use: func(t *testing.T, n *node) func() {
		n.open().Publish("q", amqp.Persistent, "m")
		n.put("queues/away/out", `{"durable":true}`)
		n.setLink("shovel", "s", object{"src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp:///away",
			"dest-queue": "out", "src-consumer-args": object{"x-stream-offset": "first"}})
		return func() { n.deleteShovel("s") }
	}},
	{name: "federation", label: "amqp091", queue: "f", forwards: true, use: func(t *testing.T, n *node) func() {
		n.open().Declare("f", true, nil)
		n.open().Publish("f", amqp.Persistent, "m")
		n.put("parameters/federation-upstream/away/u", `{"value":{"uri":"amqp:///%2F"}}`)
		n.put("policies/away/f", `{"pattern":"^f$","apply-to":"queues","definition":{"federation-upstream":"u"}}`)
		ch := client.Open(t, strings.TrimSuffix(n.URL(), "/")+"/away")
		ch.Declare("f", true, nil)
		ch.Deliveries("f", true)
		return func() { ch.Close() }
	}},
}

func useKafka(options ...kgo.Opt) func(*testing.T, *node) func() {
	return func(t *testing.T, n *node) func() {
		c := newKafkaClient(t, []string{n.ClientIP() + ":9092"}, append(options, kgo.ConsumeTopics("q"))...)
		err := cmp.Or(c.ProduceSync(t.Context(), &kgo.Record{Topic: "q"}).FirstErr(), c.PollFetches(t.Context()).Err())
		if err != nil {
			t.Fatal(err)
		}
		var polling sync.WaitGroup
		t.Cleanup(polling.Wait)
		polling.Go(func() {
			for t.Context().Err() == nil && !c.PollFetches(t.Context()).IsClientClosed() {
			}
		})
		return c.Close
	}
}

// TestEveryKindOfClientIsKnown checks that no guard, count, list, total or diagnosis omits a protocol or link.
func TestEveryKindOfClientIsKnown(t *testing.T) {
	for _, k := range clientKinds {
		t.Run(k.name+"/standalone", func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
				n.appendConfig(allClientsConfig)
				listenForKafka(n)
				n.Start()
				k.check(t, []*node{n})
			})
		})
		t.Run(k.name+"/cluster", func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				nodes, _ := startKafkaCluster(t, allClientsConfig)
				k.check(t, nodes)
			})
		})
	}
}

// check connects the client to the last node, while the first one leads the stream.
func (k clientKind) check(t *testing.T, nodes []*node) {
	last := nodes[len(nodes)-1]
	last.put("vhosts/away", "{}")
	nodes[0].open().Declare("q", true, amqp.Table{"x-queue-type": "stream"})
	k.queue = cmp.Or(k.queue, "q")
	stop := k.use(t, last)
	k.checkTotals(t, nodes)
	k.checkConsumer(t, nodes)
	if len(nodes) > 1 {
		nodes[0].Kill()
		k.checkConsumer(t, nodes[1:])
		nodes[0].Start()
	}
	stop()
	last.awaitResponse(":15672/api/queues/%2F/"+k.queue+"?columns=consumers,consumer_details", `"consumers":0`, "[]")
	eventuallySucceeds(t, func() error {
		_, err := last.open().QueueDelete(k.queue, true, false, false)
		return err
	})
}

func (k clientKind) checkConsumer(t *testing.T, nodes []*node) {
	path := "queues/%2F/" + k.queue
	listed := fmt.Sprintf(`[{"queue":{"name":%q}}]`, k.queue)
	for _, n := range nodes {
		n.awaitResponse(":15672/api/"+path+"?columns=consumers,consumer_details", `"consumers":1,`, "consumer_tag")
		n.awaitResponse(":15672/api/consumers/%2F?columns=queue.name", listed)
		causes := string(n.get(":15672/api/leveret/" + path + "/explain"))
		if strings.Contains(causes, "no_consumers") {
			t.Errorf("the diagnosis is %s", causes)
		}
		output, _ := n.CLI("ctl", "list_consumers", "--data-dir", n.Dir())
		expectText(t, output, "\n"+k.queue+"\t")
		if _, err := n.open().QueueDelete(k.queue, true, false,
			false); client.ReplyCode(err) != amqp.PreconditionFailed {
			t.Fatalf("deleting the queue with if-unused: %v, want 406", err)
		}
	}
}

func (k clientKind) checkTotals(t *testing.T, nodes []*node) {
	published, consumed := 1, 1 // each publisher and each consumer has one message
	if k.forwards {
		published++
	}
	if k.name == "federation" { // the link runs only while the downstream queue has a consumer
		consumed++
	}
	for _, n := range nodes {
		n.awaitResponse(":15672/api/vhosts/%2F", `"publish":1,`, `"confirm":1,`, `"deliver_get":1,`)
		n.awaitResponse(":15672/api/overview", fmt.Sprintf(`"publish":%d,`, published),
			fmt.Sprintf(`"deliver_get":%d,`, consumed), fmt.Sprintf(`"consumers":%d}`, consumed))
	}
	eventuallySucceeds(t, func() error {
		sums := map[string]int{}
		for _, n := range nodes {
			for _, m := range metricSample.FindAllStringSubmatch(string(n.get(":15692/metrics")), -1) {
				if value, _ := strconv.Atoi(m[3]); m[2] == "" || strings.Contains(m[2], strconv.Quote(k.label)) {
					sums[m[1]] += value
				}
			}
		}
		for name, want := range map[string]int{
			"consumers": consumed, "global_consumers": consumed, "global_messages_delivered_total": consumed,
			"global_publishers": published, "global_messages_received_total": published,
			"global_messages_confirmed_total": published,
		} {
			if got := sums["rabbitmq_"+name]; got != want {
				return fmt.Errorf("rabbitmq_%s is %d, want %d", name, got, want)
			}
		}
		return nil
	})
}

func TestLagMetricCoversKafkaGroups(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes, seeds := startKafkaCluster(t)
		nodes[0].declareFilled("q", streamWithReplicas(3), 5)
		c := newKafkaClient(t, seeds, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("q"), kgo.DisableAutoCommit())
		if err := c.CommitRecords(t.Context(), c.PollRecords(t.Context(), 1).Records()...); err != nil {
			t.Fatal(err)
		}
		eventually(t, "a node reports the lag of the committed offset", func() bool {
			return slices.ContainsFunc(nodes, func(n *node) bool {
				return strings.Contains(string(n.get(":15692/metrics")), "stream_consumer_max_offset_lag 4\n")
			})
		})
	})
}

func TestDiagnosisKnowsGroupMembersThatDoNotFetch(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes, seeds := startKafkaCluster(t)
		names := []string{"a", "b", "c"} // at most one has its leader on the coordinator's node
		for i, n := range nodes {
			n.declareFilled(names[i], streamWithReplicas(3), 1)
		}
		c := newKafkaClient(t, seeds, kgo.ConsumerGroup("g"), kgo.ConsumeTopics(names...))
		c.PauseFetchTopics(names...)
		nodes[0].awaitResponse(":15672/api/leveret/kafka/groups/%2F/g", `"Stable"`)
		await := func(part string) {
			for _, name := range names {
				nodes[0].awaitResponse(":15672/api/leveret/queues/%2F/"+name+"/explain", part)
			}
		}
		await(`"causes":[]`)
		c.Close()
		await("no_consumers")
	})
}

package cluster

import (
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestDeleteUnavailableQueues checks that queues whose node is down can be deleted and declared
// again, but cannot be deleted with if-empty. It also checks that a mirrored auto-delete queue is
// deleted when it loses its leader and its only consumer together.
func TestDeleteUnavailableQueues(t *testing.T) { testcluster.Run(t, testDeleteUnavailableQueues) }

func testDeleteUnavailableQueues(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	lost, survivor := nodes[2], nodes[0]
	survivor.put("vhosts/other", "")
	survivor.put("permissions/other/guest", `{"configure":".*","write":".*","read":".*"}`)
	survivor.put("policies/%2f/one", `{"pattern":"^mirrored$","definition":{"ha-mode":"exactly","ha-params":1}}`)
	survivor.put("policies/%2f/all", `{"pattern":"^all-","definition":{"ha-mode":"all"}}`)
	single := amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}
	queues := map[string]amqp.Table{"classic": nil, "mirrored": nil, "quorum": single, "stream": streamWithReplicas(1), "all-counted": nil}
	for name, arguments := range queues {
		lost.open().Declare(name, true, arguments)
		publishRange(lost, name, 0, 3)
	}
	lost.put("queues/other/quorum", `{"durable":true,"arguments":{"x-queue-type":"quorum","x-quorum-initial-group-size":1}}`)
	subscriber := lost.open()
	for _, name := range []string{"all-used", "all-never-used"} {
		if _, err := subscriber.QueueDeclare(name, false, true, false, false, nil); err != nil {
			t.Fatal(err)
		}
	}
	subscriber.Deliveries("all-used", false)
	publishRange(lost, "all-used", 0, 1) // the confirm proves that the consumer's registration is committed too
	publishRange(lost, "all-never-used", 0, 1)

	lost.Kill()
	if _, err := survivor.open().QueueDelete("classic", false, true, false); client.ReplyCode(err) != amqp.NotFound {
		t.Errorf("queue.delete with if-empty returned %v, want 404", err)
	}
	if _, err := survivor.Request(http.MethodDelete, ":15672/api/queues/%2f/mirrored", ""); err != nil {
		t.Error(err)
	}
	if output, err := survivor.ctl("delete_queue classic"); err != nil || !strings.Contains(output, "number of messages is unknown") {
		t.Error(err, output)
	}
	if _, err := survivor.Request(http.MethodDelete, ":15672/api/vhosts/other", ""); err != nil {
		t.Error(err)
	}
	for name, want := range map[string]int{"quorum": 0, "stream": 0, "all-counted": 3} {
		if n, err := survivor.open().QueueDelete(name, false, false, false); err != nil || n != want {
			t.Errorf("deleting %s reported %d messages, want %d: %v", name, n, want, err)
		}
	}
	eventually(t, "the abandoned queue is deleted", func() bool { _, exists := survivor.open().Ready("all-used"); return !exists })
	if n, exists := survivor.open().Ready("all-never-used"); n != 1 || !exists {
		t.Errorf("the queue that never had a consumer has %d messages; it exists: %v", n, exists)
	}
	for name, arguments := range queues {
		survivor.open().Declare(name, true, arguments)
	}
	lost.Start()
	for name, arguments := range queues {
		if q := lost.open().Declare(name, true, arguments); q.Messages != 0 {
			t.Errorf("%d messages of the deleted queue %s have reappeared", q.Messages, name)
		}
	}
}

func TestQueueDoesNotExpireInAPartition(t *testing.T) {
	testcluster.Run(t, testQueueDoesNotExpireInAPartition)
}

func testQueueDoesNotExpireInAPartition(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	awaitVoters(t, nodes)
	ch := nodes[2].open()
	ch.Declare("work", true, amqp.Table{"x-expires": 10_000})
	ch.Publish("work", amqp.Persistent, "task")
	nodes[0].open().Deliveries("work", false)
	nodes[2].Partition()
	<-time.After(28 * time.Second)
	ch.Publish("work", amqp.Persistent, "late") // a queue whose deletion is pending would refuse it
	nodes[2].Heal()
	<-time.After(6 * time.Second)
	expectBodies(t, nodes[0].open(), "work", "task late")
	nodes[0].awaitResponse(":15672/api/queues?columns=name", "[]")
}

func TestEveryReaderKeepsAStreamInUse(t *testing.T) {
	testcluster.Run(t, testEveryReaderKeepsAStreamInUse)
}

func testEveryReaderKeepsAStreamInUse(t *testing.T) {
	nodes, seeds := startKafkaCluster(t, "enabled_plugins = rabbitmq_stream,leveret_kafka,rabbitmq_shovel\n")
	subscribeAt := func(n *node) func(string) func() {
		return func(name string) func() {
			c, err := streams.Dial(t.Context(), n.streamAddress())
			if err == nil {
				err = c.Subscribe(1, name, 0)
			}
			if err != nil {
				t.Fatal(err)
			}
			return c.Close
		}
	}
	for name, read := range map[string]func(name string) (stop func()){
		"at-leader":   subscribeAt(nodes[0]),
		"at-follower": subscribeAt(nodes[1]),
		"kafka": func(name string) func() {
			c := newKafkaClient(t, seeds, kgo.ConsumeTopics(name))
			c.PollFetches(t.Context())
			return c.Close
		},
		"amqp10": func(name string) func() {
			l := nodes[1].receiver(name)
			l.expectNothing()
			return func() { l.Detach() }
		},
		"shovel": func(name string) func() {
			const path = "parameters/shovel/%2F/copy"
			nodes[1].put(path, `{"value":{"src-uri":"amqp://","src-queue":"`+name+`","dest-uri":"amqp://",
				"dest-queue":"copy","src-consumer-args":{"x-stream-offset":"first"}}}`)
			nodes[1].awaitResponse(":15672/api/queues?columns=name,messages", `"copy"`)
			nodes[1].awaitResponse(":15672/api/queues/%2F/copy?columns=messages", `"messages":1`)
			return func() { nodes[1].deleteByAPI(path, "") }
		},
	} {
		ch := nodes[0].open()
		ch.Declare(name, true, amqp.Table{"x-queue-type": "stream"})
		ch.Publish(name, amqp.Persistent, "event")
		stop := read(name)
		for i, n := range nodes {
			if _, err := n.open().QueueDelete(name, true, false,
				false); client.ReplyCode(err) != amqp.PreconditionFailed {
				t.Errorf("%s: deleting the stream through node %d: %v, want 406", name, i, err)
			}
		}
		stop()
		eventuallySucceeds(t, func() error {
			_, err := nodes[2].Request(http.MethodDelete, ":15672/api/queues/%2F/"+name+"?if-unused=true", "")
			return err
		})
	}
}

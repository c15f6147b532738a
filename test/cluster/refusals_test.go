package cluster

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// standaloneAndClustered runs a scenario on a standalone node, and on a cluster of one node, whose quorum queues and
// exchange state are in Raft logs.
func standaloneAndClustered(t *testing.T, name, config string, scenario func(*testing.T, *node)) {
	testcluster.RunCase(t, name+"/standalone", func(t *testing.T) {
		n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
		n.Configure(config)
		n.Start()
		scenario(t, n)
	})
	testcluster.RunCase(t, name+"/cluster", func(t *testing.T) { scenario(t, startClusterWith(t, 1, config)[0]) })
}

// declareFull declares a queue that refuses publishes until its message "first" is consumed.
func declareFull(ch *client.Channel, name, kind string) {
	ch.Declare(name, true, amqp.Table{"x-queue-type": kind, "x-max-length": 1, "x-overflow": "reject-publish"})
	ch.Publish(name, amqp.Persistent, "first")
}

func TestRefusedTransaction(t *testing.T) {
	for requeue, config := range map[bool]string{true: "", false: "channel_tx_requeue_on_refusal = false\n"} {
		standaloneAndClustered(t, fmt.Sprint(requeue), config, func(t *testing.T, n *node) {
			ch := n.open()
			declareFull(ch, "results", "quorum")
			ch.Declare("tasks", true, nil)
			ch.Publish("tasks", amqp.Persistent, "task")
			conn, err := client.Dial(n.URL())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			worker := client.OpenOn(t, conn)
			tasks := worker.Subscribe("tasks", "worker", false, nil)
			task := <-tasks
			for _, err := range []error{worker.Cancel("worker", false), worker.Tx(), task.Ack(false),
				worker.Channel.Publish("", "results", false, false, amqp.Publishing{})} {
				if err != nil {
					t.Fatal(err)
				}
			}
			if err := worker.TxCommit(); err == nil || !strings.Contains(err.Error(), "partial tx completion") {
				t.Fatalf("commit: %v", err)
			}
			if requeue {
				expectDeliveries(t, ch, "tasks", "task")
				return
			}
			if left := ch.Drain("tasks"); len(left) > 0 {
				t.Error("the acknowledgement was not committed")
			}
		})
	}
}

// Neither a nacked message nor a transient one leaves a key that drops a persistent copy, also after a restart.
func TestDeduplicationKeyNeedsItsMessage(t *testing.T) {
	standaloneAndClustered(t, "disk", "", func(t *testing.T, n *node) {
		ch := n.open()
		declareFull(ch, "jobs", "classic")
		arguments := amqp.Table{"x-cache-size": 100, "x-cache-persistence": "disk"}
		ch.DurableExchange("once", "x-message-deduplication", arguments)
		ch.Bind("jobs", "", "once")
		send := func(key string, mode uint8) {
			if err := ch.Confirm(false); err != nil {
				t.Fatal(err)
			}
			sent, err := ch.PublishWithDeferredConfirm("once", "", false, false, amqp.Publishing{
				DeliveryMode: mode, Headers: amqp.Table{"x-deduplication-header": key}, Body: []byte(key)})
			if err != nil {
				t.Fatal(err)
			}
			sent.Wait() // a standalone node nacks while the queue is full; a cluster keeps the message
		}
		restart := func() {
			ch.Close()
			n.Restart()
			ch = n.open()
		}
		send("refused", amqp.Persistent)
		restart()
		send("refused", amqp.Persistent)
		if err := ch.Pull("jobs").Ack(false); err != nil {
			t.Fatal(err)
		}
		send("refused", amqp.Persistent)
		expectDeliveries(t, ch, "jobs", "refused")

		send("twice", amqp.Transient)
		eventually(t, "the transient message has arrived", func() bool { ready, _ := ch.Ready("jobs"); return ready == 1 })
		restart()
		send("twice", amqp.Persistent)
		expectDeliveries(t, ch, "jobs", "twice")
	})
}

// A retry loop sends a message through its deduplication exchange again, which still has the key.
func TestDeadLetterIsNoDuplicateOfItself(t *testing.T) {
	standaloneAndClustered(t, "retry", "", func(t *testing.T, n *node) {
		ch := n.open()
		ch.Declare("jobs", true, amqp.Table{"x-queue-type": "quorum", "x-dead-letter-exchange": "once"})
		arguments := amqp.Table{"x-cache-size": 100}
		ch.DurableExchange("once", "x-message-deduplication", arguments)
		ch.Bind("jobs", "", "once")
		ch.Send("once", "", amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": "k"}, Body: []byte("job")})
		eventually(t, "the message has arrived", func() bool { ready, _ := ch.Ready("jobs"); return ready == 1 })
		if err := ch.Pull("jobs").Reject(false); err != nil {
			t.Fatal(err)
		}
		expectDeliveries(t, ch, "jobs", "job")

		// A TTL queue in front of the exchange only delays new messages, so their keys apply.
		ch.Declare("delay", true, amqp.Table{"x-message-ttl": 0, "x-dead-letter-exchange": "once"})
		for _, key := range []string{"k", "new"} {
			ch.Send("", "delay", amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": key}, Body: []byte(key)})
		}
		expectDeliveries(t, ch, "jobs", "new")
		ch.Send("once", "", amqp.Publishing{Body: []byte("resent"),
			Headers: amqp.Table{"x-deduplication-header": "k", "x-death": []any{amqp.Table{"reason": "expired"}}}})
		expectDeliveries(t, ch, "jobs", "resent")

		ch.Bind("delay", "", "once")
		ch.Send("once", "", amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": "expires"}})
		eventually(t, "the dead letter follows", func() bool { ready, _ := ch.Ready("jobs"); return ready == 2 })
	})
}

// The leader's node reaches a replicated queue through a proxy too, which must report that no delivery has failed.
func TestHTTPGetIsNoFailedDelivery(t *testing.T) { testcluster.Run(t, testHTTPGetIsNoFailedDelivery) }

func testHTTPGetIsNoFailedDelivery(t *testing.T) {
	nodes := startCluster(t, 3)
	ch := nodes[0].open()
	ch.Declare("tasks", true, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
	ch.Publish("tasks", amqp.Persistent, "first")
	ch.Publish("tasks", amqp.Persistent, "second")
	for i, mode := range []string{"ack_requeue_true", "reject_requeue_true", "ack_requeue_false"} {
		body, err := nodes[i].Request(http.MethodPost, ":15672/api/queues/%2F/tasks/get",
			fmt.Sprintf(`{"count":1,"encoding":"auto","ackmode":%q}`, mode))
		if err != nil || !strings.Contains(string(body), `"payload":"first"`) {
			t.Fatalf("%s: got %s: %v", mode, body, err)
		}
	}
	expectDeliveries(t, ch, "tasks", "second")
}

// A client that saw the end of the response first could publish the key again while the queue still had it.
func TestHTTPGetEndsAfterItsRemoval(t *testing.T) { testcluster.Run(t, testHTTPGetEndsAfterItsRemoval) }

func testHTTPGetEndsAfterItsRemoval(t *testing.T) {
	n := startCluster(t, 3)[0]
	ch := n.open()
	ch.Declare("once", true, amqp.Table{"x-message-deduplication": true})
	for range 3 {
		ch.Send("", "once", amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": "k"}, Body: []byte("m")})
		eventually(t, "the message is stored", func() bool { ready, _ := ch.Ready("once"); return ready == 1 })
		response := n.startRequest(http.MethodPost, "/api/queues/%2F/once/get",
			`{"count":1,"encoding":"auto","ackmode":"ack_requeue_false"}`, nil)
		body, err := io.ReadAll(response.Body)
		if err != nil || response.ContentLength >= 0 || !strings.Contains(string(body), `"payload":"m"`) {
			t.Fatalf("got %s with the length %d: %v", body, response.ContentLength, err)
		}
	}
}

// The client gives up an attach while the queue has no leader. The next leader still attaches the consumer.
func TestAbandonedAttachKeepsAutoDeleteQueue(t *testing.T) {
	testcluster.Run(t, testAbandonedAttachKeepsAutoDeleteQueue)
}

func testAbandonedAttachKeepsAutoDeleteQueue(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[0].put("policies/%2f/all", `{"pattern":"^q$","definition":{"ha-mode":"all"}}`)
	if _, err := nodes[0].open().QueueDeclare("q", true, true, false, false, nil); err != nil {
		t.Fatal(err)
	}
	eventually(t, "all replicas are in sync", func() bool { return len(nodes[0].queueInfo("q").InSync) == 2 })
	ch, s := nodes[1].open(), nodes[1].dialAMQP10().Begin()
	ch.Publish("q", amqp.Persistent, "m")
	expectKept := func(when string) {
		time.Sleep(30 * time.Second)
		if count, exists := nodes[1].open().Ready("q"); count != 1 {
			t.Fatalf("%s, the queue has %d messages; it exists: %t", when, count, exists)
		}
	}
	nodes[0].Freeze()
	source := wire.Terminus{Address: "/queues/q"}
	late := s.BeginAttach(wire.Attach{Receiver: true, Source: source.Source()})
	time.Sleep(500 * time.Millisecond)
	late.Detach()
	expectKept("after the detach")
	nodes[0].Thaw()
	eventually(t, "all replicas are in sync again", func() bool { return len(nodes[1].queueInfo("q").InSync) == 2 })
	for _, n := range nodes[1:] { // one of them is the leader
		n.Kill()
		time.Sleep(15 * time.Second)
		n.Start()
	}
	expectKept("after another failover")

	nodes[1].receiver("q").Detach()
	eventually(t, "a real consumer's end deletes the queue", func() bool { _, ok := nodes[1].open().Ready("q"); return !ok })
}

func TestGrowAndShrinkReportFailures(t *testing.T) {
	testcluster.Run(t, testGrowAndShrinkReportFailures)
}

func testGrowAndShrinkReportFailures(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	n := nodes[0]
	n.open().Declare("single", true, quorumArguments(1))
	nodes[2].Kill()
	time.Sleep(20 * time.Second)
	n.expectQueuesCommand("shrink "+n.name(0), 69, "the last node cannot be removed")
	n.expectQueuesCommand("grow "+nodes[2].name(2)+" all", 69, "node_not_running")
	for _, c := range []struct{ method, path, want string }{
		{"DELETE", n.name(0) + "/shrink", "queue 'single'"}, {"POST", nodes[2].name(2) + "/grow", "is unreachable"},
	} {
		response := n.startRequest(c.method, "/api/queues/quorum/replicas/on/"+c.path,
			`{"vhost_pattern":".*","queue_pattern":".*","strategy":"all"}`, nil)
		body, _ := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(body), c.want) {
			t.Errorf("%s: %s %s", c.path, response.Status, body)
		}
	}
}

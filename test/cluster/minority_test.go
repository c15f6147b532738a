package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func (n *node) isReady() bool {
	_, err := n.Request(http.MethodGet, ":15672/api/health/checks/ready-to-serve-clients", "")
	return err == nil
}

func (n *node) acceptsAMQP() bool {
	c, err := testkit.Dial(n.Address())
	if err == nil {
		c.Close()
	}
	return err == nil
}

// TestMinorityIsNotReadyAndPauses checks that a partitioned node fails its readiness check. With
// pause_minority or pause_if_all_down, the node also closes its client connections and its AMQP port
// until the partition heals.
func TestMinorityIsNotReadyAndPauses(t *testing.T) {
	testcluster.Run(t, testMinorityIsNotReadyAndPauses)
}

func testMinorityIsNotReadyAndPauses(t *testing.T) {
	nodes := prepareCluster(t, 3, fixedLeaders)
	pausing, other := nodes[2], nodes[1]
	pausing.Configure(clusterConfig(nodes[0].Number, 2, 3, "secret") + singleCopies +
		"cluster_partition_handling = pause_minority\n")
	for i := range 2 { // both list the node other, which therefore never pauses
		nodes[i].Configure(clusterConfig(nodes[0].Number, i, 3, "secret") + singleCopies +
			"cluster_partition_handling = pause_if_all_down\n" +
			"cluster_partition_handling.pause_if_all_down.nodes.1 = " + other.name(1) + "\n")
	}
	launchCluster(t, nodes)
	for _, n := range nodes {
		eventually(t, "the node is ready", n.isReady)
	}
	c, err := client.Dial(pausing.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	closed := c.NotifyClose(make(chan *amqp.Error, 1))
	other.declareFilled("input", nil, 1)

	pausing.Partition()
	other.Partition()
	eventually(t, "both nodes fail the readiness check", func() bool { return !pausing.isReady() && !other.isReady() })
	eventually(t, "the client is disconnected", c.IsClosed)
	if e := <-closed; e == nil || e.Code != amqp.ConnectionForced {
		t.Errorf("the connection closed with %v, want 320", e)
	}
	if pausing.acceptsAMQP() {
		t.Error("the paused node accepts connections")
	}
	eventually(t, "the node that reaches no listed node pauses", func() bool { return !nodes[0].acceptsAMQP() })
	if !other.acceptsAMQP() {
		t.Error("the node without pause_minority refuses connections")
	}
	// The node cannot know whether the majority has declared this queue in the meantime.
	ch := other.open()
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	confirm, err := ch.PublishWithDeferredConfirm("", "declared elsewhere", false, false, amqp.Publishing{})
	if err != nil || confirm.Wait() {
		t.Errorf("an unroutable message was confirmed without a majority (%v)", err)
	}
	refuseTransaction(t, other)

	pausing.Heal()
	other.Heal()
	for _, n := range nodes {
		eventually(t, "the node is ready again", n.isReady)
	}
	if _, err := pausing.open().QueueDeclare("after the partition", true, false, false, false, nil); err != nil {
		t.Error(err)
	}
}

// refuseTransaction acknowledges the message of the queue "input" in a transaction that a partitioned node cannot
// route. The commit must fail and the message must be requeued, although its consumer is already cancelled.
func refuseTransaction(t *testing.T, n *node) {
	t.Helper()
	ch := n.open()
	deliveries := ch.Subscribe("input", "worker", false, nil)
	input := client.Take(t, deliveries, 1)[0]
	err := errors.Join(ch.Cancel("worker", false), ch.Tx(), input.Ack(false),
		ch.Channel.Publish("", "declared elsewhere", false, false, amqp.Publishing{}))
	if err != nil {
		t.Fatal(err)
	}
	if err := ch.TxCommit(); client.ReplyCode(err) != amqp.PreconditionFailed {
		t.Errorf("tx.commit of an unroutable message returned %v, want 406", err)
	}
	consumeRange(n, "input", 1)
}

// confirms publishes one message, and reports whether it is confirmed within a second.
func confirms(t *testing.T, ch *client.Channel, exchange, key string) bool {
	t.Helper()
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	confirm, err := ch.PublishWithDeferredConfirm(exchange, key, false, false, amqp.Publishing{})
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-confirm.Done():
	case <-time.After(time.Second):
	}
	return confirm.Acked()
}

// Once the majority has completed a bind, a partitioned node must not confirm a message without it.
func TestNoConfirmByStaleBindings(t *testing.T) {
	for _, handling := range []string{"ignore", "pause_minority"} {
		testcluster.RunCase(t, handling, func(t *testing.T) {
			nodes := startClusterWith(t, 3, "cluster_partition_handling = "+handling+"\n")
			awaitVoters(t, nodes)
			majority, minority := nodes[0].open(), nodes[2].open()
			minority.Temporary("amq.fanout", "")
			majority.Declare("new", true, nil)
			if !confirms(t, minority, "amq.fanout", "") {
				t.Error("no confirm before the partition")
			}
			nodes[2].Partition()
			majority.Bind("new", "", "amq.fanout")
			if confirms(t, minority, "amq.fanout", "") {
				t.Error("a message that misses its queue was confirmed")
			}
			nodes[2].Heal()
			eventually(t, "the node confirms again", func() bool { return confirms(t, minority, "amq.fanout", "") })
		})
	}
}

// One queue expires before its node notices a network partition, and is then used. Another one loses its last
// consumer during the partition.
func TestDeletionWithoutMajority(t *testing.T) { testcluster.Run(t, testDeletionWithoutMajority) }

func testDeletionWithoutMajority(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	awaitVoters(t, nodes)
	ch, consumer := nodes[2].open(), nodes[2].open()
	if _, err := consumer.QueueDeclare("unused", true, true, false, false, nil); err != nil {
		t.Fatal(err)
	}
	consumer.Deliveries("unused", false)
	ch.Declare("used", true, amqp.Table{"x-expires": 20_000})
	nodes[0].open().Declare("takes the write lock", true, nil)
	time.Sleep(19 * time.Second)
	nodes[2].Partition()
	time.Sleep(12 * time.Second)
	consumer.Close()
	if _, _, err := ch.Get("used", true); err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * time.Second)
	if used, unused := confirms(t, ch, "", "used"), confirms(t, ch, "", "unused"); !used || unused {
		t.Errorf("the used queue confirms: %v; the unused queue confirms: %v", used, unused)
	}
	nodes[2].Heal()
	eventually(t, "the unused queue is deleted", func() bool {
		return !bytes.Contains(nodes[0].get(":15672/api/definitions"), []byte("unused"))
	})
	if messages, _ := ch.Ready("used"); messages != 1 {
		t.Errorf("the used queue has %d messages, want 1", messages)
	}
}

// A node is partitioned while it deletes an empty queue, and then restarts. The slow disks stretch the deletion, so
// that the partition begins while the mark commits, or while the deletion does.
func TestLateDeletionRemovesNoConfirmedMessage(t *testing.T) {
	for step, delay := range []time.Duration{50 * time.Millisecond, 150 * time.Millisecond} {
		testcluster.RunCase(t, fmt.Sprint(delay), func(t *testing.T) {
			nodes := startClusterWith(t, 3, streamConfig)
			awaitVoters(t, nodes)
			host := nodes[2]
			ch := host.open()
			ch.Declare("transient", false, nil)
			ch.Declare("events", true, streamWithReplicas(1))
			producer, err := streams.Dial(t.Context(), host.streamAddress())
			if err != nil || producer.DeclarePublisher("events", "") != nil {
				t.Fatal("no publisher:", err)
			}
			time.Sleep(time.Second)
			for _, n := range nodes[:2] {
				defer n.DelaySyncs(n.Process(), 100*time.Millisecond)()
			}
			if _, err := ch.QueueDelete("events", false, true, true); err != nil {
				t.Fatal(err)
			}
			time.Sleep(delay)
			host.Partition()
			if err = producer.Publish(1, []byte("m")); err == nil {
				_, err = producer.Confirm()
			}
			host.Kill()
			host.Start()
			restarted := confirms(t, host.open(), "", "events")
			if confirms(t, host.open(), "", "transient") {
				t.Error("a transient queue that the restart deletes has confirmed a message")
			}
			_, existed := host.open().Ready("events")
			host.Heal()
			time.Sleep(10 * time.Second)
			_, exists := host.open().Ready("events")
			if testcluster.Virtual() && (!existed || exists != (step == 0)) {
				t.Errorf("the partition has missed its step: the stream existed in it: %v, and after it: %v", existed, exists)
			}
			if !exists && (err == nil || restarted) {
				t.Errorf("deleted after a confirm; before the restart: %v, after it: %v", err == nil, restarted)
			}
			if !confirms(t, host.open(), "", "events") {
				t.Error("no confirm after the partition")
			}
		})
	}
}

// A message expires on a partitioned node, after the majority has bound a queue to its dead-letter exchange.
func TestDeadLetterWaitsForBindings(t *testing.T) {
	for _, handling := range []string{"ignore", "pause_minority"} {
		testcluster.RunCase(t, handling, func(t *testing.T) {
			nodes := startClusterWith(t, 3, "cluster_partition_handling = "+handling+"\n")
			awaitVoters(t, nodes)
			majority, minority := nodes[0].open(), nodes[2].open()
			bind := func(ch *client.Channel, queue string) {
				ch.Declare(queue, true, nil)
				ch.Bind(queue, "", "amq.fanout")
			}
			bind(minority, "old")
			for name, arguments := range map[string]amqp.Table{"classic": {}, "quorum": quorumArguments(1)} {
				arguments["x-message-ttl"], arguments["x-dead-letter-exchange"] = 10_000, "amq.fanout"
				minority.Declare(name, true, arguments)
				minority.Publish(name, amqp.Persistent, "m")
			}
			nodes[2].Partition()
			bind(majority, "new")
			time.Sleep(12 * time.Second)
			nodes[2].Heal()
			eventually(t, "both dead letters arrive", func() bool { n, _ := majority.Ready("new"); return n == 2 })
		})
	}
}

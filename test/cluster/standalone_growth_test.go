package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// growStandalone forms a cluster from a standalone node and two empty nodes. It first calls before,
// which uses the standalone node and must stop it.
func growStandalone(t *testing.T, before func(n *node)) []*node {
	t.Helper()
	first := testcluster.Reserve(t, 3)
	nodes := []*node{prepareStandalone(t, first, 0)}
	nodes[0].Start()
	before(nodes[0])
	nodes[0].Configure(clusterConfig(first, 0, 3, "secret"))
	for i := 1; i < 3; i++ {
		nodes = append(nodes, prepareNode(t, first, i, 3, "secret", ""))
	}
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	return nodes
}

// awaitVoterCount waits until a queue has the given number of replicas, and each is a voter that
// has written all committed entries.
func (n *node) awaitVoterCount(queue string, replicas int) {
	n.t.Helper()
	eventually(n.t, "all replicas of "+queue+" are in sync", func() bool {
		var states []struct {
			Membership string `json:"Membership"`
			Last       int    `json:"Last Written"`
			Commit     int    `json:"Commit Index"`
		}
		body, err := n.Request(http.MethodGet, ":15672/api/queues/quorum/%2f/"+queue+"/status", "")
		if err != nil || json.Unmarshal(body, &states) != nil || len(states) != replicas {
			return false
		}
		for _, s := range states {
			if s.Membership != "voter" || s.Last == 0 || s.Last < s.Commit {
				return false
			}
		}
		return true
	})
}

// TestStandaloneNodeGrowsIntoCluster turns a standalone node into the first of three nodes, and
// then kills it. The other nodes must have all messages of its quorum queues.
func TestStandaloneNodeGrowsIntoCluster(t *testing.T) {
	for i, end := range []func(*node){(*node).Kill, (*node).Stop} {
		testcluster.RunCase(t, []string{"killed", "stopped"}[i], func(t *testing.T) {
			var left []string
			nodes := growStandalone(t, func(n *node) {
				left = fillQueues(n)
				end(n)
			})
			nodes[1].awaitVoterCount("work", 3)
			nodes[2].awaitVoterCount("copy", 3)
			nodes[0].Kill()
			ch := nodes[2].open()
			for _, queue := range []string{"work", "copy"} {
				deliveries := ch.Deliveries(queue, true)
				for k, body := range left {
					if d := client.Take(t, deliveries, 1)[0]; string(d.Body) != body {
						t.Fatalf("%s: message %d is %.20q, want %.20q", queue, k, d.Body, body)
					}
				}
				nodes[1].open().Publish(queue, amqp.Persistent, "new")
				if d := client.Take(t, deliveries, 1)[0]; string(d.Body) != "new" || d.Redelivered {
					t.Errorf("%s: the last message is %.20q, want a first delivery of new", queue, d.Body)
				}
			}
		})
	}
}

// TestSingleReplicaQueueGrowsWhenNodeJoins declares a quorum queue in a single-node cluster. When a
// second node joins, the queue must gain a replica while clients use it.
func TestSingleReplicaQueueGrowsWhenNodeJoins(t *testing.T) {
	testcluster.Run(t, testSingleReplicaQueueGrowsWhenNodeJoins)
}

func testSingleReplicaQueueGrowsWhenNodeJoins(t *testing.T) {
	first := prepareNode(t, testcluster.Reserve(t, 2), 0, 1, "secret", "")
	first.Start()
	ch := first.open()
	ch.Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	deliveries := ch.Deliveries("work", false)
	ch.Publish("work", amqp.Persistent, "a", "b")
	held := client.Take(t, deliveries, 2)
	second := prepareNode(t, first.Number, 1, 2, "secret", "")
	second.Start()
	second.awaitVoterCount("work", 2)
	if got := second.queueInfo("work"); len(got.Online) != 2 || got.Leader != first.name(0) {
		t.Errorf("the management API reports %+v", got)
	}
	if err := held[0].Ack(false); err != nil {
		t.Fatal(err)
	}
	second.open().Publish("work", amqp.Persistent, "c")
	if d := client.Take(t, deliveries, 1)[0]; string(d.Body) != "c" || d.Redelivered {
		t.Errorf("got %q, want a first delivery of c", d.Body)
	}
	ch.Close()
	for _, want := range []string{"b", "c"} {
		if d := second.open().Pull("work"); string(d.Body) != want || !d.Redelivered {
			t.Errorf("got %q, want a redelivery of %s", d.Body, want)
		}
	}
}

// fillQueues declares two quorum queues and a classic queue on a node, and publishes the same
// messages to all three through a fanout exchange. It consumes some, and returns the bodies that
// remain in the quorum queues.
func fillQueues(n *node) (left []string) {
	n.t.Helper()
	ch := n.open()
	ch.DurableExchange("all", "fanout", nil)
	for _, queue := range []string{"work", "copy", "classic"} {
		kind := "quorum"
		if queue == "classic" {
			kind = queue
		}
		ch.Declare(queue, true, amqp.Table{"x-queue-type": kind})
		ch.Bind(queue, "", "all")
	}
	if err := ch.Confirm(false); err != nil {
		n.t.Fatal(err)
	}
	var last *amqp.DeferredConfirmation
	for i := range 5000 {
		body := fmt.Sprint(i, strings.Repeat(" ", i%700))
		var err error
		if last, err = ch.PublishWithDeferredConfirm("all", "", true, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent, Body: []byte(body),
		}); err != nil {
			n.t.Fatal(err)
		}
		if i >= 100 {
			left = append(left, body)
		}
	}
	if !last.Wait() {
		n.t.Fatal("the last message was nacked")
	}
	for _, queue := range []string{"work", "copy"} {
		consumer := n.open()
		consumer.Prefetch(200)
		deliveries := consumer.Deliveries(queue, false)
		if err := client.Take(n.t, deliveries, 100)[99].Ack(true); err != nil {
			n.t.Fatal(err)
		}
		client.Take(n.t, deliveries, 50) // requeued when the connection closes
		consumer.Close()
	}
	ch.Publish("classic", amqp.Persistent, "last") // the confirm proves that everything earlier is on disk too
	return left
}

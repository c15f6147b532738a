package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestQueuesAreSharedAcrossNodes declares a queue on one node, publishes on the second and consumes
// on the third. It also checks that an exclusive queue is locked on all nodes until its connection
// closes.
func TestQueuesAreSharedAcrossNodes(t *testing.T) { testcluster.Run(t, testQueuesAreSharedAcrossNodes) }

func testQueuesAreSharedAcrossNodes(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	channels := []*client.Channel{nodes[0].open(), nodes[1].open(), nodes[2].open()}
	channels[0].Declare("q", true, nil)
	channels[1].Publish("q", amqp.Transient, "hello")
	d := client.Take(t, channels[2].Deliveries("q", false), 1)[0]
	if string(d.Body) != "hello" {
		t.Fatalf("got %q", d.Body)
	}
	if err := d.Ack(false); err != nil {
		t.Fatal(err)
	}
	if _, err := channels[0].QueueDeclare("mine", false, false, true, false, nil); err != nil {
		t.Fatal(err)
	}
	_, err := channels[1].QueueDeclarePassive("mine", false, false, true, false, nil)
	if client.ReplyCode(err) != amqp.ResourceLocked {
		t.Fatalf("the exclusive queue of another node: %v", err)
	}
	channels[0].Close()
	if _, err := channels[2].QueueDeclare("mine", false, false, true, false, nil); err != nil {
		t.Errorf("the exclusive queue has outlived its connection: %v", err)
	}
}

// TestHistoryPrecedesBindOk checks that a new binding's queue has the history when the bind
// returns, whichever nodes the client, the queue and the leader of the state queue are on.
func TestHistoryPrecedesBindOk(t *testing.T) { testcluster.Run(t, testHistoryPrecedesBindOk) }

func testHistoryPrecedesBindOk(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	nodes := startCluster(t, 2)
	channels := []*client.Channel{nodes[0].open(), nodes[1].open()}
	channels[0].DurableExchange("h", "x-recent-history", nil)
	must(channels[0].Confirm(false))
	channels[0].PublishTo("h", "", false,
		amqp.Publishing{})
	for i := range 40 {
		home, binder, name := channels[i%2], channels[i/2%2], fmt.Sprint("q", i)
		home.Declare(name, true, nil)
		binder.Bind(name, "", "h")
		if _, found, err := home.Get(name, true); !found {
			t.Fatalf("queue %s is empty after the bind (error: %v)", name, err)
		}
	}
}

// TestReplicasAreSpreadAtDeclaration declares all queues through one node of five.
func TestReplicasAreSpreadAtDeclaration(t *testing.T) {
	testcluster.Run(t, testReplicasAreSpreadAtDeclaration)
}

func testReplicasAreSpreadAtDeclaration(t *testing.T) {
	nodes := startCluster(t, 5)
	ch, replicas := nodes[0].open(), map[string]int{}
	for i := range 8 {
		ch.Declare(fmt.Sprint("q", i), true, amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 3})
	}
	for _, q := range getJSON[[]queueInfo](nodes[0], "/api/queues?columns=members") {
		for _, member := range q.Members {
			replicas[member]++
		}
	}
	if got := slices.Sorted(maps.Values(replicas)); !slices.Equal(got, []int{4, 4, 4, 4, 8}) {
		t.Errorf("replicas by node: %v", replicas)
	}
}

// TestMembershipReconciliation checks that a quorum queue grows to the configured size, and grows
// back after an operator has removed a replica.
func TestMembershipReconciliation(t *testing.T) { testcluster.Run(t, testMembershipReconciliation) }

func testMembershipReconciliation(t *testing.T) {
	const key = "quorum_queue.continuous_membership_reconciliation."
	nodes := startClusterWith(t, 3,
		key+"enabled = true\n"+key+"target_group_size = 3\n"+key+"interval = 2000\n"+key+"trigger_interval = 1\n")
	nodes[0].open().Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
	publishRange(nodes[0], "q", 0, 3)
	hasThreeVoters := func() bool {
		type row struct{ Membership string }
		rows := getJSON[[]row](nodes[0], "/api/queues/quorum/%2F/q/status")
		return slices.Equal(rows, slices.Repeat([]row{{"voter"}}, 3))
	}
	eventually(t, "the queue has grown", hasThreeVoters)
	nodes[0].deleteByAPI("queues/quorum/%2F/q/replicas/delete", `{"node":"`+nodes[2].name(2)+`"}`)
	eventually(t, "the queue has grown back", hasThreeVoters)
}

// TestMirroredQueueReportsRemovedMessages purges and deletes a mirrored queue through its leader's
// node and through another node.
func TestMirroredQueueReportsRemovedMessages(t *testing.T) {
	testcluster.Run(t, testMirroredQueueReportsRemovedMessages)
}

func testMirroredQueueReportsRemovedMessages(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].put("policies/%2F/ha", `{"pattern":"","definition":{"ha-mode":"all"}}`)
	for i, n := range nodes[:2] {
		ch := n.open()
		for name, remove := range map[string]func() (int, error){
			"purge":            func() (int, error) { return ch.QueuePurge("q", false) },
			"delete":           func() (int, error) { return ch.QueueDelete("q", false, false, false) },
			"delete if unused": func() (int, error) { return ch.QueueDelete("q", true, false, false) },
		} {
			nodes[0].open().Declare("q", true, nil)
			publishRange(nodes[0], "q", 0, 3)
			if count, err := remove(); count != 3 || err != nil {
				t.Errorf("%s through node %d: got %d messages and the error %v, want 3", name, i, count, err)
			}
		}
	}
}

// Declares and new consumers wait a minute for the home node of their queue, but must not delay a shutdown.
func TestShutdownEndsTheWaitForAHomeNode(t *testing.T) {
	for name, request := range map[string]func(n *node, waiting *sync.WaitGroup){
		"AMQP 0-9-1": func(n *node, waiting *sync.WaitGroup) {
			ch := n.open()
			waiting.Go(func() {
				_, err := ch.Consume("q", "", false, false, false, false, nil)
				if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Code != amqp.ConnectionForced {
					n.t.Errorf("basic.consume returned %v, want code 320", err)
				}
			})
		},
		"AMQP 1.0 attach": func(n *node, waiting *sync.WaitGroup) {
			s := n.dialAMQP10().Begin()
			waiting.Go(func() { _, _ = s.Receiver("/queues/q") })
		},
		"AMQP 1.0 declare": func(n *node, waiting *sync.WaitGroup) {
			s := n.dialAMQP10().Begin()
			waiting.Go(func() { _ = s.Request("PUT", "/queues/q", amqp10test.Map{"durable": true}) })
		},
		"HTTP declare": func(n *node, waiting *sync.WaitGroup) {
			waiting.Go(func() {
				if _, err := n.Request("PUT", ":15672/api/queues/%2f/q", `{"durable":true}`); err == nil {
					n.t.Error("the request succeeded")
				}
			})
		},
		"shovel declare": func(n *node, _ *sync.WaitGroup) {
			n.setLink("shovel", "s", object{"src-uri": "amqp://", "src-queue": "q", "src-predeclared": true,
				"dest-uri": "amqp://", "dest-exchange": "amq.fanout"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				nodes := startClusterWith(t, 3, singleCopies+"enabled_plugins = rabbitmq_shovel\n")
				awaitVoters(t, nodes)
				nodes[2].open().Declare("q", true, nil)
				nodes[2].Stop()
				var waiting sync.WaitGroup
				defer waiting.Wait()
				request(nodes[0], &waiting)
				time.Sleep(5 * time.Second)
				began := time.Now()
				nodes[0].Stop()
				nodes[1].Stop() // the shovel runs on either node
				if took := time.Since(began); took > 40*time.Second {
					t.Errorf("the nodes stopped only after %v", took)
				}
			})
		})
	}
}

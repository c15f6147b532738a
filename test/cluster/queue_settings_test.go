package cluster

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestCancelOnFailover checks that a failover cancels exactly the consumers that ask for it with
// x-cancel-on-ha-failover, and that they can still acknowledge their messages.
func TestCancelOnFailover(t *testing.T) { testcluster.Run(t, testCancelOnFailover) }

func testCancelOnFailover(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[1].put("policies/%2f/all", `{"pattern":"^work","definition":{"ha-mode":"all"}}`)
	nodes[1].declareFilled("work", nil, 1)
	eventually(t, "both mirrors are in sync", func() bool { return len(nodes[1].queueInfo("work").InSync) == 2 })
	asking, other := nodes[0].open(), nodes[2].open()
	cancelled := asking.NotifyCancel(make(chan string, 1))
	deliveries := asking.Subscribe("work", "asking", false, amqp.Table{"x-cancel-on-ha-failover": true})
	held := client.Take(t, deliveries, 1)[0]
	remaining := other.Deliveries("work", true)

	nodes[1].Kill()
	eventually(t, "the consumer is cancelled", func() bool { return len(cancelled) > 0 })
	if err := held.Ack(false); err != nil {
		t.Fatal(err)
	}
	asking.Close()
	other.Publish("work", amqp.Persistent, "a", "b")
	if got := client.Take(t, remaining, 2); string(got[0].Body) != "a" || string(got[1].Body) != "b" {
		t.Errorf("the other consumer received %s, want a and b", client.Bodies(got))
	}
}

// TestMissingProtections checks that a queue argument or policy key that asks for a protection
// in vain is logged as an error and fails the doctor.
func TestMissingProtections(t *testing.T) { testcluster.Run(t, testMissingProtections) }

func testMissingProtections(t *testing.T) {
	nodes := startCluster(t, 2)
	ch := nodes[0].open()
	ch.Declare("events", true, amqp.Table{"x-queue-type": "stream", "x-initial-cluster-size": 3}) // misses nothing
	ch.Declare("jobs", true, amqp.Table{"x-queue-type": "quorum", "x-consumer-disconnected-timeout": 60000})
	ch.Declare("orders", true, nil)
	nodes[1].put("policies/%2f/p", `{"pattern":"^orders","definition":{"dead-letter-strategy":"at-least-once"}}`)
	eventually(t, "the doctor on the other node reports both queues once", func() bool {
		output, err := nodes[1].runCommand("leveret doctor --data-dir " + nodes[1].Dir())
		return err != nil && strings.Count(output, "missing_protection") == 2 &&
			strings.Contains(output, `consumer-disconnected-timeout has no effect on queue "jobs"`) &&
			strings.Contains(output, `dead-letter-strategy has no effect on queue "orders"`)
	})
	expectText(t, nodes[0].Output(), "[error]", "consumer-disconnected-timeout has no effect")
}

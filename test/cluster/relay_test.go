package cluster

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestOneBrokenLink creates a partial partition: nodes 0 and 1 cannot reach each other, and both
// reach node 2. Clients of both nodes must be able to declare queues and to use the queues of the
// other node, whether replicated or not.
func TestOneBrokenLink(t *testing.T) { testcluster.Run(t, testOneBrokenLink) }

func testOneBrokenLink(t *testing.T) {
	nodes := startCluster(t, 3)
	a, b := nodes[0].open(), nodes[1].open()
	a.Declare("quorum", true, amqp.Table{"x-queue-type": "quorum"})
	nodes[0].awaitVoterCount("quorum", 3)
	nodes[0].dropPacketsTo(nodes[1])
	nodes[1].dropPacketsTo(nodes[0])
	a.Declare("classic on 0", true, nil)
	b.Declare("classic on 1", true, nil)
	for _, queue := range []string{"quorum", "classic on 0", "classic on 1"} {
		a.Publish(queue, amqp.Persistent, "from 0")
		b.Publish(queue, amqp.Persistent, "from 1")
		if got := client.Take(t, b.Deliveries(queue, true), 2); string(got[0].Body) != "from 0" || string(got[1].Body) != "from 1" {
			t.Errorf("%s delivers %s", queue, client.Bodies(got))
		}
	}
}

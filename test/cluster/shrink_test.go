package cluster

import (
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestKillAfterDeleteMember checks that the queue no longer needs a node once delete_member has
// returned.
func TestKillAfterDeleteMember(t *testing.T) { testcluster.Run(t, testKillAfterDeleteMember) }

func testKillAfterDeleteMember(t *testing.T) {
	nodes := startCluster(t, 2)
	nodes[0].open().Declare("work", true, amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
	publishRange(nodes[0], "work", 0, 100)
	for _, command := range []string{"add_member work " + nodes[1].name(1), "delete_member work " + nodes[0].name(0)} {
		if output, err := nodes[0].runCommand("leveret queues --data-dir " + nodes[0].Dir() + " " + command); err != nil {
			t.Fatal(command, err, output)
		}
	}
	nodes[0].Kill()
	if s := nodes[1].queueInfo("work"); !slices.Equal(s.Members, []string{nodes[1].name(1)}) {
		t.Errorf("the members are %v", s.Members)
	}
	consumeRange(nodes[1], "work", 100)
	nodes[0].Start()
}

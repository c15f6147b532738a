package cluster

import (
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestKillAfterDeleteMember checks that the queue no longer needs a node once delete_member has
// returned.
func TestKillAfterDeleteMember(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) { killAfterDeleteMember(t, startCluster(t, 2)) })
}

// TestKillAfterDeleteMemberMixed checks the same when the other node runs the previous build,
// which cannot read the flag of a leaving replica.
func TestKillAfterDeleteMemberMixed(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 2, "")
	nodes[1].UseBinary(harness.Released(t, harness.Release2))
	launchCluster(t, nodes)
	killAfterDeleteMember(t, nodes)
}

func killAfterDeleteMember(t *testing.T, nodes []*node) {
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

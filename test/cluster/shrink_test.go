package cluster

import (
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// TestKillAfterDeleteMember: when delete_member has returned, the queue no longer needs the node.
func TestKillAfterDeleteMember(t *testing.T) {
	nodes := start(t, 33, 2)
	nodes[0].open().Declare("work", true, amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
	fill(nodes[0], "work", 0, 100)
	for _, command := range []string{"add_member work " + nodes[1].name(1), "delete_member work " + nodes[0].name(0)} {
		if said, err := nodes[0].run("leveret queues --data-dir " + nodes[0].Dir() + " " + command); err != nil {
			t.Fatal(command, err, said)
		}
	}
	nodes[0].Kill()
	if s := nodes[1].shows("work"); !slices.Equal(s.Members, []string{nodes[1].name(1)}) {
		t.Errorf("the members are %v", s.Members)
	}
	drain(nodes[1], "work", 100)
	nodes[0].Start()
}

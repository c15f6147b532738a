package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestForgetOneOfTwoReplicas permanently loses one of the two nodes that store a queue. Once that
// node is forgotten, the queue must continue on the other node, and gain a replica on the third.
func TestForgetOneOfTwoReplicas(t *testing.T) { testcluster.Run(t, testForgetOneOfTwoReplicas) }

func testForgetOneOfTwoReplicas(t *testing.T) {
	nodes := startCluster(t, 3)
	ch := nodes[1].open()
	ch.Declare("pair", true, amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 2})
	ch.Close()
	publishRange(nodes[0], "pair", 0, 100)
	at := nodes[0].queueInfo("pair").Members
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	lost := 0
	if !slices.Contains(at, nodes[0].name(0)) {
		lost = 2
	}
	nodes[lost].Kill()
	eventually(t, "the stopped node is forgotten", func() bool {
		_, err := nodes[1].ctl("forget_cluster_node " + nodes[lost].name(lost))
		return err == nil
	})
	eventually(t, "the queue has a new second replica", func() bool {
		s := nodes[1].queueInfo("pair")
		return len(s.Online) == 2 && !slices.Contains(s.Online, nodes[lost].name(lost))
	})
	consumeRange(nodes[2-lost], "pair", 100)
}

// TestForgetOneOfTwoReplicasWhileBothAreDown forgets one of a queue's two nodes while the other is
// down too. When the other node returns, the queue must continue there with its messages.
func TestForgetOneOfTwoReplicasWhileBothAreDown(t *testing.T) {
	testcluster.Run(t, testForgetOneOfTwoReplicasWhileBothAreDown)
}

func testForgetOneOfTwoReplicasWhileBothAreDown(t *testing.T) {
	nodes := startCluster(t, 5)
	ch := nodes[0].open()
	ch.Declare("pair", true, amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 2})
	ch.Close()
	publishRange(nodes[0], "pair", 0, 100)
	at := nodes[0].queueInfo("pair").Members
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	var pair, others []*node
	for i, n := range nodes {
		if slices.Contains(at, n.name(i)) {
			pair = append(pair, n)
		} else {
			others = append(others, n)
		}
	}
	lost := pair[0].name(slices.Index(nodes, pair[0]))
	pair[0].Kill()
	pair[1].Kill()
	eventually(t, "the stopped node is forgotten", func() bool {
		_, err := others[0].ctl("forget_cluster_node " + lost)
		return err == nil
	})
	time.Sleep(3 * time.Second) // long enough for the other nodes to create new replicas, if they wrongly would
	pair[1].Start()
	eventually(t, "the queue has a new second replica", func() bool {
		s := others[0].queueInfo("pair")
		return len(s.Online) == 2 && !slices.Contains(s.Online, lost)
	})
	consumeRange(others[0], "pair", 100)
}

// TestRecoverFromLossOfMajority permanently loses two of three nodes. After the documented
// procedure, the third node must continue alone with all confirmed messages, and new nodes can join
// it.
func TestRecoverFromLossOfMajority(t *testing.T) { testcluster.Run(t, testRecoverFromLossOfMajority) }

func testRecoverFromLossOfMajority(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	first, third := nodes[0].open(), nodes[2].open()
	first.Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	first.Declare("lost", true, nil)
	third.Declare("own", true, nil)
	first.Close()
	third.Close()
	publishRange(nodes[0], "work", 0, 100)
	publishRange(nodes[0], "own", 0, 10)
	awaitInSync(t, nodes, "work")
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	for _, n := range nodes {
		n.Kill()
	}
	for _, n := range nodes[:2] {
		n.removeData("")
	}
	follow(t, "operate/backup-and-recovery.md", "Recover when a majority is lost", "", nodes[2])
	consumeRange(nodes[2], "work", 100)
	consumeRange(nodes[2], "own", 10)
	eventually(t, "the other nodes and their queues are removed", func() bool {
		all := string(nodes[2].get(":15672/api/nodes?columns=name")) + string(nodes[2].get(":15672/api/queues?columns=name"))
		return !strings.Contains(all, nodes[0].name(0)) && !strings.Contains(all, nodes[1].name(1)) &&
			!strings.Contains(all, "lost")
	})
	publishRange(nodes[2], "work", 0, 50)
	nodes[0].Start()
	nodes[1].Start()
	awaitInSync(t, nodes, "work")
	consumeRange(nodes[0], "work", 50)
}

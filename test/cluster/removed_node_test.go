package cluster

import (
	"regexp"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestRemovedNodeRefusesClientsAndCanRejoin forgets a node while it is down. When the node returns,
// it must refuse clients, and the commands in its log must join it again. Before that, force_boot
// --alone starts it as a single-node cluster, so that its messages can be recovered.
func TestRemovedNodeRefusesClientsAndCanRejoin(t *testing.T) {
	testcluster.Run(t, testRemovedNodeRefusesClientsAndCanRejoin)
}

func testRemovedNodeRefusesClientsAndCanRejoin(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	removed := nodes[2]
	ch := removed.open()
	ch.Declare("alone", true, nil)
	ch.Publish("alone", amqp.Persistent, "m")
	removed.killAndForget(nodes[0])
	removed.Launch()
	removed.awaitRemoved()
	for _, command := range []string{"force_boot --alone", "start_app"} {
		if output, err := removed.ctl(command); err != nil {
			t.Fatalf("%s: %v, %s", command, err, output)
		}
	}
	if d := removed.open().Pull("alone"); string(d.Body) != "m" {
		t.Errorf("the single-node cluster delivered %q, want m", d.Body)
	}
	removed.rejoin()
	if _, exists := removed.open().Ready("alone"); exists {
		t.Error("a queue that existed only on the removed node has reappeared")
	}
}

// TestRemovedNodeStopsServingWhenItFindsOut covers a forgotten node that starts during a partition,
// and one that is forgotten while it runs behind a partition. Both must disconnect their clients as
// soon as they learn that they were removed.
func TestRemovedNodeStopsServingWhenItFindsOut(t *testing.T) {
	for _, name := range []string{"started", "running"} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			nodes := startCluster(t, 3)
			removed := nodes[2]
			if name == "started" {
				removed.killAndForget(nodes[1])
				removed.Partition()
				removed.Start()
			} else {
				removed.Partition()
				removed.forgetThrough(nodes[1])
			}
			c, err := client.Dial(removed.URL())
			if err != nil {
				t.Fatal(err)
			}
			closed := c.NotifyClose(make(chan *amqp.Error, 1))
			removed.Heal()
			if err := <-closed; client.ReplyCode(err) != amqp.ConnectionForced {
				t.Errorf("the connection closed with %v, want 320", err)
			}
			removed.awaitRemoved()
			removed.rejoin()
		})
	}
}

// TestMistakenForceBootDoesNotStopOtherNodes runs force_boot --alone on one node while the others
// are running. The others must keep serving when that node reports them as removed.
func TestMistakenForceBootDoesNotStopOtherNodes(t *testing.T) {
	testcluster.Run(t, testMistakenForceBootDoesNotStopOtherNodes)
}

func testMistakenForceBootDoesNotStopOtherNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	forced := nodes[0]
	forced.Kill()
	if output, err := forced.ctl("force_boot --alone"); err != nil {
		t.Fatal(err, output)
	}
	forced.Start()
	for _, n := range nodes[1:] {
		eventually(t, "the forced node has reported the other node as removed", func() bool {
			return strings.Contains(n.Output(), "was removed from the cluster")
		})
	}
	nodes[1].Restart()
	nodes[1].open().Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	nodes[2].open().Publish("work", amqp.Persistent, "m")
	if d := nodes[1].open().Pull("work"); string(d.Body) != "m" {
		t.Errorf("got %q", d.Body)
	}
	for _, n := range nodes[1:] {
		if strings.Contains(n.Output(), "accepts no clients") {
			t.Error("a node stopped accepting clients because the forced node removed it")
		}
	}
	forced.Kill() // its definitions differ, which would fail the final comparison
}

// killAndForget kills the node, and runs forget_cluster_node for it on another node.
func (n *node) killAndForget(other *node) {
	n.t.Helper()
	n.Kill()
	n.forgetThrough(other)
}

// forgetThrough runs forget_cluster_node for this node on another node, which cannot reach it.
func (n *node) forgetThrough(other *node) {
	n.t.Helper()
	eventually(n.t, "the node is forgotten", func() bool { // the other node must first notice that it is down
		_, err := other.ctl("forget_cluster_node " + n.name(2))
		return err == nil
	})
}

// awaitRemoved waits until the node knows that it was forgotten. It then checks that the node
// refuses clients, and cannot join a cluster without a reset.
func (n *node) awaitRemoved() {
	n.t.Helper()
	eventually(n.t, "status reports that the application is stopped", func() bool {
		output, _ := n.ctl("status")
		return strings.Contains(output, "requires the 'rabbit' app to be running") && !strings.Contains(output, "starting")
	})
	if c, err := testkit.Dial(n.Address()); err == nil {
		c.Close()
		n.t.Error("the node accepts clients")
	}
	if output, err := n.ctl("join_cluster n0@" + testcluster.NodeIP(n.Number-2)); err == nil || !strings.Contains(output, "was removed from the cluster") {
		n.t.Errorf("join_cluster before the reset was not refused as expected: %v, %s", err, output)
	}
}

// rejoin makes the node a member again by running the commands that its log recommends.
func (n *node) rejoin() {
	n.t.Helper()
	all := regexp.MustCompile("leveret ctl --data-dir [^ ]* stop_app && [^\"\n]*").FindAllString(n.Output(), -1)
	if len(all) == 0 {
		n.t.Fatal("the log contains no commands to rejoin the cluster")
	}
	for _, command := range strings.Split(all[len(all)-1], " && ") {
		if output, err := n.runCommand(command); err != nil {
			n.t.Fatalf("%s: %v, %s", command, err, output)
		}
	}
	n.open().Close()
}

// runCommand runs a command line that starts with "leveret", and returns its combined output.
func (n *node) runCommand(command string) (output string, err error) {
	return n.CLI(strings.Fields(command)[1:]...)
}

// ctl runs a "leveret ctl" command on the node.
func (n *node) ctl(words string) (output string, err error) {
	return n.runCommand("leveret ctl --data-dir " + n.Dir() + " " + words)
}

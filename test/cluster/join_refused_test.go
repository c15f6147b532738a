package cluster

import (
	"crypto/rand"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestInvalidNodesCannotJoin checks that the cluster refuses a node with a wrong secret or a
// duplicate name, and that the node logs the reason. Neither such nodes nor garbage on the
// inter-node port may disturb the cluster.
func TestInvalidNodesCannotJoin(t *testing.T) { testcluster.Run(t, testInvalidNodesCannotJoin) }

func testInvalidNodesCannotJoin(t *testing.T) {
	first := testcluster.Reserve(t, 4)
	nodes := []*node{prepareNode(t, first, 0, 2, "secret", ""), prepareNode(t, first, 1, 2, "secret", "")}
	launchCluster(t, nodes)
	ch := nodes[0].open()
	ch.Declare("q", true, nil)
	sendGarbage(t, nodes[0])
	for i, c := range []struct{ name, secret, extraConfig, says string }{
		{"another secret", "wrong", "", "does not have this cluster's secret"},
		{"a name that is taken", "secret", "node_name = " + nodes[0].name(0) + "\n", "the cluster has a node " + nodes[0].name(0)},
	} {
		n := prepareNode(t, first, 2+i, 2, c.secret, c.extraConfig)
		n.Launch()
		eventually(t, "the node logs that it is refused for "+c.name, func() bool { return strings.Contains(n.Output(), c.says) })
		if strings.Contains(n.Output(), "bootstrapped a new cluster") {
			t.Error("the refused node bootstrapped its own cluster")
		}
		n.Kill()
	}
	ch.Publish("q", amqp.Persistent, "still here")
	if d := nodes[1].open().Pull("q"); string(d.Body) != "still here" {
		t.Errorf("got %q", d.Body)
	}
}

// sendGarbage connects to the node's inter-node port and sends data that is not a handshake.
func sendGarbage(t *testing.T, n *node) {
	t.Helper()
	for _, text := range []string{"", "GET / HTTP/1.1\r\n\r\n", "AMQP\x00\x00\x09\x01", "LEVERET", rand.Text()} {
		c, err := testkit.Dial(n.NodeIP() + ":25672")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte(text)); err != nil {
			t.Error(err)
		}
		c.Close()
	}
}

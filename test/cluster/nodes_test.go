package cluster

import (
	"bytes"
	"encoding/json"
	"net/http"
	"reflect"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// node adds the helpers of these tests to a node of the harness.
type node struct {
	*testcluster.Node
	t testing.TB
}

var eventually = testkit.Eventually

// fixedLeaders is the configuration for tests that rely on leaders staying where they are, however
// slowly the test runs. Earlier releases reject the key.
const fixedLeaders = "queue_leader_rebalancing = false\n"

// startCluster starts a cluster of count nodes, and waits until it has formed.
func startCluster(t *testing.T, count int) []*node {
	t.Helper()
	return startClusterWith(t, count, "")
}

// startClusterWith is like startCluster, and appends extraConfig to the configuration of every
// node.
func startClusterWith(t *testing.T, count int, extraConfig string) []*node {
	t.Helper()
	nodes := prepareCluster(t, count, fixedLeaders+extraConfig)
	launchCluster(t, nodes)
	return nodes
}

// prepareCluster configures the nodes of a cluster without starting them.
func prepareCluster(t *testing.T, count int, extraConfig string, environ ...string) []*node {
	t.Helper()
	nodes, first := make([]*node, count), testcluster.Reserve(t, count)
	for i := range nodes {
		nodes[i] = prepareNode(t, first, i, count, "secret", extraConfig, environ...)
	}
	return nodes
}

// launchCluster starts prepared nodes. At the end of the test, it requires that all running nodes
// have the same definitions.
func launchCluster(t *testing.T, nodes []*node) {
	t.Helper()
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	t.Cleanup(func() {
		if !t.Failed() {
			awaitSameDefinitions(t, nodes)
		}
	})
}

// prepareNode configures node i of a cluster without starting it. first comes from testcluster.Reserve.
// It appends extraConfig to the configuration.
func prepareNode(t testing.TB, first, i, count int, secret, extraConfig string, environ ...string) *node {
	t.Helper()
	n := prepareStandalone(t, first+i, i, environ...)
	n.Configure(clusterConfig(first, i, count, secret) + extraConfig)
	return n
}

// prepareStandalone configures a standalone node without starting it.
func prepareStandalone(t testing.TB, number, i int, environ ...string) *node {
	t.Helper()
	n := &node{testcluster.NewNode(t, number, environ...), t}
	n.Configure("node_name = " + n.name(i) + "\n")
	return n
}

var clusterConfig = testcluster.ClusterConfig

// open opens a channel on the node.
func (n *node) open() *client.Channel {
	n.t.Helper()
	return client.Open(n.t, n.URL())
}

// definitions returns the definitions that the node exports.
func (n *node) definitions() (all map[string]any) {
	n.t.Helper()
	body := n.get(":15672/api/definitions")
	if err := json.NewDecoder(bytes.NewReader(body)).Decode(&all); err != nil {
		n.t.Fatalf("%v: %s", err, body)
	}
	return all
}

// get returns the body of a GET request, and fails the test on an error.
func (n *node) get(portAndPath string) []byte {
	n.t.Helper()
	body, err := n.Request(http.MethodGet, portAndPath, "")
	if err != nil {
		n.t.Fatal(err)
	}
	return body
}

// awaitSameDefinitions waits until all running nodes have the same definitions.
func awaitSameDefinitions(t testing.TB, nodes []*node) {
	t.Helper()
	var first, other map[string]any
	eventually(t, "all nodes have the same definitions", func() bool {
		first = nil
		for _, n := range nodes {
			if !n.Alive() {
				continue
			}
			if other = n.definitions(); first == nil {
				first = other
			}
			if !reflect.DeepEqual(first, other) {
				return false
			}
		}
		return true
	})
}

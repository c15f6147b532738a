package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/client"
)

// node is one broker process in its own network namespace.
type node struct {
	*harness.Broker
	*namespace
	t          testing.TB
	configFile string
}

// fixedLeaders is the configuration for tests that rely on leaders staying where they are, however
// slowly the test runs. Earlier releases reject the key.
const fixedLeaders = "queue_leader_rebalancing = false\n"

// startCluster starts a cluster of count nodes, and marks the test as parallel. The cluster has
// formed when startCluster returns.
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

// prepareCluster configures the nodes of a cluster without starting them, and marks the test as
// parallel.
func prepareCluster(t *testing.T, count int, extraConfig string) []*node {
	t.Helper()
	t.Parallel()
	nodes, first := make([]*node, count), reserveAddresses(count)
	for i := range nodes {
		nodes[i] = prepareNode(t, first, i, count, "secret", extraConfig)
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

// prepareNode configures node i of a cluster without starting it. first comes from reserveAddresses.
// It appends extraConfig to the configuration.
func prepareNode(t testing.TB, first, i, count int, secret, extraConfig string) *node {
	t.Helper()
	n := prepareStandalone(t, first+i, i)
	n.configure(clusterConfig(first, i, count, secret) + extraConfig)
	return n
}

// prepareStandalone configures a standalone node without starting it.
func prepareStandalone(t testing.TB, number, i int) *node {
	t.Helper()
	ns := newNamespace(t, number)
	host, file := fmt.Sprint(clientSubnet, number), filepath.Join(t.TempDir(), "leveret.conf")
	b := harness.Prepare(t, harness.Options{
		Host:      host,
		Arguments: []string{"--config", file, "--http", host + ":15672", "--metrics", host + ":15692"},
		Under:     ns.commandPrefix(),
	})
	n := &node{b, ns, t, file}
	n.configure(fmt.Sprintf("node_name = n%d@%s%d\n", i, nodeSubnet, number))
	return n
}

// clusterConfig returns the configuration of node i in a cluster of count nodes.
func clusterConfig(first, i, count int, secret string) string {
	text := fmt.Sprintf("node_name = n%d@%s%d\ncluster.listen = %s%d:25672\ncluster.secret = %s\n", i, nodeSubnet, first+i, nodeSubnet, first+i, secret)
	for k := range count {
		text += fmt.Sprintf("cluster.seeds.%d = %s%d:25672\n", k+1, nodeSubnet, first+k)
	}
	return text
}

// configure writes the configuration for the next start.
func (n *node) configure(text string) {
	n.t.Helper()
	if err := os.WriteFile(n.configFile, []byte(text+"loopback_users = none\n"), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// open opens a channel on the node.
func (n *node) open() *client.Channel {
	n.t.Helper()
	return client.Open(n.t, n.URL())
}

// freeze suspends the node's process, and thaw resumes it.
func (n *node) freeze() { n.signal(syscall.SIGSTOP) }
func (n *node) thaw()   { n.signal(syscall.SIGCONT) }

func (n *node) signal(s syscall.Signal) {
	n.t.Helper()
	if err := syscall.Kill(n.PID(), s); err != nil {
		n.t.Fatal(err)
	}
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
	body, err := n.request(http.MethodGet, portAndPath, "")
	if err != nil {
		n.t.Fatal(err)
	}
	return body
}

// request sends an HTTP request to the node. It returns an error if the connection fails or the
// status is 300 or higher; in the latter case the error contains the response body.
func (n *node) request(method, portAndPath, body string) ([]byte, error) {
	r, err := http.NewRequest(method, fmt.Sprint("http://", clientSubnet, n.number, portAndPath), strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.SetBasicAuth("guest", "guest")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	responseBody, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s", response.Status, responseBody)
	}
	return responseBody, err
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

// replyCode returns the AMQP reply code of err, or 0 if err is not an AMQP error.
func replyCode(err error) int {
	if e, ok := err.(*amqp.Error); ok {
		return e.Code
	}
	return 0
}

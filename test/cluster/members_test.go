package cluster

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestReplicaManagementAPI adds and removes replicas of quorum queues, and rebalances their
// leaders, through the management API.
func TestReplicaManagementAPI(t *testing.T) { testcluster.Run(t, testReplicaManagementAPI) }

func testReplicaManagementAPI(t *testing.T) {
	nodes := startCluster(t, 3)
	ch := nodes[0].open()
	for i := range 6 {
		ch.Declare(fmt.Sprint("q", i), true, amqp.Table{"x-queue-type": "quorum"})
	}
	for i := range 6 { // their hidden queues must not count
		nodes[0].put(fmt.Sprint("exchanges/%2f/x", i), `{"type":"x-recent-history","durable":true}`)
	}
	publishRange(nodes[0], "q0", 0, 100)
	replicas := func(method, queue, action string, node int, want string) {
		t.Helper()
		_, err := nodes[0].Request(method, ":15672/api/queues/quorum/%2F/"+queue+"/replicas/"+action, fmt.Sprintf(`{"node":%q}`, nodes[node].name(node)))
		if got := fmt.Sprint(err); !strings.Contains(got, want) {
			t.Errorf("%s %s on node %d: %s, want %s", action, queue, node, got, want)
		}
	}
	critical := func(node int, want string) {
		t.Helper()
		eventually(t, fmt.Sprintf("the quorum-critical check of node %d returns %s", node, want), func() bool {
			_, err := nodes[node].Request(http.MethodGet, ":15672/api/health/checks/node-is-quorum-critical", "")
			return strings.Contains(fmt.Sprint(err), want)
		})
	}
	awaitInSync(t, nodes, "q0")

	// A rebalance that is planned while queues are still moving may have to be repeated.
	eventually(t, "each node leads two queues", func() bool {
		if _, err := nodes[1].Request(http.MethodPost, ":15672/api/rebalance/queues", ""); err != nil {
			t.Fatal(err)
		}
		all := string(nodes[0].get(":15672/api/queues?columns=name,leader"))
		for i := range nodes {
			if strings.Count(all, fmt.Sprintf(`"leader":"n%d@`, i)) != 2 {
				return false
			}
		}
		return true
	})

	critical(0, "<nil>")
	replicas(http.MethodDelete, "q0", "delete", 2, "<nil>")
	critical(0, `queue 'q0' in vhost '/'`)
	time.Sleep(3 * time.Second) // the replica must not be added again automatically
	eventually(t, "the queue has two replicas", func() bool {
		s := nodes[0].quorumStatus("q0") + nodes[1].quorumStatus("q0")
		return strings.Contains(s, `"voter"`) && !strings.Contains(s, "n2@")
	})
	nodes[1].Kill()
	critical(0, `queue 'q1' in vhost '/'`)
	eventually(t, "the first node knows that the second one is down", func() bool {
		return strings.Contains(string(nodes[0].get(":15692/metrics")), "unreachable_cluster_peers_count 1")
	})
	replicas(http.MethodDelete, "q0", "delete", 0, "a majority of the other replicas is not reachable")
	// needs the node's vote, or forget_cluster_node
	replicas(http.MethodDelete, "q0", "delete", 1, "the queue would lose its quorum")
	nodes[1].Start()
	eventually(t, "the replica of the second node can be removed", func() bool {
		_, err := nodes[0].Request(http.MethodDelete, ":15672/api/queues/quorum/%2F/q0/replicas/delete", fmt.Sprintf(`{"node":%q}`, nodes[1].name(1)))
		return err == nil
	})
	replicas(http.MethodDelete, "q0", "delete", 0, "last_node")
	for _, i := range []int{1, 2} {
		if _, err := nodes[0].Request(http.MethodPost, fmt.Sprintf(":15672/api/queues/quorum/replicas/on/%s/grow", nodes[i].name(i)), `{"vhost_pattern":".*","queue_pattern":"^q0$","strategy":"all"}`); err != nil {
			t.Fatal(err)
		}
	}
	awaitInSync(t, nodes, "q0")
	consumeRange(nodes[2], "q0", 100)

	nodes[2].Kill()
	eventually(t, "the replicas of a dead node can be removed", func() bool {
		_, err := nodes[0].Request(http.MethodDelete, fmt.Sprintf(":15672/api/queues/quorum/replicas/on/%s/shrink", nodes[2].name(2)), "")
		return err == nil && !strings.Contains(string(nodes[0].get(":15672/api/queues?columns=members")), "n2@")
	})
	nodes[2].Start()
}

// TestStatusNamesAwaitedNodes checks that the status command names the nodes that a starting node
// waits for.
func TestStatusNamesAwaitedNodes(t *testing.T) { testcluster.Run(t, testStatusNamesAwaitedNodes) }

func testStatusNamesAwaitedNodes(t *testing.T) {
	nodes := prepareCluster(t, 3, "")
	nodes[0].Launch()
	eventually(t, "status names the missing nodes", func() bool {
		output, err := nodes[0].ctl("status")
		return err != nil && strings.Contains(output, "it is waiting for: ") &&
			strings.Contains(output, nodes[1].NodeIP()+":25672 is unreachable") &&
			strings.Contains(output, "start the missing nodes")
	})
	nodes[1].Launch()
	nodes[2].Launch()
	nodes[0].Await()
	if output, err := nodes[0].ctl("status"); err != nil {
		t.Error(err, output)
	}
}

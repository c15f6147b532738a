package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestQueueLocators checks how arguments, policies and settings choose the node that hosts a new
// queue, and the number of its replicas.
func TestQueueLocators(t *testing.T) { testcluster.Run(t, testQueueLocators) }

func testQueueLocators(t *testing.T) {
	nodes := startClusterWith(t, 3, "queue_master_locator = min-masters\nquorum_queue.initial_cluster_size = 2\n")
	nodes[0].put("policies/%2f/near", `{"pattern":"^near","definition":{"queue-master-locator":"client-local"}}`)
	nodes[0].put("policies/%2f/spread", `{"pattern":"^spread","definition":{"queue-leader-locator":"balanced","target-group-size":3}}`)
	ch := nodes[0].open()
	for _, c := range []struct {
		name      string
		arguments amqp.Table
		all       bool // the queues are spread over all nodes, instead of all being on the client's node
		members   int  // 0 for a classic queue
	}{
		{"classic", nil, true, 0},
		{"near", nil, false, 0},
		{"far", amqp.Table{"x-queue-master-locator": "client-local"}, false, 0},
		{"quorum", amqp.Table{"x-queue-type": "quorum"}, false, 2},
		{"balanced", amqp.Table{"x-queue-type": "quorum", "x-queue-leader-locator": "balanced"}, true, 2},
		{"spread", amqp.Table{"x-queue-type": "quorum"}, true, 3},
		{"one", amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}, false, 1},
		{"three", amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1, "x-quorum-target-group-size": 3}, false, 3},
	} {
		at := map[string]int{}
		for i := range 3 {
			queue := fmt.Sprint(c.name, i)
			ch.Declare(queue, true, c.arguments)
			var s queueInfo
			eventually(t, queue+" has a node", func() bool { s = nodes[1].queueInfo(queue); return s.Node != "" })
			at[s.Node]++
			if len(s.Members) != c.members {
				t.Errorf("%s is on %v", queue, s.Members)
			}
		}
		if c.all != (len(at) == 3) || !c.all && at[nodes[0].name(0)] != 3 {
			t.Errorf("the queues of %s are hosted by %v", c.name, at)
		}
		for i := range 3 {
			if _, err := ch.QueueDelete(fmt.Sprint(c.name, i), false, false, false); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestNodesAgreeOnQueueStatus checks that all nodes report the same leader and replicas for a
// queue, also after a failover and while a node is down.
func TestNodesAgreeOnQueueStatus(t *testing.T) { testcluster.Run(t, testNodesAgreeOnQueueStatus) }

func testNodesAgreeOnQueueStatus(t *testing.T) {
	nodes := startCluster(t, 3)
	var names []string
	for i, n := range nodes {
		names = append(names, n.name(i))
	}
	nodes[1].open().Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	nodes[1].open().Publish("work", amqp.Persistent, "a")
	agree := func(when string, online ...string) (leader string) {
		t.Helper()
		eventually(t, "all nodes agree "+when, func() bool {
			leader = ""
			for i, n := range nodes {
				if !n.Alive() {
					continue
				}
				s := n.queueInfo("work")
				if leader == "" {
					leader = s.Leader
				}
				if s.Leader != leader || s.Node != leader || !slices.Contains(online, leader) ||
					!slices.Equal(s.Members, names) || !slices.Equal(s.Online, online) ||
					!slices.Equal(nodes[i].nodesInRaftState("work", "leader"), []string{leader}) ||
					len(n.nodesInRaftState("work", "follower")) != len(online)-1 ||
					len(n.nodesInRaftState("work", "noproc")) != 3-len(online) {
					return false
				}
			}
			return leader != ""
		})
		return leader
	}
	if leader := agree("at first", names...); leader != names[1] {
		t.Errorf("the leader is %s, want the client's node", leader)
	}
	nodes[1].Kill()
	agree("without the first leader", names[0], names[2])
	check := func() string {
		// A failing check responds with an error status.
		output, _ := nodes[0].Request(http.MethodGet, ":15672/api/health/checks/node-is-quorum-critical", "")
		return string(output)
	}
	if body := check(); !strings.Contains(body, `"readable_name":"queue 'work' in vhost '/'"`) || !strings.Contains(body, `"name":"rabbitmq_metadata"`) {
		t.Errorf("with two of three nodes left, the quorum-critical check returned %s", body)
	}
	nodes[1].Start()
	leader := agree("after the node has returned", names...)
	nodes[slices.Index(names, leader)].Restart()
	if other := agree("after a restart of the leader", names...); other == leader {
		t.Errorf("%s is still the leader: it did not transfer leadership before its restart", leader)
	}
	eventually(t, "the metadata Raft group has one leader", func() bool {
		return !slices.ContainsFunc(nodes, func(n *node) bool {
			return strings.Count(string(n.get(":15672/api/nodes?columns=raft_state")), `"leader"`) != 1
		})
	})
	eventually(t, "the quorum-critical check passes", func() bool { return strings.Contains(check(), `"ok"`) })
	if d := nodes[1].open().Pull("work"); string(d.Body) != "a" {
		t.Errorf("got %q, want a", d.Body)
	}
}

// nodesInRaftState returns the nodes whose replicas of a queue are in the given Raft state.
func (n *node) nodesInRaftState(queue, state string) (names []string) {
	n.t.Helper()
	var all []struct {
		Node  string `json:"Node Name"`
		State string `json:"Raft State"`
	}
	output, err := n.Request(http.MethodGet, ":15672/api/queues/quorum/%2f/"+queue+"/status", "")
	if err != nil || json.Unmarshal(output, &all) != nil {
		return nil // the queue has no leader
	}
	for _, one := range all {
		if one.State == state {
			names = append(names, one.Node)
		}
	}
	return names
}

package cluster

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func (n *node) expectSeenResponse(method, path, body string, seen, status int, part string) {
	n.t.Helper()
	response := n.startRequest(method, fmt.Sprint("/api/", path, "?seen_messages=", seen), body, nil)
	if got, _ := io.ReadAll(response.Body); response.StatusCode != status || !strings.Contains(string(got), part) {
		n.t.Errorf("%s %s with %d: %d %s, want %d with %s", method, path, seen, response.StatusCode, got, status, part)
	}
}

func TestEveryNodeChecksSeenMessages(t *testing.T) {
	testcluster.Run(t, testEveryNodeChecksSeenMessages)
}

func testEveryNodeChecksSeenMessages(t *testing.T) {
	nodes := startCluster(t, 3)
	for _, n := range nodes {
		n.awaitResponse(":15672/api/leveret/checks/seen-messages", `"ok"`)
	}
	nodes[0].put("policies/%2f/single", `{"pattern":"^single","definition":{"ha-mode":"exactly","ha-params":1}}`)
	for name, kind := range map[string]string{"single": "classic", "default": "classic", "quorum": "quorum",
		"stream": "stream"} {
		for i, n := range nodes {
			name := fmt.Sprint(name, i)
			for _, suffix := range []string{"/contents", ""} {
				if kind == "stream" && suffix != "" {
					continue
				}
				nodes[0].declareFilled(name, amqp.Table{"x-queue-type": kind}, 3)
				n.expectSeenResponse("DELETE", "queues/%2f/"+name+suffix, "", 0, http.StatusConflict, `"messages":3`)
				n.expectSeenResponse("DELETE", "queues/%2f/"+name+suffix, "", 3, http.StatusNoContent, "")
			}
		}
	}
	awaitSameDefinitions(t, nodes)
	nodes[1].declareFilled("single", nil, 5)
	nodes[2].declareFilled("replicated", nil, 2)
	const limit = `{"pattern":".","definition":{"max-length":1}}`
	for _, n := range nodes {
		n.expectSeenResponse("DELETE", "vhosts/%2f", "", 0, http.StatusConflict, `"messages":7`)
		n.expectSeenResponse("PUT", "operator-policies/%2f/p", limit, 0, http.StatusConflict, `"messages":5`)
	}

	nodes[1].Stop()
	for _, path := range []string{"queues/%2f/single", "queues/%2f/single/contents", "vhosts/%2f"} {
		nodes[0].expectSeenResponse("DELETE", path, "", 7, http.StatusConflict, "count_unknown")
	}
	nodes[0].expectSeenResponse("PUT", "operator-policies/%2f/p", limit, 5, http.StatusConflict, "count_unknown")
	if got := string(nodes[0].get(":15672/api/queues/%2f/single")); strings.Contains(got, `"messages`) {
		t.Errorf("an unavailable queue has a count: %s", got)
	}
	nodes[0].deleteByAPI("queues/%2f/single", "")
}

func TestSeenMessagesAreCountedAcrossNodes(t *testing.T) {
	testcluster.Run(t, testSeenMessagesAreCountedAcrossNodes)
}

func testSeenMessagesAreCountedAcrossNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].put("stream/super-streams/%2f/topic", `{"partitions":3}`)
	nodes[0].put("exchanges/%2f/later",
		`{"type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"direct"}}`)
	awaitSameDefinitions(t, nodes)
	for i, n := range nodes {
		n.awaitResponse(":15672/api/leveret/checks/seen-messages", `"ok"`)
		publishRange(n, fmt.Sprint("topic-", i), 0, 2)
		for _, delay := range []int{1, 3_600_000} {
			n.open().Send("later", "typo", amqp.Publishing{Headers: amqp.Table{"x-delay": delay}})
		}
	}
	nodes[0].awaitResponse(":15672/api/exchanges/%2f/later", `"messages_parked":3`, `"messages_delayed":6`)
	for i, c := range []struct {
		path  string
		count int
	}{{"stream/super-streams/%2f/topic", 6}, {"leveret/exchanges/%2f/later/parked", 3}, {"exchanges/%2f/later", 3}} {
		for _, n := range nodes {
			n.expectSeenResponse("DELETE", c.path, "", 0, http.StatusConflict, fmt.Sprint(`"messages":`, c.count))
		}
		nodes[i].expectSeenResponse("DELETE", c.path, "", c.count, http.StatusNoContent, "")
	}
}

// A node of the release would ignore the count.
func TestSeenMessagesWaitForClusterVersion(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, fixedLeaders)
	useRelease(t, harness.LatestRelease, nodes[0])
	launchCluster(t, nodes)
	nodes[0].declareFilled("work", quorumType, 5)
	nodes[1].expectSeenResponse("DELETE", "queues/%2f/work/contents", "", 0, http.StatusConflict, "rolling upgrade")
	for i, want := range []int{http.StatusNotFound, http.StatusConflict} {
		if got := nodes[i].startRequest("GET", "/api/leveret/checks/seen-messages", "", nil).StatusCode; got != want {
			t.Errorf("the check of node %d has the status %d, want %d", i, got, want)
		}
	}
	nodes[1].awaitResponse(":15672/api/queues/%2f/work", `"messages":5`)
}

func TestPolicyImpactCountsTargetOnAnotherNode(t *testing.T) {
	testcluster.Run(t, testPolicyImpactCountsTargetOnAnotherNode)
}

func testPolicyImpactCountsTargetOnAnotherNode(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].open().Declare("work", true, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	nodes[1].open().Declare("dead", true, amqp.Table{"x-max-length": 5, "x-overflow": "reject-publish"})
	awaitSameDefinitions(t, nodes)
	publishRange(nodes[0], "work", 0, 10)
	publishRange(nodes[1], "dead", 0, 2)
	for _, n := range nodes {
		n.awaitResponse(":15672/api/leveret/checks/seen-messages", `"ok"`)
		got, _ := io.ReadAll(n.startRequest("POST", "/api/leveret/policies/%2f/impact",
			`{"changes":[{"name":"p","pattern":"^work$","definition":{"max-length":3}}]}`, nil).Body)
		expectText(t, string(got), `"dropped":0,"dead_lettered":3,"parked":4`)
	}
}

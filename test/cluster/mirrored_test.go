package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// queueInfo is the placement of a queue as the management API reports it.
type queueInfo struct {
	Node        string
	Policy      string
	Mirrors     []string `json:"slave_nodes"`
	InSync      []string `json:"synchronised_slave_nodes"`
	Recoverable []string `json:"recoverable_slaves"`
	Leader      string
	Members     []string
	Online      []string
}

// queueInfo fetches the placement of a queue from the node, with the node names sorted.
func (n *node) queueInfo(queue string) (s queueInfo) {
	n.t.Helper()
	body := n.get(":15672/api/queues/%2f/" + queue)
	if err := json.Unmarshal(body, &s); err != nil {
		n.t.Fatalf("%v: %s", err, body)
	}
	for _, names := range [][]string{s.Mirrors, s.InSync, s.Recoverable, s.Members, s.Online} {
		slices.Sort(names)
	}
	return s
}

// put sends a PUT request to the management API, and fails the test on an error.
func (n *node) put(path, body string) {
	n.t.Helper()
	if _, err := n.Request(http.MethodPut, ":15672/api/"+path, body); err != nil {
		n.t.Fatal(err)
	}
}

// name returns the node's name in the cluster. i is its index.
func (n *node) name(i int) string { return fmt.Sprintf("n%d@%s", i, n.NodeIP()) }

// TestMirroredQueuesSurviveFailover checks that ha-mode policies replicate classic queues, and that
// these queues keep their classic behaviour and survive the loss of a node.
func TestMirroredQueuesSurviveFailover(t *testing.T) {
	testcluster.Run(t, testMirroredQueuesSurviveFailover)
}

func testMirroredQueuesSurviveFailover(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	names := make([]string, 3)
	for i, n := range nodes {
		names[i] = n.name(i)
	}
	// The test kills nodes[0]. That must not be the node that bootstrapped the cluster, which is
	// the only voter for the first seconds.
	nodes[0], nodes[1], names[0], names[1] = nodes[1], nodes[0], names[1], names[0]
	nodes[0].put("policies/%2f/all", `{"pattern":"^all","definition":{"ha-mode":"all"}}`)
	nodes[0].put("policies/%2f/two", `{"pattern":"^two","definition":{"ha-mode":"exactly","ha-params":2,"ha-sync-mode":"automatic"}}`)
	nodes[0].put("policies/%2f/nodes", fmt.Sprintf(`{"pattern":"^nodes","definition":{"ha-mode":"nodes","ha-params":[%q,%q]}}`, names[1], names[2]))
	ch := nodes[0].open()
	ch.Declare("all", true, amqp.Table{"x-max-priority": 5})
	ch.Declare("two", true, nil)
	ch.Declare("nodes", true, nil)
	ch.Declare("none", true, nil)
	for queue, mirrors := range map[string]int{"all": 2, "two": 2, "nodes": 1, "none": 0} {
		for _, n := range nodes {
			var got queueInfo
			eventually(t, queue+" has its mirrors", func() bool { got = n.queueInfo(queue); return len(got.InSync) == mirrors })
			at := append([]string{got.Node}, got.InSync...)
			if len(got.Mirrors) != mirrors || len(got.Recoverable) != mirrors || mirrors > 0 && got.Policy != queue ||
				slices.Contains(at, names[0]) != (queue != "nodes") || queue != "nodes" && got.Node != names[0] {
				t.Errorf("node %d reports %s as %+v", n.Number, queue, got)
			}
		}
	}

	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	for _, queue := range []string{"all", "nodes"} {
		for i := range 10 { // all messages are transient
			ch.PublishTo("", queue, true, amqp.Publishing{
				Priority: uint8(i), Body: []byte(fmt.Sprint(i)),
			})
		}
	}
	worker := nodes[2].open()
	if err := worker.Qos(4, 0, true); err != nil { // a channel-wide prefetch, which only classic queues support
		t.Fatal(err)
	}
	first := client.Take(t, worker.Deliveries("all", false), 4)
	checkShortLived := declareShortLivedMirrors(t, nodes[0], nodes[1])
	nodes[0].Kill()
	bodies := func(ds []amqp.Delivery) (all []string) {
		for _, d := range ds {
			all = append(all, string(d.Body))
		}
		return all
	}
	if got := strings.Join(bodies(first), " "); got != "5 6 7 8" {
		t.Errorf("the first messages are %s", got)
	}
	other := nodes[1].open()
	other.Prefetch(20)
	if got := strings.Join(bodies(client.Take(t, other.Deliveries("all", false), 6)), " "); got != "9 4 3 2 1 0" {
		t.Errorf("the next messages are %s", got)
	}
	if err := first[3].Ack(true); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(bodies(client.Take(t, other.Deliveries("nodes", true), 10)), " "); got != "0 1 2 3 4 5 6 7 8 9" {
		t.Errorf("the other queue has %s", got)
	}
	checkShortLived()
	if output, err := nodes[1].Request(http.MethodGet, ":15672/api/health/checks/node-is-mirror-sync-critical", ""); err == nil || !strings.Contains(string(output), `"name":"all"`) {
		t.Errorf("with two of three nodes left, the mirror-sync check returned %s", output)
	}
	if got := nodes[1].queueInfo("all"); len(got.Mirrors) != 1 || len(got.Recoverable) != 2 {
		t.Errorf("after the loss of its leader, the queue is reported as %+v", got)
	}
}

func TestRedeclaredAutoDeleteQueueSurvivesFailover(t *testing.T) {
	testcluster.Run(t, testRedeclaredAutoDeleteQueueSurvivesFailover)
}

func testRedeclaredAutoDeleteQueueSurvivesFailover(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[1].put("policies/%2f/all", `{"pattern":"^q","definition":{"ha-mode":"all"}}`)
	ch := nodes[1].open()
	declareAndPublish := func(body string) {
		if _, err := ch.QueueDeclare("q", true, true, false, false, amqp.Table{"x-dead-letter-at-least-once": true,
			"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}); err != nil {
			t.Fatal(err)
		}
		ch.Publish("q", amqp.Persistent, body)
	}
	declareAndPublish("old")
	last := nodes[1].open()
	if err := client.Take(t, last.Deliveries("q", false), 1)[0].Reject(false); err != nil {
		t.Fatal(err)
	}
	last.Close()
	declareAndPublish("new")
	other := nodes[2].open()
	other.Declare("dead", true, nil)
	expectDeliveries(t, other, "dead", "old")
	nodes[1].Kill()
	time.Sleep(time.Minute)
	if n, exists := other.Ready("q"); n != 1 {
		t.Errorf("the queue exists: %v, with %d messages; want true and 1", exists, n)
	}
}

// declareShortLivedMirrors declares two mirrored queues on a node that the caller will kill: a
// transient queue, and an auto-delete queue whose consumer is on the survivor. The returned
// function checks that both fail over, and are deleted at the right time.
func declareShortLivedMirrors(t *testing.T, doomed, survivor *node) (check func()) {
	t.Helper()
	ch := doomed.open()
	for _, queue := range []string{"all-transient", "all-auto"} {
		if _, err := ch.QueueDeclare(queue, queue == "all-auto", queue == "all-auto", false, false, nil); err != nil {
			t.Fatal(err)
		}
		ch.Publish(queue, amqp.Transient, "a", "b")
	}
	last := survivor.open()
	last.Prefetch(1)
	held := client.Take(t, last.Deliveries("all-auto", false), 1)[0]
	if _, err := survivor.open().QueueDelete("all-auto", true, false, false); client.ReplyCode(err) != amqp.PreconditionFailed {
		t.Errorf("if-unused delete of a queue with a consumer returned %v, want 406", err)
	}
	if _, err := survivor.open().QueueDelete("all-transient", true, true, false); client.ReplyCode(err) != amqp.PreconditionFailed {
		t.Errorf("if-empty delete of a queue with messages returned %v, want 406", err)
	}
	return func() {
		other := survivor.open()
		if q := other.Declare("all-transient", false, nil); q.Messages != 2 {
			t.Errorf("the transient queue has %d messages, want 2", q.Messages)
		}
		if d := other.Pull("all-transient"); string(d.Body) != "a" {
			t.Errorf("the transient queue begins with %q, want a", d.Body)
		}
		if n, exists := other.Ready("all-auto"); n != 1 || !exists || string(held.Body) != "a" {
			t.Errorf("the auto-delete queue exists: %v, with %d messages; want true and 1", exists, n)
		}
		if _, err := survivor.open().QueueDelete("all-transient", true, false, false); err != nil {
			t.Errorf("an unused queue cannot be deleted: %v", err)
		}
		last.Close()
		eventually(t, "the queue is deleted with its last consumer", func() bool {
			_, exists := other.Ready("all-auto")
			return !exists
		})
	}
}

// TestPolicyMirrorsExistingQueue checks that a queue that is older than its policy gains mirrors
// and keeps its messages and bindings, even if its home node restarts during the conversion.
//
//tier:race
func TestPolicyMirrorsExistingQueue(t *testing.T) { testcluster.Run(t, testPolicyMirrorsExistingQueue) }

func testPolicyMirrorsExistingQueue(t *testing.T) {
	nodes := startCluster(t, 3)
	ch := nodes[1].open()
	ch.Declare("work", true, nil)
	ch.Bind("work", "key", "amq.direct")
	var bodies []string
	for i := range 300 {
		bodies = append(bodies, fmt.Sprint(i))
	}
	ch.Publish("work", amqp.Persistent, bodies[:100]...)
	nodes[2].put("policies/%2f/all", `{"pattern":".*","definition":{"ha-mode":"all"}}`)
	eventually(t, "the policy applies", func() bool { return nodes[1].queueInfo("work").Policy == "all" })
	other := nodes[0].open()
	other.Publish("work", amqp.Persistent, bodies[100:200]...)
	nodes[1].Restart()
	other.Publish("work", amqp.Persistent, bodies[200:]...)
	eventually(t, "the queue has mirrors", func() bool { return len(nodes[2].queueInfo("work").InSync) == 2 })
	nodes[1].Kill()
	ch = nodes[2].open()
	ch.PublishTo("amq.direct", "key", true, amqp.Publishing{Body: []byte("last")})
	for i, d := range client.Take(t, nodes[0].open().Deliveries("work", true), 301) {
		if want := append(bodies, "last")[i]; string(d.Body) != want {
			t.Fatalf("message %d is %s, want %s", i, d.Body, want)
		}
	}
	nodes[1].Start()
}

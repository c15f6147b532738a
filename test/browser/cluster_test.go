package browser

import (
	"fmt"
	"io"
	"log/slog"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/server"
)

// newCluster configures three cluster nodes without starting them.
func newCluster(t *testing.T) []*node {
	t.Helper()
	t.Parallel()
	seeds := testkit.ReserveAddresses(t, 3)
	nodes := make([]*node, len(seeds))
	for i := range seeds {
		nodes[i] = &node{t: t, clock: &clock{}, options: server.Options{DataDir: t.TempDir(), HTTP: "127.0.0.1:0",
			NodeName: fmt.Sprintf("n%d@127.0.0.1", i),
			Logger:   slog.New(slog.NewTextHandler(io.Discard, nil)),
			Cluster:  server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")}}}
	}
	return nodes
}

// startCluster starts the nodes concurrently, because each waits for the others.
func startCluster(t *testing.T, nodes []*node) {
	t.Helper()
	var options []server.Options
	for _, n := range nodes {
		options = append(options, n.options)
	}
	for i, s := range nodetest.StartAll(t, options...) {
		n := nodes[i]
		t.Cleanup(n.stop)
		n.server, n.options.HTTP, n.options.AMQP = s, s.HTTPAddr(), s.Addr()
		client.AwaitNodes(t, n.options.HTTP, len(nodes))
		n.Channel = client.Open(t, s.URL())
	}
}

// TestCluster checks that one node's UI shows the queues of all nodes, their replicas, and the
// nodes that are down.
func TestCluster(t *testing.T) {
	nodes := newCluster(t)
	for i, n := range nodes {
		n.options.Cluster.Placement.MemberPlacementTag = "az"
		n.options.Web.API.NodeTags = map[string]string{"az": fmt.Sprint("<b>", i)}
	}
	startCluster(t, nodes)
	nodes[0].Declare("here", true, nil)
	nodes[0].Publish("here", amqp.Persistent, "one")
	nodes[1].callAPI("PUT", "policies/%2F/single", `{"pattern":"^there$","definition":{"ha-mode":"exactly","ha-params":1}}`)
	nodes[1].Declare("there", true, nil)
	nodes[1].Declare("copied", true, amqp.Table{"x-queue-type": "quorum"})
	p := nodes[0].openUI("#/queues")
	p.see("there")
	p.see("n1@127.0.0.1")
	p.navigate("#/queues/%2F/copied")
	p.see("3 of 3 replicas online")
	p.see("Leader: n1@127.0.0.1 (zone <b>1)")
	p.see("Followers: ")
	p.navigate("#/queues/%2F/there")
	p.see("No ready messages.")
	p.see("Node: n1@127.0.0.1")
	checkDeduplicationBacklog(nodes[0], p)
	p.navigate("#/nodes")
	p.see("n2@127.0.0.1 (zone <b>2)")
	p.see("Uptime")
	p.navigate("#/nodes/n9@127.0.0.1")
	p.see("This node is not a member of the cluster.")
	nodes[1].stop()
	p.see("n1@127.0.0.1 is unreachable")
	p.allowError("status of 503") // requests for a queue fail during its failover, or while its node is down
	p.allowError("status of 400")
	p.navigate("#/")
	p.see("unreachable: n1@127.0.0.1; unavailable queues: 1.")
	p.navigate("#/queues")
	p.seeRow("Queues", "|there|", "Node down") // the overview has this text too
	p.click("Select visible rows")
	p.click("Delete…")
	p.see("1 message will be deleted. The message count of 1 unavailable queue is unknown.")
	p.see("queues and at least 1 message")
	p.click("Cancel")
	p.navigate("#/queues/%2F/there")
	p.see("The queue is unavailable until that node is back.")
	p.click("Publish")
	p.fill("Body", "for nobody")
	p.click("Publish")
	p.see("there is on node n1@127.0.0.1, which is unreachable")
	p.click("Cancel")
	p.click("More actions")
	p.click("Purge…")
	await[bool](p, "the error notification",
		`document.querySelector(".notification.bad")?.innerText.includes("there is on node n1@127.0.0.1, which is down.")`)
	p.seeNo("NaN")
	p.navigate("#/queues/%2F/copied")
	p.see("Degraded")
	p.see("2 of 3 replicas online")
	p.navigate("#/queues?show=degraded")
	p.see("2 of 3")
	p.seeNo("Node down")
	nodes[2].stop()
	p.navigate("#/")
	p.see("Without a majority of nodes, declarations fail")
	p.navigate("#/queues/%2F/copied")
	p.see("copied has no leader.")
}

// checkDeduplicationBacklog checks that the UI counts the messages that a deduplication exchange holds for a full
// queue, and offers no Delayed tab, which could not list them.
func checkDeduplicationBacklog(n *node, p *page) {
	n.Declare("full", true, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	n.DurableExchange("once", "x-message-deduplication",
		amqp.Table{"x-cache-size": 1})
	n.Bind("full", "", "once")
	n.Send("once", "", amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": "k"}})
	p.navigate("#/exchanges")
	await[bool](p, "the waiting message", `[...document.querySelectorAll("tr")]
		.some(row => row.innerText.includes("once") && [...row.cells].some(cell => cell.innerText === "1"))`)
	p.navigate("#/exchanges/%2F/once")
	p.seeTexts("[data-tab]", "Bindings|Charts|Settings")
}

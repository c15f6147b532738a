package browser

import (
	"testing"

	"github.com/chromedp/chromedp"
	amqp "github.com/rabbitmq/amqp091-go"
)

func TestTopicPermissions(t *testing.T) {
	n := start(t)
	n.addUser("shop", "", ".*", ".*", ".*")
	p := n.openUI("#/users/shop")
	p.click("Set topic permissions")
	p.fill("Topic exchange", "amq.topic")
	p.fill("Write (regex)", "^eu")
	p.click("Save")
	p.see("all queues and exchanges; topic permissions apply")
	n.wantAPI("topic-permissions", `"exchange":"amq.topic","write":"^eu","read":".*"`)
	p.click("Set topic permissions")
	p.submitNow("Topic exchange", "amq.topic")
	p.see("write: ^eu → .*")
	p.click("Cancel")
	p.click("Actions for / on amq.topic")
	p.click("Remove…")
	n.wantAPI("topic-permissions", `"write":"^eu"`)
	p.click("Allow all routing keys")
	p.see("No topic permissions.")
	n.wantAPI("topic-permissions", "[]")
}

// TestRemovingUnnamedTopicPermissionKeepsOthers uses the empty exchange name, for which the API has
// no path of its own.
func TestRemovingUnnamedTopicPermissionKeepsOthers(t *testing.T) {
	n := start(t)
	n.addUser("shop", "", ".*", ".*", ".*")
	n.callAPI("PUT", "topic-permissions/%2F/shop", `{"exchange":"","write":"^a","read":"^a"}`)
	n.callAPI("PUT", "topic-permissions/%2F/shop", `{"exchange":"amq.topic","write":"^eu","read":"^eu"}`)
	p := n.openUI("#/users/shop")
	p.click("Actions for / on the default exchange")
	p.click("Remove…")
	p.click("Allow all routing keys")
	p.see("Nothing was removed.")
	n.wantAPI("topic-permissions", `"write":"^eu"`)
}

func TestExchangeToExchangeBinding(t *testing.T) {
	n := start(t)
	p := n.openUI("#/exchanges/%2F/amq.headers")
	p.click("Bind exchange")
	p.fill("Destination exchange", "amq.fanout")
	p.click("Advanced settings")
	p.fill("Arguments", "country = 31")
	p.click("Bind")
	p.see("Bound amq.headers → amq.fanout.")
	n.wantAPI("exchanges/%2F/amq.fanout/bindings/destination", `"arguments":{"country":31}`)
	p.click("Charts")
	p.see("routed to queues")
	p.navigate("#/exchanges/%2F/amq.fanout")
	p.click("Actions for binding from amq.headers")
	p.click("Unbind")
	p.see("This cannot be undone.")
	p.click("Unbind")
	p.wantNoUndo("Unbound amq.headers → amq.fanout.")
	n.wantAPI("exchanges/%2F/amq.fanout/bindings/destination", "[]")
}

func TestListsAndRegexFilter(t *testing.T) {
	n := start(t)
	n.Declare("orders-1", true, nil)
	n.Declare("orders-eu", true, nil)
	n.consume("printer", "orders-1", 17)
	p := n.openUI("#/queues")
	p.click("Regex")
	p.fill("Filter by name", `^ORDERS-\d$`)
	p.see(`1 queue matching ^ORDERS-\d$`)
	p.seeNo("orders-eu")
	p.allowError("status of 400")
	p.fill("Filter by name", "(")
	p.see("Invalid regular expression")

	p.navigate("#/exchanges?name=direct$|topic$&use_regex=true")
	p.see("amq.topic")
	await[bool](p, "two rows", `document.querySelectorAll("table.virtual td a").length === 2`)

	p.navigate("#/connections")
	p.see("Peer address")
	p.see(n.Connection.LocalAddr().String() + "\tAMQP 0-9-1\tno")
	p.click("Show channels")
	p.see("printer (1)")
	await[bool](p, "the prefetch limit", `button(scope, "printer (1)").closest("tr").innerText.includes("17")`)
	p.click("printer (1)")
	p.see("Client properties")
}

func TestHeaderAndOverview(t *testing.T) {
	n := start(t)
	n.callAPI("PUT", "cluster-name", `{"name":"<b>prod</b>"}`)
	n.Declare("jobs", true, nil)
	n.Publish("jobs", amqp.Persistent, "without a timestamp")
	p := n.openUI("")
	for _, text := range []string{"<b>prod</b>", "confirmed", "redelivered"} {
		p.see(text)
	}
	p.emulate(375, "light")
	if !eval[bool](p, `button(document, "Admin").getBoundingClientRect().right <= innerWidth`) {
		t.Error("the Admin tab is out of sight at 375 px")
	}
	p.emulate(1280, "light")
	n.awaitAPI("leveret/queues/%2F/jobs/messages", `"min_age_ms":\d`)
	p.navigate("#/queues/%2F/jobs")
	p.see("≥ ")
	p.click("Help")
	p.do(chromedp.Navigate(await[string](p, "the link to the API", `button(scope, "HTTP API").href`)))
	p.see("/api/queues/{vhost}/{queue}")
}

// TestFormsAcrossNodes uses one node's UI for queues that other nodes host.
//
//tier:full
func TestFormsAcrossNodes(t *testing.T) {
	nodes := newCluster(t)
	for _, n := range nodes {
		n.options.Cluster.Placement.ClassicReplicas = 1 // a replicated queue cannot be moved
	}
	startCluster(t, nodes)
	m := richMessage()
	nodes[0].Declare("copies", true, nil)
	p := nodes[0].openUI("")
	for i, kind := range []string{"classic", "quorum"} {
		host := nodes[i+1]
		host.Declare(kind, true, amqp.Table{"x-queue-type": kind})
		n := nodes[0]
		n.awaitAPI("queues/%2F?columns=name", kind)
		host.Send("", kind, m)
		n.awaitAPI("queues/%2F/"+kind, `"messages_ready":1`)
		p.navigate("#/queues/%2F/" + kind)
		p.see(kind + " · durable")
		p.click("Republish")
		p.fill("Routing key", "copies")
		p.click("Publish copy")
		p.see("Routed to copies.")
		wantSameMessage(t, n.Pull("copies"), m)
	}
	p.navigate("#/policies")
	p.click("Add policy")
	p.fill("Pattern (regex)", "classic|quorum")
	p.fill("Max length", "0")
	p.see("2 messages will be dropped immediately: 1 of 1 in classic, 1 of 1 in quorum.")

	p.navigate("#/queues/%2F/classic")
	p.see("Node: n1@127.0.0.1")
	p.click("More actions")
	p.click("Move to another node…")
	p.allowError("status of 503") // the queue is unavailable for a moment while it changes nodes
	p.click("Move queue")
	p.see("Moved classic to n0@127.0.0.1.")
	p.see("Node: n0@127.0.0.1")
	wantSameMessage(t, nodes[0].Pull("classic"), m)
}

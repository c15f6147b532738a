package browser

import (
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

//tier:full
func TestShovelIsPausedAndEdited(t *testing.T) {
	n, other := startWithLinks(t)
	n.addLinks(other)
	n.callAPI("PUT", "leveret/links/shovel/%2F/orders-to-eu/edit",
		`{"changes":{"reconnect-delay":0.5,"ack-mode":"on-confirm","dest-publish-properties":{"app_id":"7"}}}`)
	n.callAPI("PUT", "policies/%2F/ttl", `{"pattern":"^orders$","definition":{"message-ttl":3600000}}`)
	p := n.openUI("#/shovels")
	p.click("orders-to-eu")
	p.allowError("status of 409")
	p.click("Pause")
	p.click("Pause link")
	p.see("The source queue 'orders' has message-ttl")
	p.click("Pause anyway")
	p.see("Messages wait at the source")
	n.Publish("orders", amqp.Persistent, "d")

	p.navigate("#/queues/%2F/orders")
	p.click("shovel orders-to-eu (paused)")
	p.click("Edit")
	p.fill("Destination URI", n.otherURI("", "")+"?heartbeat=5")
	p.click("Save")
	p.seeAtField("Destination password", "valid only for the stored URI")
	if eval[bool](p, `[...document.querySelectorAll("input, textarea")].some(e => e.value.includes("s3cret"))`) {
		t.Error("a field contains the password")
	}
	p.fill("Destination URI", n.otherURI("", ""))
	p.fill("Destination queue", "renamed")
	p.click("Save")
	p.see("queue renamed")
	p.wantNoPassword()
	n.awaitAPI("parameters/shovel/%2F/orders-to-eu", `"on-confirm".*"app_id":"7".*"reconnect-delay":0.5.*"amqp://"`)
	p.click("Resume")
	n.awaitAPI("shovels", `"forwarded":1\b`)
	if got := client.Bodies(other.Drain("renamed")); got != "d" {
		t.Errorf("the destination has %q", got)
	}

	p.navigate("#/dynamic-shovels/%2F/audit")
	p.see("ACCESS_REFUSED")
	p.click("Edit")
	p.fill("Source password", linkPassword)
	p.click("Save")
	n.awaitAPI("shovels/vhost/%2F/audit", `"link_state":"running"`)
}

//tier:full
func TestPolicymakerPausesAnUpstream(t *testing.T) {
	n, other := startWithLinks(t)
	n.addLinks(other)
	n.addUser("maker", "policymaker", ".*", ".*", ".*")
	p := n.openUIAs("maker", "#/federation-upstreams/%2F/spare")
	p.see("you need the monitoring tag")
	p.wantNoPassword()
	p.navigate("#/federation-upstreams/%2F/eu")
	p.see("max-hops")
	p.click("Pause")
	p.see("cannot check per-message TTLs")
	p.click("Pause link")
	p.see("Paused the upstream eu.")
}

//tier:full
func TestMonitorSeesAPausedUpstream(t *testing.T) {
	n, other := startWithLinks(t)
	n.addLinks(other)
	n.addUser("watcher", "monitoring", ".*", ".*", ".*")
	n.callAPI("PUT", "leveret/links/federation-upstream/%2F/eu/pause", "")
	p := n.openUIAs("watcher", "#/federation-upstreams/%2F/eu")
	p.seeRow("Links", "Paused", "exchange events")
	if p.hasButton("Resume") || p.hasButton("Edit") {
		t.Errorf("the page offers changes:\n%s", p.dump())
	}
	p.navigate("#/")
	p.see("1 running, 1 paused, 1 not forwarding")
}

//tier:full
func TestDeleteDialogsNameDependents(t *testing.T) {
	n, other := startWithLinks(t)
	n.addLinks(other)
	n.Exchange("clicks", "direct")
	n.Declare("clicks-0", true, amqp.Table{"x-queue-type": "stream"})
	n.callAPI("POST", "bindings/%2F/e/clicks/q/clicks-0", `{"routing_key":"0","arguments":{"x-stream-partition-order":0}}`)
	p := n.openUI("#/vhosts/%2F")
	p.click("Delete…")
	p.see("Shovels that will be deleted: audit and orders-to-eu.")
	for hash, text := range map[string]string{
		"#/queues/%2F/orders":    "Read by shovel orders-to-eu.",
		"#/queues/%2F/clicks-0":  "clicks-0 is a partition of the super stream or Kafka topic clicks.",
		"#/exchanges/%2F/clicks": "Its partitions stay as separate streams: clicks-0.",
		"#/exchanges/%2F/events": "Written to by shovel audit and federation upstream eu.",
	} {
		p.click("Cancel")
		p.showView(view{hash: hash, setup: openDialog("More actions", "Delete…")})
		p.see(text)
	}
}

func TestHoldingShovelIsNotShownAsRunning(t *testing.T) {
	n, _ := startWithLinks(t)
	n.Declare("outbox", true, nil)
	n.Publish("outbox", amqp.Persistent, "a", "b")
	n.callAPI("PUT", "parameters/shovel/%2F/typo",
		`{"value":{"src-uri":"amqp://","src-queue":"outbox","dest-uri":"amqp://","dest-exchange":"amq.direct"}}`)
	p := n.openUI("#/shovels")
	p.see("Holding")
	p.see("2 without a route")
	p.see("cannot route a message with the routing key 'outbox'")
	p.click("typo")
	p.see("2 held")
}

func TestKeptMessagesHideNoBacklog(t *testing.T) {
	n := start(t)
	for name, args := range map[string]amqp.Table{"clicks": {"x-queue-type": "stream"}, "jobs": nil,
		"mqtt-subscription-boiler-7qos1": nil} {
		n.Declare(name, true, args)
		n.Publish(name, amqp.Persistent, "a", "b")
	}
	p := n.openUI("")
	p.see("Excludes 4 messages in streams and offline MQTT sessions.")
	p.see("Streams and offline MQTT sessions (2) are not listed.")
	p.see("1 AMQP 0-9-1")
	await[bool](p, "only jobs", `[...document.querySelectorAll(".longest td a")].map(a => a.text).join() == "jobs"`)
	n.wantAPI("overview", `"messages_ready":6`)
	p.navigate("#/queues?show=mqtt")
	p.see("QoS 1")
	p.seeNo("jobs")
	p.click("boiler-7")
	p.see("QoS 1 session of MQTT client boiler-7")
}

//tier:full
func TestMovePreviewNamesWhatHoldsIt(t *testing.T) {
	n, other := startWithLinks(t)
	n.Declare("slow", true, amqp.Table{"x-delivery-rate": 1, "x-delivery-rate-period": 3600_000, "x-max-in-flight": 3,
		"x-group-by": "header:customer", "x-single-active-consumer": true})
	n.Declare("plain", true, nil)
	n.Publish("slow", amqp.Persistent, slices.Repeat([]string{"a"}, 6)...)
	<-n.consume("worker", "slow", 1)
	n.callAPI("PUT", "leveret/queues/%2F/slow/pause", "")
	other.Declare("small", true, amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"})
	p := n.openUI("#/queues/%2F/slow")
	p.allowError("status of 404") // a preview for a part of the name
	p.click("Move messages")
	p.selectOption("Destination", "Queue in another virtual host")
	p.fill("Queue", "small")
	for _, text := range []string{"slow is paused", "takes at least 4 h", "concurrency limit of 3", "Each ordered group",
		"waits behind 1 consumer", "1 unacknowledged message will stay", "reject 4 messages. The move then waits"} {
		p.see(text)
	}
	p.selectOption("Destination", "Another queue") // which none of that holds
	p.fill("Queue", "plain")
	p.click("Move 5 messages")
	p.see("Moved 5 messages")
}

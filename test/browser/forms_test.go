package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	amqp "github.com/rabbitmq/amqp091-go"
)

// The tests in this file check that a form changes no more than it shows.

// wantAPI checks that the response to a GET contains text.
func (n *node) wantAPI(path, text string) {
	n.t.Helper()
	if got := n.callAPI("GET", path, ""); !strings.Contains(got, text) {
		n.t.Errorf("%s is %s, want %s in it", path, got, text)
	}
}

// wantNoUndo waits for a notification, and checks that it does not offer Undo.
func (p *page) wantNoUndo(notification string) {
	p.t.Helper()
	p.see(notification)
	if p.hasButton("Undo: " + notification) {
		p.t.Errorf("%q offers Undo", notification)
	}
}

// submitNow submits the open dialog without waiting for its preview.
func (p *page) submitNow(label, value string) {
	p.t.Helper()
	// As between two events of a user, the dialog renders before the submit.
	await[bool](p, "the field "+label, fmt.Sprintf(
		`setValue(field(%q), %q) && !queueMicrotask(() => scope.querySelector("form").requestSubmit())`, label, value))
}

//tier:full
func TestAddRefusesExistingNames(t *testing.T) {
	n := start(t)
	n.addUser("reader", "monitoring,policymaker", "^$", "^$", "^reports$")
	n.callAPI("PUT", "vhosts/shop", `{"description":"orders","default_queue_type":"classic"}`)
	p := n.openUI("#/users")
	p.click("Add user")
	p.fill("Password", "new")
	p.submitNow("Username", "reader")
	p.see("The user reader already exists.")
	p.click("open its page")
	p.click("Change tags")
	p.click("management: own virtual hosts and connections")
	p.see("monitoring, policymaker → management, monitoring, policymaker")
	p.click("Save")
	p.see("Saved the tags of reader.")
	n.wantAPI("users/reader", `"tags":["management","policymaker","monitoring"]`)
	n.wantAPI("permissions/%2F/reader", `"write":"^$"`)
	if _, err := n.dial("reader", "/"); err != nil {
		t.Errorf("the password changed: %v", err)
	}

	p.navigate("#/vhosts")
	p.click("Add virtual host")
	p.submitNow("Name", "shop")
	p.see("The virtual host shop already exists.")
	p.click("open its page")
	p.see("orders")
	p.click("Edit")
	p.click("Save")
	p.see("Saved shop.")
	n.wantAPI("vhosts/shop", `"description":"orders","tags":[],"default_queue_type":"classic"`)
}

//tier:full
func TestReplacingAndUndoingALimit(t *testing.T) {
	n := start(t)
	n.callAPI("PUT", "vhost-limits/%2F/max-connections", `{"value":9007199254740993}`)
	p := n.openUI("#/vhosts/%2F")
	p.see("9,007,199,254,740,993")
	p.click("Add limit")
	for _, text := range []string{"100.000", "100,000", "1e3", "0x10"} {
		p.fill("Value", text)
		p.click("Save limit")
		p.seeAtField("Value", "digits only")
	}
	p.submitNow("Value", "50")
	p.see("This replaces the max-connections limit of /.")
	n.wantAPI("vhost-limits", "9007199254740993")
	p.click("Replace")
	p.click("Undo")
	n.awaitAPI("vhost-limits", "9007199254740993") // the page may never have shown the new limit
	p.seeNo("Set max-connections")
	await[bool](p, "the old limit", `document.querySelector("main").innerText.includes("9,007,199,254,740,993")`)
	p.click("Remove")
	p.see("No limits.")
	n.wantAPI("vhost-limits", "[]")
	n.callAPI("PUT", "vhost-limits/%2F/max-connections", `{"value":7}`)
	p.click("Undo")
	p.see("Nothing was undone")
	n.wantAPI("vhost-limits", `"max-connections":7`)
}

func TestPolicyShowsDroppedMessages(t *testing.T) {
	n := start(t)
	n.Declare("backlog", true, nil)
	n.Publish("backlog", amqp.Persistent, slices.Repeat([]string{"m"}, 30)...)
	n.Ready("backlog")
	p := n.openUI("#/policies")
	p.click("Add policy")
	p.fill("Name", "cap")
	p.fill("Pattern (regex)", "^backlog$")
	p.click("Advanced settings")
	p.submitNow("Max length", "20")
	p.see("10 messages will be dropped immediately: 10 of 30 in backlog.")
	if !eval[bool](p, `scope.querySelector(".result").getBoundingClientRect().bottom < innerHeight`) {
		t.Error("the preview is out of sight")
	}
	n.wantAPI("queues/%2F/backlog", `"messages_ready":30`)
	p.click("Save and remove 10 messages")
	p.wantNoUndo("Saved cap.")
	n.wantAPI("queues/%2F/backlog", `"messages_ready":20`)

	// Deleting a policy lets a stricter one take over.
	n.callAPI("PUT", "policies/%2F/strict", `{"pattern":"","priority":-1,"definition":{"max-length":15}}`)
	p.click("Actions for cap")
	p.click("Delete…")
	p.see("1 queue will have policy strict.")
	p.click("Delete and remove 5 messages")
	p.wantNoUndo("Deleted cap.")

	p.click("Add policy")
	p.fill("Name", "idle")
	p.fill("Pattern (regex)", "back")
	p.click("Operator policy (sets limits that users cannot raise)")
	p.click("Advanced settings")
	p.fill("Queue TTL", "60000")
	p.see("1 queue with 15 messages will be deleted if unused")
	p.click("Cancel")

	file := filepath.Join(t.TempDir(), "cap.json")
	n.must(os.WriteFile(file, []byte(`{"policies":[{"vhost":"/","name":"one","pattern":"log",
		"definition":{"max-length":1,"max-length-bytes":9007199254740993}}]}`), 0o600))
	p.navigate("#/definitions")
	p.see("Choose a definitions file")
	p.do(chromedp.SetUploadFiles("#definitions-file", []string{file}))
	p.click("Import 1 change and remove 14 messages")
	p.see("Imported 1 change.")
	n.wantAPI("policies/%2F/one", "9007199254740993")
}

func TestPolicyReplacementAndUndo(t *testing.T) {
	n := start(t)
	n.Declare("orders", true, nil)
	n.callAPI("PUT", "policies/%2F/p", `{"pattern":"^orders","definition":{"max-length":1}}`)
	before := n.callAPI("GET", "policies", "")
	p := n.openUI("#/policies")
	p.allowError("/api/leveret/policies/") // a preview can run while ha-mode still lacks its parameters
	p.click("Add policy")
	p.fill("Pattern (regex)", "^mail")
	p.click("Advanced settings")
	p.selectOption("Mirroring mode", "exactly")
	p.fill("Mirroring parameters", "3")
	p.submitNow("Name", "p")
	p.see("This replaces the policy p.")
	p.see("pattern: ^orders → ^mail")
	p.click("Replace policy")
	p.see("ha-params: 3")
	n.wantAPI("policies/%2F/p", `"ha-params":3`)
	n.Publish("orders", amqp.Persistent, "a", "b")
	n.Ready("orders")
	p.click("Undo") // the old limit now drops a message, so Undo asks first
	p.click("Save and remove 1 message")
	p.wantNoUndo("Saved p.")
	n.wantAPI("policies", before)
}

func TestAddQueueSendsOnlyShownArguments(t *testing.T) {
	n := start(t)
	n.callAPI("PUT", "vhosts/shop", `{"default_queue_type":"quorum"}`)
	p := n.openUI("#/queues?vhost=%2F")
	p.click("Add queue")
	p.fill("Name", "orders")
	p.selectOption("Virtual host", "shop")
	p.fill("Max length", "9007199254740993")
	p.see("Arguments: x-queue-type = quorum, x-max-length = 9007199254740993")
	p.click("Advanced settings")
	p.fill("Initial group size", "5")
	p.selectOption("Leader locator", "balanced")
	p.fill("Other arguments", "x-team")
	p.see("Write “x-team” as name = value.")
	p.fill("Other arguments", `x-team = "42"`)
	p.click("Add queue")
	p.see("Added orders.")
	n.wantAPI("queues/shop/orders", `"arguments":{"x-max-length":9007199254740993,"x-queue-leader-locator":"balanced",`+
		`"x-queue-type":"quorum","x-quorum-initial-group-size":5,"x-team":"42"}`)
	p.click("Settings")
	p.see("9007199254740993")
}

// richMessage has parts that JSON and text fields cannot represent.
func richMessage() amqp.Publishing {
	return amqp.Publishing{Body: []byte("a\r\nb"), ContentEncoding: "utf-8", Timestamp: time.Unix(1700000000, 0),
		Headers: amqp.Table{"id": int64(1234567890123456789), "tenant": "42", "version": "1.10", "small": int16(3),
			"raw": []byte{0xff, 0}, "ratio": 1.0, "void": nil, "a = b": " c\n"}}
}

func wantSameMessage(t *testing.T, got amqp.Delivery, want amqp.Publishing) {
	t.Helper()
	if !reflect.DeepEqual(got.Headers, want.Headers) || string(got.Body) != string(want.Body) ||
		got.ContentEncoding != want.ContentEncoding || !got.Timestamp.Equal(want.Timestamp) ||
		got.DeliveryMode != want.DeliveryMode {
		t.Errorf("the copy is %+v, want %+v", got, want)
	}
}

//tier:full
func TestRepublish(t *testing.T) {
	n := start(t)
	n.Declare("copies", true, nil)
	m := richMessage()
	p := n.openUI("")
	for _, kind := range []string{"classic", "quorum", "stream"} {
		n.Declare(kind, true, amqp.Table{"x-queue-type": kind})
		n.Send("", kind, m)
		n.Ready(kind)
		p.navigate("#/queues/%2F/" + kind)
		p.see(kind + " · durable")
		p.see("1234567890123456789")
		if p.hasButton("Pause") == (kind == "stream") {
			t.Errorf("only streams must lack Pause, and this is a %s queue", kind)
		}
		p.click("Republish")
		p.fill("Routing key", "copies")
		p.see("Will be routed to copies.")
		p.click("Publish copy")
		p.see("Routed to copies.")
		wantSameMessage(t, n.Pull("copies"), m)
	}
	p.fill("Body", "a\nc")
	p.click("Advanced settings")
	p.fill("Headers", strings.Replace(eval[string](p, `field("Headers").value`), `tenant = "42"`, "tenant = eu", 1))
	p.see("Edited: body, header tenant.")
	p.click("Publish copy")
	p.see("Routed to copies.")
	m.Body, m.Headers["tenant"] = []byte("a\r\nc"), "eu"
	wantSameMessage(t, n.Pull("copies"), m)

	p.navigate("#/queues/%2F/classic")
	p.see("classic · durable")
	p.click("Republish")
	n.Drain("classic")
	p.allowError("status of 404")
	p.click("Publish copy")
	p.see("The original is no longer available.")
	n.wantMessages("classic", "")
}

// TestIndirectLossesAreShown covers actions that delete messages as a side effect.
//
//tier:full
func TestIndirectLossesAreShown(t *testing.T) {
	n := start(t)
	n.Declare("source", true, nil)
	n.Declare("small", true, amqp.Table{"x-max-length": 1})
	n.Publish("source", amqp.Persistent, "a", "b", "c")
	_, err := n.namedChannel("owner").QueueDeclare("replies", false, false, true, false, nil)
	n.must(err)
	n.Publish("replies", amqp.Transient, "a", "b")
	n.Ready("source")
	p := n.openUI("#/queues/%2F/source")
	p.click("Move messages")
	p.fill("Queue", "small")
	p.see("small will exceed max-length and remove 2 messages.")
	eval[bool](p, `(real => !!(window.fetch = (url, o) => String(url).includes("effective_policy_definition") ?
		Promise.reject(new TypeError()) : real(url, o)))(window.fetch)`)
	p.fill("Limit", "2")
	p.see("The length limit of small could not be checked.")
	p.navigate("#/connections")
	p.click("owner")
	p.click("Close…")
	p.see("1 exclusive or auto-delete queue with 2 messages will be deleted: replies.")
}

func TestPermissionHintCountsAllQueues(t *testing.T) {
	n := start(t)
	var queues []string
	for i := range 1000 {
		queues = append(queues, fmt.Sprintf(`{"name":"tenant-%d","durable":true}`, i))
	}
	n.callAPI("POST", "definitions/%2F", `{"queues":[`+strings.Join(queues, ",")+`]}`)
	n.addUser("nine", "", "^$", "^$", "^tenant-9")
	n.openUI("#/users/nine").see("111 queues: tenant-9, tenant-90, tenant-900 and 108 more")
}

// Each pattern on the page costs a request, so a long table has a filter instead of all rows.
func TestLongPermissionTableIsFiltered(t *testing.T) {
	n := start(t)
	var users, permissions []string
	for i := range 60 {
		users = append(users, fmt.Sprintf(`{"name":"app-%02d","password_hash":"","tags":[]}`, i))
		permissions = append(permissions,
			fmt.Sprintf(`{"user":"app-%02d","vhost":"/","configure":"","write":"","read":"^q%d"}`, i, i/59))
	}
	n.callAPI("POST", "definitions", `{"users":[`+strings.Join(users, ",")+`],"permissions":[`+
		strings.Join(permissions, ",")+`],"queues":[{"vhost":"/","name":"q1-last","durable":true}]}`)
	p := n.openUI("#/vhosts/%2F")
	p.see("Showing the first 50 of 61 rows.")
	p.fill("Filter permissions", "app-59")
	p.see("Consume from: q1-last.")
}

func TestFormsAcceptUnits(t *testing.T) {
	n := start(t)
	p := n.openUI("#/policies")
	p.click("Add policy")
	p.fill("Name", "idle")
	p.fill("Pattern (regex)", "^q")
	p.click("Advanced settings")
	p.fill("Queue TTL", "60,000")
	p.seeAtField("Queue TTL", "90s or 7d")
	p.fill("Queue TTL", "3.600s")
	p.seeAtField("Queue TTL", "thousands")
	p.submitNow("Queue TTL", "1m")
	n.awaitAPI("policies", `"expires":60000`)
}

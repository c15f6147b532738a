package browser

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

func TestDeclareQueue(t *testing.T) {
	n := start(t)
	p := n.openUI("#/queues")
	p.click("Add queue")
	p.fill("Name", "orders.export")
	p.fill("Max length", "-5")
	p.selectOption("Overflow", "reject-publish")
	p.click("Add queue")
	p.seeAtField("Max length", "negative")
	if input := eval[string](p, `field("Name").value`); input != "orders.export" {
		t.Errorf("the user's input changed to %q", input)
	}
	n.wantQueue("orders.export", false)
	p.fill("Max length", "3")
	p.click("Add queue")
	p.see("Added orders.export.")
	if _, err := n.QueueDeclare("orders.export", true, false, false, false,
		amqp.Table{"x-queue-type": "classic", "x-max-length": 3, "x-overflow": "reject-publish"}); err != nil {
		t.Errorf("the queue has different arguments: %v", err)
	}
}

func TestPauseAndResume(t *testing.T) {
	n := start(t)
	n.Declare("reports", true, nil)
	deliveries := n.consume("printer", "reports", 10)
	p := n.openUI("#/queues/%2F/reports")
	p.click("Pause")
	p.see("Paused reports.")
	n.Publish("reports", amqp.Persistent, "january")
	if ready, _ := n.Ready("reports"); ready != 1 {
		t.Errorf("the paused queue has %d ready messages, want 1", ready)
	}
	p.navigate("#/")
	p.see("The queue is paused, with 1 ready message.")
	p.click("Resume")
	p.see("Resumed reports.")
	if got := client.Bodies(client.Take(t, deliveries, 1)); got != "january" {
		t.Errorf("the consumer got %q", got)
	}
}

func TestPurgeAndDelete(t *testing.T) {
	n := start(t)
	n.Declare("orders", true, nil)
	n.Publish("orders", amqp.Persistent, "1", "2", "3")
	n.Pull("orders")
	p := n.openUI("#/queues/%2F/orders")
	p.click("More actions")
	p.click("Purge…")
	p.see("2 messages will be deleted. 1 unacknowledged message will be kept.")
	p.click("Purge 2 messages")
	p.see("Purged orders.")
	n.wantMessages("orders", "")
	p.click("More actions")
	p.click("Delete…")
	p.see("1 message will be deleted.")
	p.fill("Confirmation", "orders")
	p.allowError("status of 404") // the UI may request the resource again after its deletion
	p.click("Delete queue and 1 message")
	p.see("Deleted orders.")
	n.wantQueue("orders", false)
}

// TestBulkActionAffectsOnlySelectedQueues purges the selected queues and checks that the other
// queue keeps its messages.
func TestBulkActionAffectsOnlySelectedQueues(t *testing.T) {
	n := start(t)
	for _, name := range []string{"tenant-1", "tenant-2", "orders"} {
		n.Declare(name, true, nil)
		n.Publish(name, amqp.Persistent, "a", "b")
	}
	p := n.openUI("#/queues")
	p.see("3 queues")
	p.fill("Filter by name", "tenant")
	p.see("2 queues with “tenant” in the name")
	p.click("Select visible rows")
	p.see("2 queues with 4 messages")
	p.click("Purge…")
	p.click("Purge 4 messages")
	p.see("Purged 2 queues.")
	n.wantMessages("tenant-1", "")
	n.wantMessages("tenant-2", "")
	n.wantMessages("orders", "a b")
}

// TestQueueDeletedWhileOpen deletes and redeclares a queue while its page is open.
func TestQueueDeletedWhileOpen(t *testing.T) {
	n := start(t)
	n.Declare("orders", true, nil)
	p := n.openUI("#/queues/%2F/orders")
	p.see("No ready messages.")
	p.allowError("status of 404") // the UI may request the resource again after its deletion
	if _, err := n.QueueDelete("orders", false, false, false); err != nil {
		t.Fatal(err)
	}
	p.see("This queue was deleted.")
	n.Declare("orders", true, amqp.Table{"x-max-length": 7})
	p.seeNo("This queue was deleted.")
	p.click("Settings")
	p.see("Max length x-max-length\t7")
}

// TestNewQueueIsNotShownAsDeleted sends the UI an update that predates the queue. The UI must not
// conclude that the queue was deleted and redeclared, which would render the page again and lose typed text.
func TestNewQueueIsNotShownAsDeleted(t *testing.T) {
	n := start(t)
	before := n.callAPI("GET", "leveret/watch?once=true&queue=%252F/orders", "")
	n.Declare("orders", true, nil)
	shown := make(chan struct{})
	var watches atomic.Int32
	p := n.openUIBehindProxy("#/queues/%2F/orders", func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/api/leveret/watch" || r.FormValue("queue") == "" || watches.Add(1) > 1 {
			return false
		}
		select {
		case <-shown:
			_, _ = fmt.Fprintf(w, "data: %s\n\n", before)
		case <-r.Context().Done():
		}
		return true
	})
	await[bool](p, "the message browser", `!!(window.firstBrowser = document.querySelector("section.messages"))`)
	close(shown)
	testkit.Eventually(t, "the UI to ask for more updates", func() bool { return watches.Load() > 1 })
	n.Publish("orders", amqp.Persistent, "1")
	p.seeTexts("[data-tab=messages] small", "1")
	if await[string](p, "the first message browser", `String(firstBrowser.isConnected)`) != "true" {
		t.Error("the page was rendered again")
	}
}

// TestRabbitMQLinksWork checks that links to RabbitMQ's management UI, as found in runbooks, open
// the matching page.
//
//tier:full
func TestRabbitMQLinksWork(t *testing.T) {
	n := start(t)
	n.Declare("orders/eu 100%", true, nil)
	n.consume("worker", "orders/eu 100%", 1)
	n.callAPI("PUT", "policies/%2F/short%2Fterm", `{"pattern":"^x","definition":{"max-length":1}}`)
	p := n.openUI("#/queues/%2F/orders%2Feu%20100%25")
	p.see("worker")
	connection := await[string](p, "the link to the connection",
		`document.querySelector(".flow .side:last-child a")?.getAttribute("href")`)
	for _, c := range []struct{ hash, heading string }{
		{"#/", "No problems found"}, {"#/queues", "Queues"}, {"#/exchanges/%2F/amq.topic", "amq.topic"},
		{"#/exchanges/%2F/amq.default", "(default)"}, {"#/connections", "Connections"}, {connection, "worker"},
		{"#/channels", "Channels"}, {strings.Replace(connection, "connections", "channels", 1) + "%20(1)",
			"worker"}, {"#/users/guest", "guest"}, {"#/vhosts/%2F", "/"},
		{"#/policies/%2F/short%2Fterm", "short/term"}, {"#/queues/%2F/orders%2Feu%20100%25", "orders/eu 100%"},
		{"#/feature-flags", "Feature flags"}, {"#/limits", "Limits"},
	} {
		p.navigate(c.hash)
		await[bool](p, fmt.Sprintf("the page %q at %s", c.heading, c.hash),
			fmt.Sprintf(`document.querySelector("h1")?.innerText === %q`, c.heading))
	}
}

// hostileNames maps queue names that need escaping to the text that the UI shows for them. "" means
// that the name is shown unchanged.
var hostileNames = map[string]string{
	`Größe/<b>"fett"</b> 100% 🐇`: "", "<img src=x onerror=alert(1)>": "", "a/../b?c#d&e=f%2F": "", "=1+1": "",
	" blanks ": "", "'); --": "", strings.Repeat("é", 127) + ".": "",
	"tab\tand\x1bescape": "tab␉and␛escape", "right\u202eto left": "right[U+202E]to left",
}

// TestHostileQueueNames checks that any queue name is shown as text, and that the queue can be
// opened, exported and deleted.
func TestHostileQueueNames(t *testing.T) {
	n := start(t)
	for name := range hostileNames {
		n.Declare(name, false, nil)
	}
	p := n.openUI("#/queues")
	p.see(fmt.Sprintf("%d queues", len(hostileNames)))
	var rows []struct{ Name string }
	if err := json.Unmarshal(p.download("Export as JSON"), &rows); err != nil {
		t.Fatal(err)
	}
	for _, r := range rows {
		if _, known := hostileNames[r.Name]; !known {
			t.Errorf("the file has the name %q", r.Name)
		}
	}
	if csv := string(p.download("Export as CSV")); !strings.Contains(csv, `"'=1+1"`) || !strings.HasPrefix(csv, "\ufeff") {
		t.Errorf("the CSV has no byte order mark, or does not escape a name that looks like a formula:\n%s", csv)
	}
	p.allowError("status of 404") // the UI may request the resource again after its deletion
	for name, text := range hostileNames {
		if text == "" {
			text = name
		}
		p.navigate(await[string](p, fmt.Sprintf("%q in the list", name),
			fmt.Sprintf(`[...document.querySelectorAll("tbody a")]
			.find(a => decodeURIComponent(a.hash) === "#/queues///" + %q && a.textContent === %q)?.hash`, name, text)))
		await[bool](p, "the name as heading and title",
			fmt.Sprintf(`document.querySelector("h1")?.textContent === %q &&
			document.title.replace(/^\(\d+\) /, "") === (%q + ", Leveret").trim()`, text, text))
		p.click("More actions")
		p.click("Delete…")
		p.click("Delete queue")
		await[bool](p, "the list after the deletion", `location.hash === "#/queues"`)
		n.wantQueue(name, false)
	}
	p.see("No queues yet.")
}

// download clicks an export item in the queue list's menu and returns the downloaded file.
func (p *page) download(item string) []byte {
	p.t.Helper()
	dir, events := p.t.TempDir(), true
	if _, err := chromedp.CallBrowser(p.ctx, browser.SetDownloadBehavior,
		browser.SetDownloadBehaviorParams{Behavior: browser.SetDownloadBehaviorBehaviorAllowAndName,
			BrowserContextID: chromedp.FromContext(p.ctx).BrowserContextID, DownloadPath: dir,
			EventsEnabled: &events}); err != nil {
		p.t.Fatal(err)
	}
	saved := make(chan string, 1)
	if err := chromedp.ListenBrowser(p.ctx, func(event any) {
		if e, ok := event.(*browser.EventDownloadProgress); ok && e.State == browser.DownloadProgressStateCompleted {
			select {
			case saved <- e.GUID:
			default:
			}
		}
	}); err != nil {
		p.t.Fatal(err)
	}
	p.click("Columns and export")
	p.click(item)
	content, err := os.ReadFile(filepath.Join(dir, <-saved))
	if err != nil {
		p.t.Fatal(err)
	}
	return content
}

func TestBulkPreviews(t *testing.T) {
	n := start(t)
	n.callAPI("PUT", "vhosts/shop", "{}")
	n.callAPI("PUT", "permissions/shop/guest", `{"configure":".*","write":".*","read":".*"}`)
	n.callAPI("PUT", "queues/shop/tenant", `{"durable":true}`)
	n.Declare("tenant", true, nil)
	n.Declare("tenant-log", true, amqp.Table{"x-queue-type": "stream"})
	n.Declare("small", true, amqp.Table{"x-max-length": 1})
	n.Publish("tenant", amqp.Persistent, "a", "b")
	n.Publish("tenant-log", amqp.Persistent, "c")
	p := n.openUI("#/queues?name=tenant")
	p.see("3 queues with “tenant” in the name")
	p.click("Select visible rows")
	p.click("Purge…")
	p.see("tenant in shop")
	p.see("2 messages will be deleted.")
	p.see("Skips 1 stream; streams cannot be purged.")
	p.click("Cancel")

	p.clickNear("tenant-log", "Select row")
	p.click("Move messages…")
	p.submitNow("Queue", "small")
	p.see("small will exceed max-length and remove 1 message.")
	n.wantMessages("tenant", "a b")
}

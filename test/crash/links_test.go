package crash

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// linkBroker is a broker with the management API, shovels and federation.
type linkBroker struct {
	*harness.Broker
	t   *testing.T
	api string
}

// startLinkBroker starts a linkBroker, which imports definitions at each start unless they are empty. It skips the test
// for an external broker.
func startLinkBroker(t *testing.T, o harness.Options, definitions string) *linkBroker {
	t.Helper()
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	dir, config := t.TempDir(), "enabled_plugins = rabbitmq_shovel,rabbitmq_federation\n"
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	if definitions != "" {
		config += "load_definitions = " + write("definitions.json", definitions) + "\n"
	}
	b := &linkBroker{t: t, api: "127.0.0.1:" + testkit.ReservePort(t)}
	o.Arguments = []string{"--config", write("leveret.conf", config), "--http", b.api}
	b.Broker = harness.StartWith(t, o)
	return b
}

// call sends a request to the management API, and returns the body of a successful response.
func (b *linkBroker) call(method, path, body string) []byte {
	b.t.Helper()
	return []byte(apitest.Guest(b.api).Call(b.t, method, path, body))
}

func (b *linkBroker) setParameter(component, name, value string) {
	b.t.Helper()
	b.call(http.MethodPut, "parameters/"+component+"/%2f/"+name, `{"value":`+value+`}`)
}

type linkStatus struct {
	Name, Upstream, ID, Node string
	State                    string `json:"link_state"`
}

// links returns the shovels by name, and the federation links by upstream.
func (b *linkBroker) links() map[string]linkStatus {
	b.t.Helper()
	all := map[string]linkStatus{}
	for _, path := range []string{"shovels", "federation-links"} {
		var listed []linkStatus
		if err := json.Unmarshal(b.call(http.MethodGet, path, ""), &listed); err != nil {
			b.t.Fatal(err)
		}
		for _, s := range listed {
			all[s.Name+s.Upstream] = s
		}
	}
	return all
}

func (b *linkBroker) await(what string, f func() bool) {
	b.t.Helper()
	for end := time.Now().Add(client.Timeout); !f(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatalf("timed out waiting until %s; the links are %+v", what, b.links())
		}
	}
}

func (b *linkBroker) awaitLinks(state string, names ...string) {
	b.t.Helper()
	for _, name := range names {
		b.await("link "+name+" is "+state, func() bool { return b.links()[name].State == state })
	}
}

// expectNext consumes the next messages of a queue, and requires the given bodies.
func (b *linkBroker) expectNext(queue string, bodies ...string) {
	b.t.Helper()
	c := client.Open(b.t, b.URL())
	defer c.Close()
	got := client.Take(b.t, c.Deliveries(queue, true), len(bodies))
	for i, d := range got {
		if string(d.Body) != bodies[i] {
			b.t.Fatalf("queue %s delivered %s, want %v", queue, client.Bodies(got), bodies)
		}
	}
}

// linkDefinitions has a link of each kind. Each link moves messages from NAME.in to NAME.out.
const linkDefinitions = `{
	"vhosts": [{"name": "/"}],
	"users": [{"name": "guest", "password": "guest", "tags": "administrator"}],
	"permissions": [{"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
	"exchanges": [
		{"vhost": "/", "name": "fx.in", "type": "fanout", "durable": true},
		{"vhost": "/", "name": "fx", "type": "fanout", "durable": true}],
	"queues": [
		{"vhost": "/", "name": "one.in", "durable": true}, {"vhost": "/", "name": "one.out", "durable": true},
		{"vhost": "/", "name": "two.in", "durable": true}, {"vhost": "/", "name": "two.out", "durable": true},
		{"vhost": "/", "name": "fq.in", "durable": true}, {"vhost": "/", "name": "fq.out", "durable": true},
		{"vhost": "/", "name": "fx.out", "durable": true}],
	"bindings": [{"vhost": "/", "source": "fx", "destination": "fx.out", "destination_type": "queue", "routing_key": ""}],
	"policies": [
		{"vhost": "/", "name": "fq", "pattern": "^fq.out$", "apply-to": "queues", "priority": 0,
			"definition": {"federation-upstream": "fq"}},
		{"vhost": "/", "name": "fx", "pattern": "^fx$", "apply-to": "exchanges", "priority": 0,
			"definition": {"federation-upstream": "fx"}}],
	"parameters": [
		{"vhost": "/", "component": "shovel", "name": "one", "value": ` + shovelOne + `},
		{"vhost": "/", "component": "shovel", "name": "two",
			"value": {"src-uri": "amqp://", "src-queue": "two.in", "dest-uri": "amqp://", "dest-queue": "two.out"}},
		{"vhost": "/", "component": "federation-upstream", "name": "fq", "value": ` + upstreamFQ + `},
		{"vhost": "/", "component": "federation-upstream", "name": "fx", "value": {"uri": "amqp://", "exchange": "fx.in"}}]
}`

const (
	shovelOne  = `{"src-uri": "amqp://", "src-queue": "one.in", "dest-uri": "amqp://", "dest-queue": "one.out", "reconnect-delay": 1.0}`
	upstreamFQ = `{"uri": "amqp://", "queue": "fq.in"}`
)

// TestImportedLinksArePaused imports links with the releases that cannot run them. After the upgrade they must
// connect to nothing, even though each start imports the same file again, until they are resumed.
func TestImportedLinksArePaused(t *testing.T) {
	t.Parallel()
	for _, release := range []string{harness.Release1, harness.Release2} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			b := startLinkBroker(t, harness.Options{Binary: harness.Released(t, release)}, linkDefinitions)
			sources := []string{"one.in", "two.in", "fq.in"}
			for _, queue := range sources {
				client.Open(t, b.URL()).Publish(queue, amqp.Persistent, "a", "b")
			}
			b.UseBinary("")
			for range 2 {
				b.Restart()
				b.awaitLinks("paused", "one", "two", "fq", "fx")
			}
			c := client.Open(t, b.URL())
			federated := c.Deliveries("fq.out", true) // a running link would now have demand
			resume := func(link string) { b.call(http.MethodPut, "leveret/links/"+link+"/resume", "") }
			resume("shovel/%2f/one")
			b.expectNext("one.out", "a", "b")
			for _, queue := range sources[1:] {
				if q := c.Declare(queue, true, nil); q.Messages != 2 || q.Consumers != 0 {
					t.Errorf("the source of a paused link is %+v, want 2 messages and no consumer", q)
				}
			}
			if bindings := string(b.call(http.MethodGet, "exchanges/%2f/fx.in/bindings/source", "")); strings.Contains(bindings, "federation") {
				t.Errorf("a paused link has made the bindings %s", bindings)
			}
			if got := strings.Count(b.Output(), "paused a link"); got != 4 {
				t.Errorf("two starts have logged %d paused links, want 4", got)
			}

			resume("shovel/%2f/two")
			b.expectNext("two.out", "a", "b")
			resume("federation-upstream/%2f/fq")
			if got := client.Bodies(client.Take(t, federated, 2)); got != "a b" {
				t.Errorf("the federated queue delivered %s, want a b", got)
			}
			resume("federation-upstream/%2f/fx")
			b.awaitLinks("running", "fx")

			b.Restart()
			b.awaitLinks("running", "one", "two", "fq", "fx")
			client.Open(t, b.URL()).Send("fx.in", "", amqp.Publishing{Body: []byte("c")})
			b.expectNext("fx.out", "c")
		})
	}
}

// TestLinksSurviveKills kills a broker while its links move confirmed messages within it, to a peer and from that peer.
// Every such message must arrive.
func TestLinksSurviveKills(t *testing.T) {
	t.Parallel()
	b, peer := startLinkBroker(t, harness.Options{}, ""), harness.Start(t)
	b.call(http.MethodPost, "definitions", linkDefinitions)
	// The messages of shovel two pass through the peer.
	const shovel = `{"src-uri": %q, "src-queue": %q, "dest-uri": %q, "dest-queue": %q}`
	b.setParameter("shovel", "two", fmt.Sprintf(shovel, "amqp://", "two.in", peer.URL(), "relay"))
	b.setParameter("shovel", "back", fmt.Sprintf(shovel, peer.URL(), "relay", "amqp://", "two.out"))
	routes := map[string][2]string{"one.out": {"", "one.in"}, "two.out": {"", "two.in"}, "fx.out": {"fx.in", ""}}
	type result struct {
		queue     string
		confirmed []string
	}
	missing := map[string]map[string]bool{"one.out": {}, "two.out": {}, "fx.out": {}}
	for round := range 6 {
		b.awaitLinks("running", "one", "two", "back", "fq", "fx")
		results, c := make(chan result), client.Open(t, b.URL())
		for queue, route := range routes {
			ch := client.Open(t, b.URL())
			go func() { results <- result{queue, publishAndRecord(ch, route[0], route[1], round)} }()
		}
		for queue := range routes {
			before, _ := c.Ready(queue)
			b.await(queue+" grows", func() bool {
				ready, _ := c.Ready(queue)
				return ready > before+500
			})
		}
		if round == 3 {
			b.Stop()
		} else {
			b.Kill()
		}
		for range routes {
			r := <-results
			for _, body := range r.confirmed {
				missing[r.queue][body] = true
			}
		}
		b.Start()
	}
	for queue, bodies := range missing {
		total := len(bodies)
		deliveries := client.Open(t, b.URL()).Deliveries(queue, true)
		for timeout := time.After(client.Timeout); len(bodies) > 0; {
			select {
			case d := <-deliveries:
				delete(bodies, string(d.Body))
			case <-timeout:
				t.Fatalf("%d of %d confirmed messages have not reached %s", len(bodies), total, queue)
			}
		}
		if total == 0 {
			t.Errorf("no message for %s was confirmed", queue)
		}
	}
}

// publishAndRecord publishes until the connection fails, and returns the bodies that were confirmed.
func publishAndRecord(c *client.Channel, exchange, key string, round int) (confirmed []string) {
	for number, err := 0, c.Confirm(false); err == nil; {
		pending := map[string]*amqp.DeferredConfirmation{}
		for ; len(pending) < 50 && err == nil; number++ {
			body := fmt.Sprint(round, "-", number)
			pending[body], err = c.PublishWithDeferredConfirm(exchange, key, false, false,
				amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(body)})
		}
		for body, confirm := range pending {
			if confirm != nil && confirm.Wait() {
				confirmed = append(confirmed, body)
			}
		}
	}
	return confirmed
}

// TestStreamShovelKeepsItsPosition requires that a shovel from a stream skips nothing and does not start over after a
// restart, a kill, and the restore of a backup.
func TestStreamShovelKeepsItsPosition(t *testing.T) {
	t.Parallel()
	b := startLinkBroker(t, harness.Options{}, "")
	client.Open(t, b.URL()).Declare("events", true, amqp.Table{"x-queue-type": "stream"})
	b.setParameter("shovel", "events", `{"src-uri": "amqp://", "src-queue": "events",
		"src-consumer-args": {"x-stream-offset": "first"}, "dest-uri": "amqp://", "dest-queue": "copy"}`)
	published := 0
	// publish adds a message, waits for its copy, and returns the bodies of all copies.
	publish := func() (copies []string) {
		t.Helper()
		b.awaitLinks("running", "events")
		c, body := client.Open(t, b.URL()), strconv.Itoa(published)
		published++
		c.Publish("events", amqp.Persistent, body)
		for deliveries := c.Deliveries("copy", false); len(copies) == 0 || copies[len(copies)-1] != body; {
			copies = append(copies, string(client.Take(t, deliveries, 1)[0].Body))
		}
		c.Close() // requeues the copies
		return copies
	}
	expect := func(event string, allowed ...string) {
		t.Helper()
		if got := strings.Join(publish(), " "); !slices.Contains(allowed, got) {
			t.Fatalf("after %s, the destination has %q, want one of %q", event, got, allowed)
		}
	}
	expect("the start", "0")
	b.Restart()
	expect("a restart", "0 1")

	b.Restart()
	file, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	for _, words := range [][]string{{"backup", file, "--data-dir", b.Dir()}, {"restore", file, "--data-dir", dir}} {
		if code, text := runCtl(t, words...); code != 0 {
			t.Fatalf("%s: %d, %s", words[0], code, text)
		}
	}
	b.Kill()
	b = startLinkBroker(t, harness.Options{Dir: dir}, "")
	expect("a restore", "0 1 2")

	b.Kill() // the shovel may not have stored the position after message 2
	b.Start()
	expect("a kill", "0 1 2 3", "0 1 2 2 3")
}

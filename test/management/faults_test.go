package management

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

const (
	nackRule    = `{"on":"publish","do":"nack","times":1}`
	nackPath    = "/api/parameters/fault/%2F/r"
	advancePath = "/api/leveret/clock/advance"
)

func startFaultNode(t *testing.T, o servertest.Options) *node {
	o.HTTP, o.Metrics = "127.0.0.1:0", "127.0.0.1:0"
	s := servertest.Start(t, o)
	b := &node{Server: s, url: "http://" + s.HTTPAddr(), client: &http.Client{}}
	t.Cleanup(b.client.CloseIdleConnections)
	return b
}

// expectBody sends a request as guest, and checks the status and a part of the response.
func (b *node) expectBody(t *testing.T, method, path, body string, status int, part string) {
	t.Helper()
	a, err := b.request(t.Context(), method, path, "guest", []byte(body), nil)
	if err != nil || a.status != status || !strings.Contains(string(a.body), part) {
		t.Errorf("%s %s: %d %.2000s %v, want %d with %s", method, path, a.status, a.body, err, status, part)
	}
}

// isNacked publishes one message over AMQP, and reports whether it gets a nack.
func (b *node) isNacked(t *testing.T, headers amqp.Table) bool {
	t.Helper()
	ch := client.Open(t, b.URL())
	defer ch.Close()
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	confirm, err := ch.PublishWithDeferredConfirm("", "q", false, false, amqp.Publishing{Headers: headers})
	if err != nil {
		t.Fatal(err)
	}
	return !confirm.Wait()
}

func faultDefinitions(count int, rule string) string {
	items := make([]string, count)
	for i := range items {
		items[i] = fmt.Sprintf(`{"component":"fault","vhost":"/","name":"i%d","value":%s}`, i, rule)
	}
	return `{"queues":[{"vhost":"/","name":"imported","durable":true}],"parameters":[` + strings.Join(items, ",") + `]}`
}

func TestFaultRules(t *testing.T) {
	b := startFaultNode(t, servertest.Options{Testing: true})
	b.addLimitedUser(t)
	for range 2 { // setting the same rule again resets its counters
		b.must(t, "PUT", nackPath, `{"value":`+nackRule+`}`)
		if !b.isNacked(t, nil) || b.isNacked(t, nil) || !b.isNacked(t, amqp.Table{"x-fault": "nack"}) {
			t.Error("want a nack for the first message and for the one with the header")
		}
	}
	b.must(t, "GET", "/api/leveret/faults/%2F", "")
	b.expectBody(t, "GET", "/api/leveret/faults/%2F", "", 200, `"matches":2,"hits":1,"error":null}],"header_hits":2,`)
	b.expectBody(t, "GET", "/api/leveret/attention", "", 200, `"code":"testing_mode"`)
	metrics := &node{url: "http://" + b.MetricsAddr(), client: b.client}
	metrics.expectBody(t, "GET", "/metrics", "", 200, `rabbitmq_faults_injected_total{action="nack"} 4`)
	metrics.expectBody(t, "GET", "/metrics", "", 200, "\nrabbitmq_testing_mode 1")

	b.expectBody(t, "PUT", nackPath, `{"value":{"on":"ack","do":"nack"}}`, 400, "must be redeliver")
	b.checkStatus(t, "GET", "/api/leveret/faults/nosuch", "guest", "", 404)
	b.checkStatus(t, "GET", "/api/leveret/faults/%2F", "limited", "", 401)
	b.checkStatus(t, "PUT", nackPath, "limited", `{"value":`+nackRule+`}`, 401)

	b.expectBody(t, "POST", "/api/definitions", faultDefinitions(1, "{}"), 400, "must be publish")
	b.expectBody(t, "POST", "/api/definitions", faultDefinitions(100, nackRule), 400, "at most 100 fault rules")
	b.must(t, "POST", "/api/definitions", faultDefinitions(99, nackRule))
	b.expectBody(t, "PUT", nackPath+"2", `{"value":`+nackRule+`}`, 400, "at most 100 fault rules")
	if !b.isNacked(t, nil) {
		t.Error("the imported rules have no effect")
	}
	b.must(t, "PUT", nackPath, `{"value":`+nackRule+`}`) // replacing a rule is possible at the limit

	b.must(t, "DELETE", "/api/vhosts/%2F", "")
	b.must(t, "PUT", "/api/vhosts/%2F", "")
	b.expectBody(t, "GET", "/api/leveret/faults/%2F", "", 200, `{"rules":[],"header_hits":0,`)
}

func TestFaultRulesAcrossRestarts(t *testing.T) {
	dir := t.TempDir()
	b := startFaultNode(t, servertest.Options{Testing: true, Dir: dir})
	restart := func(testing bool) {
		if err := b.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		b = startFaultNode(t, servertest.Options{Testing: testing, Dir: dir})
	}
	b.must(t, "PUT", nackPath, `{"value":`+nackRule+`}`)

	restart(false)
	if b.isNacked(t, amqp.Table{"x-fault": "nack"}) {
		t.Error("got a nack outside testing mode")
	}
	b.expectBody(t, "GET", "/api/definitions", "", 200, `"component":"fault"`)
	b.expectBody(t, "PUT", nackPath, `{"value":`+nackRule+`}`, 400, "--testing")
	b.expectBody(t, "GET", "/api/leveret/faults/%2F", "", 400, "--testing")
	b.expectBody(t, "POST", advancePath, `{"ms":1}`, 400, "--testing")
	b.must(t, "POST", "/api/definitions", faultDefinitions(1, nackRule))
	b.expectBody(t, "GET", "/api/leveret/import-report", "", 200, "the fault rule is skipped")
	b.must(t, "GET", "/api/queues/%2F/imported", "")

	restart(true)
	if !b.isNacked(t, nil) || b.isNacked(t, nil) {
		t.Error("want one nack from the stored rule, and none from the skipped rule")
	}
	restart(false)
	b.must(t, "DELETE", nackPath, "")
}

func TestAdvanceClockErrors(t *testing.T) {
	b := startFaultNode(t, servertest.Options{Testing: true})
	b.addLimitedUser(t)
	for _, ms := range []string{"-1", "1.5", `"1"`, "315360000001", "1e30"} {
		b.expectBody(t, "POST", advancePath, `{"ms":`+ms+`}`, 400, "must be an integer from 0 to 315360000000")
	}
	b.checkStatus(t, "POST", advancePath, "guest", `{}`, 400)
	b.checkStatus(t, "POST", advancePath, "limited", `{"ms":1}`, 401)
	b = startFaultNode(t, servertest.Options{Testing: true, Clock: servertest.NewClock(time.Now())})
	b.expectBody(t, "POST", advancePath, `{"ms":1}`, 400, "advance that clock instead")
}

// advance advances the clock, and returns the node's time.
func (b *node) advance(t *testing.T, d time.Duration) time.Time {
	t.Helper()
	a, err := b.request(t.Context(), "POST", advancePath, "guest", fmt.Appendf(nil, `{"ms":%d}`, d.Milliseconds()), nil)
	var clock struct{ Now int64 }
	if err != nil || a.status != 200 || json.Unmarshal(a.body, &clock) != nil {
		t.Fatalf("advance the clock: %d %s %v", a.status, a.body, err)
	}
	return time.UnixMilli(clock.Now)
}

func expectReady(t *testing.T, ch *client.Channel, queue string, want int) {
	t.Helper()
	if got, _ := ch.Ready(queue); got != want {
		t.Fatalf("%s has %d ready messages, want %d", queue, got, want)
	}
}

// TestDayOfRetries logs how long a consumer needs for 24 retries that are an hour apart.
func TestDayOfRetries(t *testing.T) {
	b := startFaultNode(t, servertest.Options{Testing: true, Dir: t.TempDir()})
	ch, hour := client.Open(t, b.URL()), time.Hour.Milliseconds()
	ch.Declare("dead", true, nil)
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-delayed-retry-min": hour, "x-delayed-retry-max": hour,
		"x-delivery-limit": 24, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	ch.Publish("q", amqp.Persistent, "a")
	deliveries, start := ch.Deliveries("q", false), time.Now()
	for range 25 {
		if err := client.Take(t, deliveries, 1)[0].Reject(true); err != nil {
			t.Fatal(err)
		}
		b.advance(t, time.Hour)
	}
	t.Logf("a day of retries took %v", time.Since(start))
	expectReady(t, ch, "dead", 1)
	if offset := b.must(t, "POST", advancePath, `{"ms":0}`)["offset_ms"]; offset != float64(25*hour) {
		t.Errorf("got offset_ms %v, want 25 hours", offset)
	}
}

// TestAdvanceFollowsDeadLetterChain checks that one advance fires the timers that earlier timers start.
func TestAdvanceFollowsDeadLetterChain(t *testing.T) {
	b := startFaultNode(t, servertest.Options{Testing: true, Dir: t.TempDir()})
	ch := client.Open(t, b.URL())
	for i := range 26 {
		ch.Declare(fmt.Sprint("q", i), true, amqp.Table{"x-message-ttl": time.Hour.Milliseconds(),
			"x-dead-letter-exchange": "", "x-dead-letter-routing-key": fmt.Sprint("q", i+1)})
	}
	ch.Publish("q0", amqp.Persistent, "a")
	start := time.Now()
	b.advance(t, 24*time.Hour+30*time.Minute)
	t.Logf("24 hops took %v", time.Since(start))
	expectReady(t, ch, "q24", 1)
}

func TestAdvanceDeliversScheduledMessages(t *testing.T) {
	for _, kind := range []string{"classic", "quorum"} {
		b := startFaultNode(t, servertest.Options{Testing: true, Dir: t.TempDir()})
		ch := client.Open(t, b.URL())
		ch.Declare("q", true, amqp.Table{"x-queue-type": kind, "x-schedule-header": "eta"})
		now := b.advance(t, 48*time.Hour) // due times must be compared with the advanced clock
		for _, hours := range []time.Duration{-1, 3, 1, 2} {
			ch.Send("", "q", amqp.Publishing{Headers: amqp.Table{"eta": now.Add(hours * time.Hour).UnixMilli()}})
		}
		for ready := 1; ready <= 4; ready++ {
			expectReady(t, ch, "q", ready)
			b.advance(t, time.Hour)
		}
	}
}

func TestAdvanceRefillsRateLimits(t *testing.T) {
	hour := time.Hour.Milliseconds()
	for _, arguments := range []amqp.Table{
		{"x-delivery-rate": 1, "x-delivery-rate-period": hour},
		{"x-group-by": "routing-key", "x-group-mode": "fair", "x-group-rate": 1, "x-group-rate-period": hour},
	} {
		b := startFaultNode(t, servertest.Options{Testing: true})
		ch := client.Open(t, b.URL())
		ch.Declare("q", true, arguments)
		ch.Publish("q", amqp.Transient, strings.Split(strings.Repeat("m", 30), "")...)
		deliveries := ch.Deliveries("q", true)
		client.Take(t, deliveries, 1)
		b.advance(t, 24*time.Hour+30*time.Minute)
		expectReady(t, ch, "q", 5)
		client.Take(t, deliveries, 24)
	}
}

// TestAdvanceEndsFreeze also checks that the advance does not wait for the frozen connection.
func TestAdvanceEndsFreeze(t *testing.T) {
	b := startFaultNode(t, servertest.Options{Testing: true})
	ch, observer := client.Open(t, b.URL()), client.Open(t, b.URL())
	ch.Declare("q", true, nil)
	ch.Publish("q", amqp.Transient, "a")
	b.must(t, "PUT", nackPath, `{"value":{"on":"deliver","do":"freeze","times":1,"ms":1200000}}`)
	deliveries := ch.Deliveries("q", true)
	client.Take(t, deliveries, 1)
	observer.Publish("q", amqp.Transient, "b")
	observer.Publish("q", amqp.Transient, "c")
	b.advance(t, 10*time.Minute)
	select { // the ready count proves nothing, because the queue may assign messages to a frozen consumer
	case d := <-deliveries:
		t.Fatalf("the frozen consumer has received %q", d.Body)
	case <-time.After(20 * time.Millisecond):
	}
	b.advance(t, 10*time.Minute)
	expectReady(t, observer, "q", 0)
	client.Take(t, deliveries, 2)
}

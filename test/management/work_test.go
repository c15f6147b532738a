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

// pick returns the named members of a JSON object, or of each object in a list, as JSON.
func pick(v any, names ...string) string {
	var parts []string
	if list, ok := v.([]any); ok {
		for _, item := range list {
			parts = append(parts, pick(item, names...))
		}
		return strings.Join(parts, "; ")
	}
	for _, name := range names {
		raw, _ := json.Marshal(v.(map[string]any)[name]) // cannot fail: the value was decoded from JSON
		parts = append(parts, string(raw))
	}
	return strings.Join(parts, " ")
}

func checkText(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\n got %s\nwant %s", what, got, want)
	}
}

func TestScheduledMessages(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	b.must(t, "PUT", "/api/queues/%2F/q", `{"durable":true}`)
	b.must(t, "PUT", "/api/policies/%2F/p", `{"pattern":"^q$","definition":{"schedule-header":"at"}}`)
	due := time.Now().Add(time.Hour).UnixMilli()
	b.publish(t, "amq.default", "q", fmt.Sprintf(`{"headers":{"at":%d}}`, due+1), "second")
	b.publish(t, "amq.default", "q", fmt.Sprintf(`{"headers":{"at":%d}}`, due), "first")
	b.publish(t, "amq.default", "q", `{"headers":{"at":1}}`, "now")
	b.publish(t, "amq.default", "q", `{"headers":{"at":"soon"}}`, "parked")

	const queue, path = "/api/queues/%2F/q", "/api/leveret/queues/%2F/q/"
	counts := []string{"messages", "messages_delayed", "messages_scheduled", "messages_deliverable", "message_bytes_unacknowledged"}
	q := b.must(t, "GET", queue, "")
	checkText(t, "counts", pick(q, counts...), "1 2 2 1 0")
	checkText(t, "parked", pick(q, "parked_reasons"), `{"invalid_due_time":1}`)
	checkText(t, "work", pick(q["work"], "schedule", "limits", "groups"),
		fmt.Sprintf(`{"header":"at","invalid":1,"messages":2,"next_due_at":%d} null null`, due))
	upcoming := b.must(t, "GET", path+"scheduled?limit=1&truncate=3", "")
	checkText(t, "upcoming", pick(upcoming, "total")+" "+pick(upcoming["items"], "payload", "state", "due_at"),
		fmt.Sprintf(`2 "fir" "scheduled" %d`, due))
	checkText(t, "browsed", pick(b.must(t, "GET", path+"messages?state=scheduled", "")["items"], "payload"), `"second"; "first"`)
	impact := b.must(t, "POST", "/api/leveret/policies/%2F/impact",
		`{"changes":[{"name":"p","pattern":"^q$","definition":{"message-ttl":1}}]}`)
	checkText(t, "impact", pick(impact["stricter"], "key", "messages"), `"message-ttl" 4`)
	b.checkStatus(t, "GET", path+"scheduled", "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "GET", path+"scheduled?limit=501", "guest", "", http.StatusBadRequest)

	// Scheduled messages stay visible without the setting, until a purge removes them.
	b.must(t, "DELETE", "/api/policies/%2F/p", "")
	client.Open(t, b.URL()).Drain("q")
	checkText(t, "without the setting", pick(b.must(t, "GET", queue, ""), counts...), "0 2 2 0 0")
	b.checkStatus(t, "DELETE", queue+"?if-empty=true", "guest", "", http.StatusBadRequest)
	b.must(t, "DELETE", queue+"/contents", "")
	checkText(t, "after the purge", pick(b.must(t, "GET", queue, ""), append(counts, "work")...), "0 0 0 0 0 null")
}

func TestLimitsInForce(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/q", `{"arguments":{"x-max-in-flight":2,"x-delivery-rate":5,"x-delivery-burst":999}}`)
	b.fill(t, "q", 5)
	check := func(what, want string) {
		t.Helper()
		q := b.must(t, "GET", "/api/queues/%2F/q", "")
		limits := q["work"].(map[string]any)["limits"]
		checkText(t, what, pick(q, "messages_deliverable")+" "+pick(limits, "max_in_flight", "rate", "throttled_by"), want)
	}
	check("idle", `2 2 {"burst":999,"count":5,"period_ms":1000} null`)
	c := client.Open(t, b.URL())
	c.Pull("q")
	c.Pull("q")
	check("two in flight", `2 2 {"burst":999,"count":5,"period_ms":1000} "max_in_flight"`)
	b.must(t, "PUT", "/api/operator-policies/%2F/cap",
		`{"pattern":"","definition":{"max-in-flight":1,"delivery-rate":60,"delivery-rate-period":60000}}`)
	check("operator policy", `2 1 {"burst":1,"count":60,"period_ms":60000} "max_in_flight"`)
}

func TestGroupList(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	b.must(t, "PUT", "/api/queues/%2F/r", "{}")
	b.must(t, "PUT", "/api/queues/%2F/q", `{"arguments":{"x-group-by":"header:k"}}`)
	c := client.Open(t, b.URL())
	for _, key := range []string{"a", "a", "\xff", "\xff", "\xff", "", ""} {
		c.Send("", "q", amqp.Publishing{Headers: amqp.Table{"k": key}})
	}
	c.Pull("q")
	const path = "/api/leveret/queues/%2F/q/groups"
	fields := []string{"name", "name_encoding", "unkeyed", "ready", "in_flight", "blocked_by"}
	v := b.must(t, "GET", path, "")
	checkText(t, "totals", pick(v, "by", "mode", "total", "blocked"), `"header:k" "ordered" 2 1`)
	checkText(t, "largest", pick(v["largest"], fields...),
		`"/w==" "base64" false 3 0 null; null "string" true 2 0 null; "a" "string" false 1 1 "in_flight"`)
	checkText(t, "longest blocked", pick(v["longest_blocked"], "name"), `"a"`)
	checkText(t, "limit", pick(b.must(t, "GET", path+"?limit=1", "")["largest"], "ready"), "3")
	checkText(t, "counts", pick(b.must(t, "GET", "/api/queues/%2F/q", ""), "messages_ready", "messages_deliverable"), "6 4")
	checkText(t, "plain queue", pick(b.must(t, "GET", "/api/leveret/queues/%2F/r/groups", ""), "by", "largest"), "null []")
	b.checkStatus(t, "GET", path, "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "GET", path+"?limit=101", "guest", "", http.StatusBadRequest)
}

// A redrive leaves the messages that a full group refuses in their queue. The limits of that queue do
// not apply to it, and it does not move scheduled messages.
func TestRedriveBetweenWorkQueues(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/from", `{"arguments":{"x-schedule-header":"at","x-group-by":"header:k",
		"x-delivery-rate":1,"x-delivery-rate-period":3600000}}`)
	b.must(t, "PUT", "/api/queues/%2F/to", `{"arguments":{"x-group-by":"header:k","x-group-max-length":2}}`)
	b.publish(t, "amq.default", "from", fmt.Sprintf(`{"headers":{"at":%d}}`, time.Now().Add(time.Hour).UnixMilli()), "later")
	for n := range 3 {
		b.publish(t, "amq.default", "from", `{"headers":{"k":"a"}}`, fmt.Sprint(n))
	}
	const path = "/api/leveret/queues/%2F/"
	id := b.must(t, "POST", path+"from/redrive", `{"to":{"exchange":"amq.default","routing_key":"to"}}`)["id"]
	job := map[string]any{"state": "running"}
	for job["state"] == "running" {
		job = b.must(t, "GET", path+fmt.Sprintf("from/redrive/%.0f", id), "")
	}
	checkText(t, "job", pick(job, "state", "moved", "refused"), `"done" 2 1`)
	checkText(t, "left", pick(b.must(t, "GET", path+"from/messages", "")["items"], "payload"), `"later"; "2"`)
	checkText(t, "moved", pick(b.must(t, "GET", path+"to/messages", "")["items"], "payload"), `"0"; "1"`)
}

func TestWorkMetrics(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Metrics: "127.0.0.1:0"})
	c := client.Open(t, s.URL())
	c.Declare("plain", true, nil)
	c.Declare("q", true, amqp.Table{"x-schedule-header": "at", "x-group-by": "header:k", "x-group-max-length": 2,
		"x-max-in-flight": 1, "x-delivery-rate": 30, "x-delivery-rate-period": 60000, "x-delivery-burst": 9})
	for _, headers := range []amqp.Table{{"k": "a"}, {"k": "a"}, {"k": "a"}, {"k": "b"}, {"k": "b", "at": "soon"},
		{"at": time.Now().Add(time.Hour)}} {
		c.Send("", "q", amqp.Publishing{Headers: headers})
	}
	c.Pull("q")
	sums, perObject := scrape(t, s, "/metrics"), scrape(t, s, "/metrics/per-object")
	detailed := scrape(t, s, "/metrics/detailed?family=queue_work_metrics")
	for name, value := range map[string]string{"messages_scheduled": "1", "messages_deliverable": "1",
		"in_flight_limited": "1", "rate_limited": "0", "groups": "2", "groups_blocked": "1", "history_stream_missing": "0",
		"invalid_due_times_total": "1", "group_messages_refused_total": "1", "max_deliveries_per_second": "0.5",
	} {
		sample := "_queue_" + name + `{vhost="/",queue="q"} ` + value + "\n"
		if !strings.Contains(perObject, "rabbitmq"+sample) || !strings.Contains(detailed, "rabbitmq_detailed"+sample) {
			t.Errorf("the sample rabbitmq%s is missing", sample)
		}
		if strings.Contains(sums, "\nrabbitmq_queue_"+name+" "+value+"\n") == strings.HasPrefix(name, "max_") {
			t.Errorf("/metrics must have the sum of %s, %s, unless it is a limit", name, value)
		}
	}
	if strings.Count(detailed, `"plain"`) != 1 {
		t.Error("a queue without work queue settings must have only the series of its deliverable messages")
	}
}

func TestWaitingAndRemovedMessages(t *testing.T) {
	b := startNode(t)
	c := client.Open(t, b.URL())
	c.Declare("to", true, nil)
	c.Declare("q", true, amqp.Table{"x-schedule-header": "at", "x-delayed-retry-min": 3_600_000})
	b.publish(t, "amq.default", "q", fmt.Sprintf(`{"headers":{"at":%d}}`, time.Now().Add(time.Hour).UnixMilli()), "m")
	for _, requeue := range []bool{true, true, false} {
		b.publish(t, "amq.default", "q", "{}", "m")
		if d, _, err := c.Get("q", false); err != nil || d.Reject(requeue) != nil {
			t.Fatal("cannot get and reject a message:", err)
		}
	}
	c.Drain("q") // waits for the last rejection
	const queue, redrive = "/api/queues/%2F/q", "/api/leveret/queues/%2F/q/redrive"
	checkText(t, "counts", pick(b.must(t, "GET", queue, ""), "messages_ready", "messages", "messages_stored"), "0 2 3")
	b.checkStatus(t, "POST", redrive, "guest", `{"filter":{"state":"unacked"}}`, http.StatusBadRequest)
	b.must(t, "POST", redrive, `{"filter":{"state":"delayed"},"limit":1,"to":{"exchange":"","routing_key":"to"}}`)
	moved := c.Deliveries("to", true)
	select {
	case <-moved:
	case <-time.After(time.Minute):
		t.Fatal("the redrive has not moved the retrying message")
	}
	b.must(t, "DELETE", queue+"/contents", "")
	checkText(t, "removed", pick(b.must(t, "GET", queue, "")["messages_removed"], "rejected", "moved", "purged", "maxlen"),
		`{"dropped":1,"forwarded":0} {"dropped":0,"forwarded":1} {"dropped":2,"forwarded":0} null`)
}

func TestRemovalMetrics(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Metrics: "127.0.0.1:0"})
	c := client.Open(t, s.URL())
	for _, name := range []string{"q", "deleted"} {
		c.Declare(name, true, amqp.Table{"x-max-length": 1})
		c.Send("", name, amqp.Publishing{})
		c.Send("", name, amqp.Publishing{})
	}
	if _, err := c.QueueDelete("deleted", false, false, false); err != nil {
		t.Fatal(err)
	}
	const perQueue = `removed_total{vhost="/",queue="q",reason="maxlen",outcome="dropped"} 1`
	for _, want := range [][2]string{
		{"", "stored 1"}, {"", `removed_total{reason="maxlen",outcome="dropped"} 2`},
		{"", `removed_total{reason="queue_deleted",outcome="dropped"} 1`},
		{"", `removed_total{reason="expired",outcome="dropped"} 0`},
		{"/per-object", perQueue}, {"/detailed?family=queue_removal_metrics", perQueue},
	} {
		if !strings.Contains(scrape(t, s, "/metrics"+want[0]), "_queue_messages_"+want[1]+"\n") {
			t.Errorf("/metrics%s lacks %s", want[0], want[1])
		}
	}
}

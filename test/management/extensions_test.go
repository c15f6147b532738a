package management

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// must sends a request as guest, requires success, and returns the decoded response. It checks
// responses from /api/leveret/ against the OpenAPI document.
func (b *node) must(t *testing.T, method, path, body string) map[string]any {
	t.Helper()
	a, err := b.request(t.Context(), method, path, "guest", []byte(body), nil)
	if err != nil || a.status >= 300 {
		t.Fatalf("%s %s: %d %s %v", method, path, a.status, a.body, err)
	}
	if strings.HasPrefix(path, "/api/leveret/") {
		b.checkConforms(t, method, path, a)
	}
	v := map[string]any{}
	if len(a.body) > 0 && a.body[0] == '{' {
		if err := json.Unmarshal(a.body, &v); err != nil {
			t.Fatal(err)
		}
	}
	return v
}

// checkStatus sends a request and checks the response status.
func (b *node) checkStatus(t *testing.T, method, path, user, body string, want int) {
	t.Helper()
	a, err := b.request(t.Context(), method, path, user, []byte(body), nil)
	if err != nil || a.status != want {
		t.Errorf("%s %s as %s: %d %s %v, want %d", method, path, user, a.status, a.body, err, want)
	}
}

func (b *node) publish(t *testing.T, exchange, key, properties, payload string) {
	t.Helper()
	b.must(t, "POST", "/api/exchanges/%2F/"+exchange+"/publish",
		fmt.Sprintf(`{"routing_key":%q,"properties":%s,"payload":%q,"payload_encoding":"string"}`, key, properties, payload))
}

// addLimitedUser creates the user "limited", who may only read the queue r.
func (b *node) addLimitedUser(t *testing.T) {
	t.Helper()
	b.must(t, "PUT", "/api/users/limited", `{"password":"limited","tags":"management"}`)
	b.must(t, "PUT", "/api/permissions/%2F/limited", `{"configure":"","write":"","read":"^r$"}`)
}

func TestBrowse(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	b.must(t, "PUT", "/api/queues/%2F/q", `{"durable":true}`)
	b.must(t, "PUT", "/api/queues/%2F/r", "{}")
	b.publish(t, "amq.default", "q", `{"headers":{"n":1,"s":"x"},"timestamp":1000}`, "one")
	b.publish(t, "amq.default", "q", `{"headers":{"n":2},"expiration":"60000"}`, "two")
	const path = "/api/leveret/queues/%2F/q/messages"
	for query, want := range map[string]string{"": "one two", "?header.n=2": "two", "?header.s=x&header.n=1": "one", "?text=wo": "two", "?state=unacked": "",
		"?after=1": "two", "?limit=1": "one", "?truncate=1": "o t", "?header.nosuch=1": ""} {
		v := b.must(t, "GET", path+query, "")
		var got []string
		for _, m := range v["items"].([]any) {
			got = append(got, m.(map[string]any)["payload"].(string))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %v, want %s", query, got, want)
		}
		if query == "?limit=1" && v["next"] != 1.0 || query == "" && v["next"] != nil {
			t.Errorf("%s: next %v", query, v["next"])
		}
	}
	m := b.must(t, "GET", path, "")["items"].([]any)[1].(map[string]any)
	if m["state"] != "ready" || m["seq"] != 2.0 || m["redelivered"] != false || m["routing_key"] != "q" || m["expires_at"] == nil || m["payload_bytes"] != 3.0 {
		t.Error(m)
	}
	b.publish(t, "amq.default", "r", "{}", "aé")
	m = b.must(t, "GET", "/api/leveret/queues/%2F/r/messages?truncate=2", "")["items"].([]any)[0].(map[string]any)
	if m["payload"] != "a" || m["payload_encoding"] != "string" {
		t.Error("text that is cut inside a character:", m)
	}
	for _, query := range []string{"?limit=501", "?limit=-1", "?after=x", "?state=other", "?truncate=1e3"} {
		b.checkStatus(t, "GET", path+query, "guest", "", http.StatusBadRequest)
	}
	b.checkStatus(t, "GET", path, "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "GET", "/api/leveret/queues/%2F/r/messages", "limited", "", http.StatusOK)
	b.checkStatus(t, "GET", "/api/leveret/queues/%2F/nosuch/messages", "guest", "", http.StatusNotFound)
	if n := b.must(t, "GET", "/api/queues/%2F/q", "")["messages_ready"]; n != 2.0 {
		t.Errorf("%v messages are left", n)
	}
}

// TestBrowseStream browses a stream by offset and by time. A redrive may copy a stream's messages
// but not remove them.
func TestBrowseStream(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
	b.must(t, "PUT", "/api/queues/%2F/q", "{}")
	for n := range 5 {
		b.publish(t, "amq.default", "s", "{}", fmt.Sprint(n))
	}
	const path = "/api/leveret/queues/%2F/s/messages"
	for query, want := range map[string]string{"": "0 1 2 3 4", "?limit=2": "0 1 next 1", "?after=1&limit=2": "2 3 next 3", "?after=0": "1 2 3 4", "?after=9": "",
		"?from=first&limit=1": "0 next 0", "?from=last&limit=2": "3 4", "?from=last": "0 1 2 3 4", "?from=0": "0 1 2 3 4", "?from=99999999999999": "", "?text=3": "3", "?state=unacked": ""} {
		v := b.must(t, "GET", path+query, "")
		var got []string
		for _, m := range v["items"].([]any) {
			m := m.(map[string]any)
			if got = append(got, fmt.Sprint(m["offset"])); m["payload"] != fmt.Sprint(m["offset"]) || m["age_ms"] == nil {
				t.Error(m)
			}
		}
		if v["next"] != nil {
			got = append(got, fmt.Sprint("next ", v["next"]))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %v, want %s", query, got, want)
		}
	}
	b.checkStatus(t, "GET", path+"?from=x", "guest", "", http.StatusBadRequest)
	b.checkStatus(t, "GET", "/api/leveret/queues/%2F/q/messages?from=first", "guest", "", http.StatusBadRequest)
	b.checkStatus(t, "POST", "/api/leveret/queues/%2F/s/redrive", "guest", `{"to":"nowhere"}`, http.StatusBadRequest)
	id := b.must(t, "POST", "/api/leveret/queues/%2F/s/redrive", `{"to":{"exchange":"amq.default","routing_key":"q"},"copy":true,"filter":{"seq":[2,4]}}`)["id"]
	for b.must(t, "GET", fmt.Sprintf("/api/leveret/queues/%%2F/s/redrive/%.0f", id), "")["state"] == "running" {
	}
	if items := b.must(t, "GET", "/api/leveret/queues/%2F/q/messages", "")["items"].([]any); len(items) != 2 || items[1].(map[string]any)["payload"] != "3" {
		t.Error(items)
	}
}

func TestDelayedMessages(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	b.must(t, "PUT", "/api/exchanges/%2F/later", `{"type":"x-delayed-message","arguments":{"x-delayed-type":"fanout"}}`)
	b.must(t, "PUT", "/api/queues/%2F/q", "{}")
	b.must(t, "POST", "/api/bindings/%2F/e/later/q/q", "{}")
	for _, delay := range []string{"3600000", "1800000", "7200000"} {
		b.publish(t, "later", "k", `{"headers":{"x-delay":`+delay+`}}`, delay)
	}
	const path = "/api/leveret/exchanges/%2F/later/delayed"
	v := b.must(t, "GET", path+"?limit=2", "")
	items := v["items"].([]any)
	if v["total"] != 3.0 || len(items) != 2 ||
		items[0].(map[string]any)["due_at"].(float64) >= items[1].(map[string]any)["due_at"].(float64) {
		t.Fatal(v)
	}
	if n := b.must(t, "GET", "/api/exchanges/%2F/later", "")["messages_delayed"]; n != 3.0 {
		t.Errorf("messages_delayed is %v, want 3", n)
	}
	first := fmt.Sprint(items[0].(map[string]any)["id"])
	for method, path := range map[string]string{"GET": path, "DELETE": path + "/" + first, "POST": path + "/" + first} {
		b.checkStatus(t, method, path, "limited", "", http.StatusUnauthorized)
	}
	b.must(t, "DELETE", path+"/"+first, "")
	b.checkStatus(t, "DELETE", path+"/"+first, "guest", "", http.StatusNotFound)
	b.checkStatus(t, "DELETE", path+"/x", "guest", "", http.StatusNotFound)
	b.must(t, "POST", path+"/"+fmt.Sprint(items[1].(map[string]any)["id"]), "")
	b.Settle()
	got := b.must(t, "GET", "/api/leveret/queues/%2F/q/messages", "")["items"].([]any)
	if len(got) != 1 || got[0].(map[string]any)["payload"] != "3600000" {
		t.Error(got)
	}
	b.checkStatus(t, "GET", "/api/leveret/exchanges/%2F/amq.direct/delayed", "guest", "", http.StatusNotFound)
}

// TestDuplicatesAreCounted checks the deduplicated counters, and that a message waiting for a
// delayed retry counts as neither ready nor unacknowledged.
func TestDuplicatesAreCounted(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/q", `{"arguments":{"x-message-deduplication":true,"x-delayed-retry-min":3600000}}`)
	b.must(t, "PUT", "/api/exchanges/%2F/once", `{"type":"x-message-deduplication","arguments":{"x-cache-size":10}}`)
	b.must(t, "PUT", "/api/queues/%2F/bound", "{}")
	b.must(t, "POST", "/api/bindings/%2F/e/once/q/bound", "{}")
	for range 3 {
		b.publish(t, "amq.default", "q", `{"headers":{"x-deduplication-header":"1"}}`, "m")
		b.publish(t, "once", "", `{"headers":{"x-deduplication-header":"1"}}`, "m")
	}
	c := client.Open(t, b.URL())
	if err := c.Pull("q").Reject(true); err != nil {
		t.Fatal(err)
	}
	c.Ready("q") // a round trip, so that the reject has been processed
	q, x := b.must(t, "GET", "/api/queues/%2F/q", ""), b.must(t, "GET", "/api/exchanges/%2F/once", "")
	if q["deduplicated"] != 2.0 || q["messages"] != 1.0 || q["messages_delayed"] != 1.0 || x["deduplicated"] != 2.0 {
		t.Error(q, x)
	}
}

// TestManualAlarm checks that an alarm raised through the API blocks publishers and fails the
// health check.
func TestManualAlarm(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	const path = "/api/leveret/alarms/"
	b.checkStatus(t, "PUT", path+"memory", "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "PUT", path+"other", "guest", "", http.StatusNotFound)
	b.must(t, "PUT", path+"memory", "")
	b.checkStatus(t, "GET", "/api/health/checks/alarms", "guest", "", http.StatusServiceUnavailable)
	connection, err := amqp.Dial(b.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	blocked := connection.NotifyBlocked(make(chan amqp.Blocking, 2))
	channel := client.OpenOn(t, connection)
	channel.Send("", "q", amqp.Publishing{})
	if b := <-blocked; !b.Active || b.Reason != "low on memory" {
		t.Errorf("%+v", b)
	}
	b.must(t, "DELETE", path+"memory", "")
	if b := <-blocked; b.Active {
		t.Errorf("%+v", b)
	}
	b.checkStatus(t, "GET", "/api/health/checks/alarms", "guest", "", http.StatusOK)
}

func TestPause(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	b.must(t, "PUT", "/api/queues/%2F/r", `{"durable":true}`)
	const path = "/api/leveret/queues/%2F/r"
	for action, state := range map[string]string{"/pause": "paused", "/resume": "running"} {
		b.checkStatus(t, "PUT", path+action, "limited", "", http.StatusUnauthorized)
		b.checkStatus(t, "PUT", path+action, "guest", "", http.StatusNoContent)
		if got := b.must(t, "GET", "/api/queues/%2F/r", "")["state"]; got != state {
			t.Errorf("%s: the queue is %v", action, got)
		}
	}
	b.checkStatus(t, "PUT", "/api/leveret/queues/%2F/nosuch/pause", "guest", "", http.StatusNotFound)
}

func TestRedrive(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	for _, q := range []string{"q", "r"} {
		b.must(t, "PUT", "/api/queues/%2F/"+q, `{"durable":true}`)
	}
	b.publish(t, "amq.default", "r", `{"headers":{"x-death":[{"queue":"q","exchange":"","routing-keys":["q"]}],"kind":"a"}}`, "one")
	b.publish(t, "amq.default", "r", `{}`, "two")
	const path = "/api/leveret/queues/%2F/r/redrive"
	job := func(body string) map[string]any {
		t.Helper()
		v := b.must(t, "POST", path, body)
		for {
			j := b.must(t, "GET", path+"/"+fmt.Sprint(int64(v["id"].(float64))), "")
			if j["state"] != "running" {
				return j
			}
		}
	}
	if j := job(`{"dry_run":true}`); j["moved"] != 1.0 || j["unroutable"] != 1.0 || j["state"] != "done" || j["ended_at"] == nil || fmt.Sprint(j["targets"]) != "[map[messages:1 queue:q vhost:/]]" {
		t.Error(j)
	}
	if j := job(`{"filter":{"headers":{"kind":"b"}}}`); j["moved"] != 0.0 || j["scanned"] != 2.0 {
		t.Error(j)
	}
	if j := job(`{"to":"queue","limit":5,"rate":1000,"filter":{"headers":{"kind":"a"},"text":"n"}}`); j["moved"] != 1.0 {
		t.Error(j)
	}
	if j := job(`{"to":{"exchange":"amq.default","routing_key":"q"}}`); j["moved"] != 1.0 {
		t.Error(j)
	}
	if n := b.must(t, "GET", "/api/queues/%2F/q", "")["messages"]; n != nil && n != 2.0 {
		t.Error(n)
	}
	if j := job(`{"to":{"exchange":"amq.default","routing_key":"r"},"copy":true,"filter":{"seq":[]}}`); j["moved"] != 0.0 {
		t.Error(j)
	}
	b.publish(t, "amq.default", "r", `{}`, "three")
	b.publish(t, "amq.default", "r", `{}`, "four")
	if j := job(`{"to":"nowhere","filter":{"seq":[4,4,3]}}`); j["moved"] != 2.0 {
		t.Error(j)
	}
	for _, body := range []string{`{"to":"elsewhere"}`, `{"to":"nowhere","copy":true}`, `{"filter":{"seq":[0]}}`, `{"filter":{"seq":3}}`, `{"to":{}}`, `{"limit":0}`, `{"rate":-1}`, `{"rate":"x"}`, `{"dry_run":3}`, `{"filter":[]}`, `{"filter":{"headers":3}}`, `[`} {
		b.checkStatus(t, "POST", path, "guest", body, http.StatusBadRequest)
	}
	b.checkStatus(t, "POST", path, "limited", `{"to":{"exchange":"amq.topic"}}`, http.StatusUnauthorized)
	b.checkStatus(t, "POST", "/api/leveret/queues/%2F/q/redrive", "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "GET", "/api/leveret/queues/%2F/q/redrive", "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "GET", path, "limited", "", http.StatusOK)
	b.checkStatus(t, "DELETE", path+"/"+fmt.Sprint(int64(job(`{}`)["id"].(float64))), "guest", "", http.StatusNoContent)
	b.checkStatus(t, "DELETE", path+"/99", "guest", "", http.StatusNotFound)
	b.checkStatus(t, "GET", path+"/99", "guest", "", http.StatusNotFound)
}

func TestExplain(t *testing.T) {
	b := startNode(t)
	b.addLimitedUser(t)
	b.must(t, "PUT", "/api/queues/%2F/q", "{}")
	const path = "/api/leveret/queues/%2F/q/explain"
	if v := b.must(t, "GET", path, ""); len(v["causes"].([]any)) != 0 {
		t.Error(v)
	}
	b.publish(t, "amq.default", "q", "{}", "one")
	causes := b.must(t, "GET", path, "")["causes"].([]any)
	if len(causes) != 1 {
		t.Fatal(causes)
	}
	c := causes[0].(map[string]any)
	if c["code"] != "no_consumers" || c["since"] == nil || c["text"] == "" || c["fix"] == "" || c["evidence"].(map[string]any)["ready"] != 1.0 {
		t.Error(c)
	}
	b.checkStatus(t, "GET", path, "limited", "", http.StatusUnauthorized)
	b.checkStatus(t, "GET", "/api/leveret/queues/%2F/nosuch/explain", "guest", "", http.StatusNotFound)
}

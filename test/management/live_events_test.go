package management

import (
	"bufio"
	"encoding/json"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
)

func TestUnroutable(t *testing.T) {
	b := startNode(t)
	for range 3 {
		b.publish(t, "amq.topic", "no.such", `{"headers":{"a":1,"b":"x"}}`, "m")
	}
	b.publish(t, "amq.default", "nobody", "{}", "m")
	a, err := b.request(t.Context(), "GET", "/api/leveret/unroutable/%2F", "guest", nil, nil)
	var got []struct {
		Exchange string `json:"exchange"`
		Key      string `json:"routing_key"`
		Headers  []string
		Count    int
	}
	if err != nil || json.Unmarshal(a.body, &got) != nil || len(got) != 2 {
		t.Fatalf("%s, %v", a.body, err)
	}
	if got[0].Key != "nobody" || got[1].Exchange != "amq.topic" || got[1].Count != 3 || strings.Join(got[1].Headers, " ") != "a b" {
		t.Errorf("%+v", got)
	}
	b.checkStatus(t, "DELETE", "/api/leveret/unroutable/%2F", "guest", "", 204)
	if a, err = b.request(t.Context(), "GET", "/api/leveret/unroutable/%2F", "guest", nil, nil); err != nil || string(a.body) != "[]" {
		t.Errorf("%s, %v", a.body, err)
	}
	b.checkStatus(t, "GET", "/api/leveret/unroutable/nosuch", "guest", "", 404)
}

// TestLiveEvents checks that the event stream reports a change within about a second, and omits
// queues that have not changed.
func TestLiveEvents(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/still", "{}")
	api := apitest.Client{URL: b.url, HTTP: b.client}.As("guest", "guest")
	resp := api.With("Accept", "text/event-stream").Open(t, "GET", "/api/leveret/live", "") // as browsers do
	if kind := resp.Header.Get("Content-Type"); resp.StatusCode != 200 || kind != "text/event-stream" {
		t.Fatal(resp.Status, kind)
	}
	lines := bufio.NewScanner(resp.Body)
	event := func(name string) string {
		for lines.Scan() {
			if lines.Text() == "event: "+name && lines.Scan() {
				return strings.TrimPrefix(lines.Text(), "data: ")
			}
		}
		t.Fatalf("no event %s: %v", name, lines.Err())
		return ""
	}
	if first := event("queues"); !strings.Contains(first, `"name":"still"`) {
		t.Errorf("the first event does not list all queues: %s", first)
	}
	b.must(t, "PUT", "/api/queues/%2F/new", "{}")
	b.publish(t, "amq.default", "new", "{}", "m")
	for data := ""; !strings.Contains(data, `"name":"new","messages_ready":1`); {
		if data = event("queues"); strings.Contains(data, "still") {
			t.Errorf("an event includes an unchanged queue: %s", data)
		}
	}
	b.must(t, "DELETE", "/api/queues/%2F/new", "")
	for data := ""; !strings.Contains(data, `"gone":[{"vhost":"/","name":"new"}]`); {
		data = event("queues")
	}
	if sum := event("overview"); !strings.Contains(sum, `"queues":1,"messages_ready":0`) {
		t.Error(sum)
	}
}

package management

import (
	"encoding/json"
	"net/http"
	"net/url"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// get returns the decoded response to a GET as guest.
func (b *node) get(t *testing.T, path string) map[string]any {
	t.Helper()
	a, err := b.request(t.Context(), http.MethodGet, path, "guest", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	var o map[string]any
	if err := json.Unmarshal(a.body, &o); err != nil || a.status != http.StatusOK {
		t.Fatalf("%s: status %d, %v: %.300s", path, a.status, err, a.body)
	}
	return o
}

// lookup returns the value at a path of keys in nested JSON objects.
func lookup(v any, names ...string) any {
	for _, name := range names {
		o, _ := v.(map[string]any)
		v = o[name]
	}
	return v
}

// TestStatisticsAreCurrent checks that every endpoint reflects an event immediately.
func TestStatisticsAreCurrent(t *testing.T) {
	b := startNode(t)
	c, err := amqp.DialConfig(b.URL(), amqp.Config{Properties: amqp.Table{"connection_name": "current"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	name := url.PathEscape(c.LocalAddr().String() + " -> " + c.RemoteAddr().String())
	if v := b.get(t, "/api/connections/"+name); v["user_provided_name"] != "current" || v["channels"] != 0.0 || v["state"] != "running" {
		t.Errorf("connection %v", v)
	}
	ch := client.OpenOn(t, c)
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	ch.Declare("q", true, nil)
	q := b.get(t, "/api/queues/%2F/q")
	for path, want := range map[string]any{"messages": 0.0, "consumers": 0.0, "state": "running", "policy": nil, "type": "classic"} {
		if got, ok := q[path]; !ok || got != want {
			t.Errorf("new queue: %s is %v (%t), want %v", path, got, ok, want)
		}
	}
	ch.PublishTo("", "q", false,
		amqp.Publishing{Body: []byte("four")})
	q = b.get(t, "/api/queues/%2F/q")
	if q["messages"] != 1.0 || q["message_bytes"] != 4.0 || lookup(q, "message_stats", "publish") != 1.0 {
		t.Errorf("published queue: %v", q)
	}
	o := b.get(t, "/api/overview")
	for _, want := range []struct {
		n    float64
		path []string
	}{
		{1, []string{"message_stats", "publish"}}, {1, []string{"message_stats", "confirm"}}, {1, []string{"queue_totals", "messages_ready"}},
		{1, []string{"object_totals", "connections"}}, {1, []string{"object_totals", "channels"}}, {1, []string{"object_totals", "queues"}},
		{1, []string{"churn_rates", "connection_created"}},
	} {
		if got := lookup(o, want.path...); got != want.n {
			t.Errorf("overview: %v is %v, want %v", want.path, got, want.n)
		}
	}
	chv := b.get(t, "/api/channels/"+name+url.PathEscape(" (1)"))
	if chv["confirm"] != true || lookup(chv, "message_stats", "publish") != 1.0 || chv["messages_unconfirmed"] != 0.0 {
		t.Errorf("channel: %v", chv)
	}
	if x := b.get(t, "/api/exchanges/%2F/amq.default"); lookup(x, "message_stats", "publish_in") != 1.0 || lookup(x, "message_stats", "publish_out") != 1.0 {
		t.Errorf("exchange: %v", x)
	}
	if _, ok, err := ch.Get("q", true); !ok || err != nil {
		t.Fatal(ok, err)
	}
	if v := b.get(t, "/api/vhosts/%2F"); v["messages"] != 0.0 || lookup(v, "message_stats", "get_no_ack") != 1.0 {
		t.Errorf("virtual host: %v", v)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	a, err := b.request(t.Context(), http.MethodGet, "/api/connections/"+name, "guest", nil, nil)
	if err != nil || a.status != http.StatusNotFound {
		t.Errorf("closed connection: status %d, %v", a.status, err)
	}
}

// TestByteCountersSurviveClose checks that a virtual host's byte counters do not decrease when a
// connection closes, which would make their rates negative.
func TestByteCountersSurviveClose(t *testing.T) {
	b := startNode(t)
	c, err := amqp.Dial(b.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	byteCounters := func() (received, sent float64) {
		v := b.get(t, "/api/vhosts/%2F")
		return v["recv_oct"].(float64), v["send_oct"].(float64)
	}
	received, sent := byteCounters()
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if r, s := byteCounters(); received == 0 || sent == 0 || r < received || s < sent {
		t.Errorf("%v received and %v sent, but before the connection closed %v and %v", r, s, received, sent)
	}
}

// TestExclusiveQueueOwner checks that lists show the connection that owns an exclusive queue.
func TestExclusiveQueueOwner(t *testing.T) {
	b := startNode(t)
	c, err := amqp.Dial(b.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ch := client.OpenOn(t, c)
	for name, exclusive := range map[string]bool{"own": true, "shared": false} {
		if _, err := ch.QueueDeclare(name, false, false, exclusive, false, nil); err != nil {
			t.Fatal(err)
		}
	}
	want := c.LocalAddr().String() + " -> " + c.RemoteAddr().String()
	all, _ := b.get(t, "/api/queues/%2F?page=1&sort=name")["items"].([]any)
	if len(all) != 2 || lookup(all[0], "owner_pid_details", "name") != want || lookup(all[1], "owner_pid_details") != nil {
		t.Errorf("want only the first queue to be owned by %s: %v", want, all)
	}
}

// TestCloseConnectionReason checks that a connection closed through the API receives the reason.
func TestCloseConnectionReason(t *testing.T) {
	b := startNode(t)
	for _, by := range []string{"name", "username"} {
		c, err := amqp.Dial(b.URL())
		if err != nil {
			t.Fatal(err)
		}
		closed := c.NotifyClose(make(chan *amqp.Error, 1))
		path := "/api/connections/username/guest"
		if by == "name" {
			path = "/api/connections/" + url.PathEscape(c.LocalAddr().String()+" -> "+c.RemoteAddr().String())
		}
		a, err := b.request(t.Context(), http.MethodDelete, path, "guest", nil, map[string]string{"X-Reason": "enough"})
		if err != nil || a.status != http.StatusNoContent {
			t.Fatalf("%s: status %d, %v", path, a.status, err)
		}
		if e := <-closed; e == nil || e.Code != 320 || e.Reason != "CONNECTION_FORCED - enough" {
			t.Errorf("closed with %v", e)
		}
	}
}

// TestDefinitionsRoundTrip exports definitions, deletes objects, and checks that an import restores
// them.
func TestDefinitionsRoundTrip(t *testing.T) {
	b := startNode(t)
	b.newFixture(t)
	for _, r := range recordings(t) {
		if r.Group == "setup" {
			b.replay(t.Context(), &r) // TestReplay checks the responses
		}
	}
	export := func() []byte {
		a, err := b.request(t.Context(), http.MethodGet, "/api/definitions", "guest", nil, nil)
		if err != nil || a.status != http.StatusOK {
			t.Fatal(a.status, err)
		}
		return a.body
	}
	before := export()
	for _, path := range []string{"/api/vhosts/shop", "/api/queues/%2F/orders.eu", "/api/exchanges/%2F/orders", "/api/users/app", "/api/policies/%2F/ae"} {
		if a, err := b.request(t.Context(), http.MethodDelete, path, "guest", nil, nil); err != nil ||
			a.status != http.StatusNoContent {
			t.Fatalf("%s: status %d, %v", path, a.status, err)
		}
	}
	if string(export()) == string(before) {
		t.Fatal("nothing was deleted")
	}
	a, err := b.request(t.Context(), http.MethodPost, "/api/definitions", "guest", before, nil)
	if err != nil || a.status != http.StatusNoContent {
		t.Fatalf("import: status %d, %v: %s", a.status, err, a.body)
	}
	if after := export(); string(after) != string(before) {
		t.Errorf("after the import\n%s\nbefore\n%s", after, before)
	}
}

// TestSingleActiveConsumer checks that both the queue and its consumer details show which consumer
// is active.
func TestSingleActiveConsumer(t *testing.T) {
	b := startNode(t)
	ch := client.Open(t, b.URL())
	ch.Declare("q", true, amqp.Table{"x-single-active-consumer": true})
	for _, tag := range []string{"first", "second"} {
		ch.Subscribe("q", tag, false, nil)
	}
	q := b.get(t, "/api/queues/%2F/q")
	if q["single_active_consumer_tag"] != "first" || q["consumers"] != 2.0 {
		t.Errorf("queue: %v of %v consumers is active", q["single_active_consumer_tag"], q["consumers"])
	}
	details, _ := q["consumer_details"].([]any)
	if len(details) != 2 || lookup(details[0], "activity_status") != "single_active" ||
		lookup(details[1], "activity_status") != "waiting" || lookup(details[1], "active") != false {
		t.Errorf("consumers %v", details)
	}
}

package management

import (
	"encoding/json"
	"net/http"
	"net/url"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/server"
)

// startWithOptions starts a broker with the given options and the management API.
func startWithOptions(t *testing.T, o server.Options) *node {
	t.Helper()
	o.HTTP = "127.0.0.1:0"
	s := nodetest.Start(t, o)
	b := &node{Server: s, url: "http://" + s.HTTPAddr(), client: &http.Client{}}
	t.Cleanup(b.client.CloseIdleConnections)
	return b
}

// first returns the first row of a list response, or the response itself if it is an object.
func (b *node) first(t *testing.T, path string) map[string]any {
	t.Helper()
	a, err := b.request(t.Context(), http.MethodGet, path, "guest", nil, nil)
	if err != nil || a.status != http.StatusOK {
		t.Fatalf("%s: %d %v", path, a.status, err)
	}
	var v any
	if err := json.Unmarshal(a.body, &v); err != nil {
		t.Fatal(err)
	}
	if l, is := v.([]any); is && len(l) > 0 {
		v = l[0]
	}
	row, is := v.(map[string]any)
	if !is {
		t.Fatalf("%s: %s", path, a.body)
	}
	return row
}

// TestRatesMode checks rates_mode none against RabbitMQ 3.10.8. Only the overview keeps
// message_stats, with just the message store's counters. Queue lengths and byte counters are still
// reported.
func TestRatesMode(t *testing.T) {
	for mode, noRates := range map[string]bool{"none": true, "basic": false} {
		var o server.Options
		o.Web.API.NoRates = noRates
		b := startWithOptions(t, o)
		ch := client.Open(t, b.URL())
		ch.Declare("q", false, nil)
		b.publish(t, "amq.default", "q", "{}", "one")
		b.publish(t, "amq.default", "q", "{}", "two")
		if _, ok, err := ch.Get("q", false); err != nil || !ok {
			t.Fatal(ok, err)
		}
		name := b.first(t, "/api/channels")["name"].(string)
		for _, path := range []string{"/api/queues", "/api/queues/%2F/q", "/api/exchanges", "/api/exchanges/%2F/amq.direct", "/api/channels", "/api/channels/" + url.PathEscape(name), "/api/vhosts"} {
			if _, has := b.first(t, path)["message_stats"]; has == noRates {
				t.Errorf("%s: %s has message_stats: %v", mode, path, has)
			}
		}
		q := b.first(t, "/api/queues/%2F/q")
		if q["messages"] != 2.0 || q["messages_unacknowledged"] != 1.0 || q["messages_details"] == nil {
			t.Errorf("%s: %v", mode, q)
		}
		if n := len(q["deliveries"].([]any)); (n == 0) != noRates {
			t.Errorf("%s: %d deliveries", mode, n)
		}
		if n := len(b.first(t, "/api/channels/"+url.PathEscape(name))["deliveries"].([]any)); (n == 0) != noRates {
			t.Errorf("%s: %d deliveries of the channel", mode, n)
		}
		if b.first(t, "/api/connections")["recv_oct"] == 0.0 || b.first(t, "/api/vhosts")["messages"] != 2.0 {
			t.Errorf("%s: byte counters or queue lengths are missing", mode)
		}
		all := b.first(t, "/api/overview")
		stats := all["message_stats"].(map[string]any)
		if _, has := stats["publish"]; all["rates_mode"] != mode || has == noRates ||
			stats["disk_reads"] == nil || all["queue_totals"].(map[string]any)["messages"] != 2.0 || all["churn_rates"] == nil {
			t.Errorf("%s: %v", mode, all)
		}
		if got := b.first(t, "/api/nodes")["rates_mode"]; got != mode {
			t.Errorf("%s: the node's rates_mode is %v", mode, got)
		}
		b.checkStatus(t, "GET", "/api/queues?sort=message_stats.publish_details.rate", "guest", "", http.StatusOK)
	}
}

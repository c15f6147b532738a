package management

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server"
)

// listNames requests a list, or a page of one, and returns the names in it, separated by spaces.
func (b *node) listNames(t *testing.T, path string) string {
	t.Helper()
	a, err := b.request(t.Context(), http.MethodGet, path, "guest", nil, nil)
	if err != nil || a.status != http.StatusOK {
		t.Fatalf("%s: %d %v", path, a.status, err)
	}
	type named struct{ Name string }
	var page struct{ Items []named }
	into := any(&page)
	if a.body[0] == '[' {
		into = &page.Items
	}
	if err := json.Unmarshal(a.body, into); err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, x := range page.Items {
		names = append(names, x.Name)
	}
	return strings.Join(names, " ")
}

// TestSortedQueues checks that lists and pages are sorted by the queues' current values.
func TestSortedQueues(t *testing.T) {
	var o server.Options
	o.Web.API.SampleEvery = time.Hour // all rates are 0 until the queues are sampled
	b := startWithOptions(t, o)
	for name, messages := range map[string]int{"a": 2, "b": 0, "c": 12, "d": 2} {
		b.must(t, "PUT", "/api/queues/%2F/"+name, "{}")
		for range messages {
			b.publish(t, "amq.default", name, "{}", "x")
		}
	}
	for query, want := range map[string]string{
		"sort=messages": "b a d c", "sort=messages_ready": "b a d c", "sort=messages&sort_reverse=true": "c d a b", "sort=name&sort_reverse=true": "d c b a",
		"sort=messages&page=2&page_size=2": "d c", "sort=messages&page=1&name=[abc]&use_regex=true": "b a c", "sort=message_stats.publish": "b a d c",
		"sort=message_bytes": "b a d c", "sort=messages_details.rate": "a b c d", "sort=message_stats.publish_details.rate&msg_rates_age=60&msg_rates_incr=5": "a b c d",
	} {
		if got := b.listNames(t, "/api/queues?"+query); got != want {
			t.Errorf("%s: %s, want %s", query, got, want)
		}
	}
}

// TestPagination checks which lists support pagination and which are always returned whole, as
// recorded from RabbitMQ 3.10.8.
func TestPagination(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/q", "{}")
	for paged, paths := range map[bool]string{
		true: "queues queues/%2F exchanges exchanges/%2F connections connections/username/guest channels vhosts",
		false: "vhosts/%2F/connections vhosts/%2F/channels bindings bindings/%2F queues/%2F/q/bindings consumers users users/without-permissions permissions topic-permissions policies operator-policies " +
			"parameters global-parameters vhost-limits user-limits nodes feature-flags",
	} {
		for _, path := range strings.Fields(paths) {
			a, err := b.request(t.Context(), http.MethodGet, "/api/"+path+"?page=1&page_size=1", "guest", nil, nil)
			if err != nil || a.status != http.StatusOK || (a.body[0] == '{') != paged {
				t.Errorf("%s: %d %v %.80s", path, a.status, err, a.body)
			}
		}
	}
}

package management

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestClientNamesAndDeadLetterTargets checks that unacknowledged messages and consumers show their
// client's connection name, and that the API lists each queue's dead-letter targets.
func TestClientNamesAndDeadLetterTargets(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/q", `{"arguments":{"x-dead-letter-exchange":"","x-dead-letter-routing-key":"failed"}}`)
	b.must(t, "PUT", "/api/queues/%2F/failed", `{"arguments":{"x-dead-letter-exchange":"nosuch"}}`)
	c, err := amqp.DialConfig(b.URL(), amqp.Config{Properties: amqp.Table{"connection_name": "worker <1>"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ch := client.OpenOn(t, c)
	ds := ch.Subscribe("q", "tag", false, nil)
	b.publish(t, "amq.default", "q", "{}", "held")
	<-ds
	items, _ := b.must(t, "GET", "/api/leveret/queues/%2F/q/messages?state=unacked", "")["items"].([]any)
	if m, _ := items[0].(map[string]any); m["client_name"] != "worker <1>" || m["consumer_tag"] != "tag" {
		t.Errorf("%v", items)
	}
	all, _ := b.must(t, "GET", "/api/queues/%2F/q", "")["consumer_details"].([]any)
	k, _ := all[0].(map[string]any)
	if at, known := k["oldest_delivery_at"]; k["client_name"] != "worker <1>" || k["messages_unacknowledged"] != 1.0 || !known {
		t.Errorf("%v %v", all, at)
	}
	b.must(t, "GET", "/api/leveret/attention", "")
	a, err := b.request(t.Context(), "GET", "/api/leveret/dead-letters/%2F", "guest", nil, nil)
	const want = `[{"queue":"failed","exchange":"nosuch","routing_key":null,"targets":[]},{"queue":"q","exchange":"","routing_key":"failed","targets":["failed"]}]`
	if err != nil || string(a.body) != want {
		t.Errorf("%s %v, want %s", a.body, err, want)
	}
	b.addLimitedUser(t)
	b.checkStatus(t, "GET", "/api/leveret/dead-letters/nosuch", "guest", "", 404)
	b.must(t, "DELETE", "/api/permissions/%2F/limited", "")
	b.checkStatus(t, "GET", "/api/leveret/dead-letters/%2F", "limited", "", 401)
}

// TestConnectionsByClientName checks that the name filter also matches the client-provided
// connection name, and that a regular expression is not lowercased.
func TestConnectionsByClientName(t *testing.T) {
	b := startNode(t)
	for _, name := range []string{"Worker-1", "worker_a", "other"} {
		c, err := amqp.DialConfig(b.URL(), amqp.Config{Properties: amqp.Table{"connection_name": name}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	for query, want := range map[string]float64{"WORKER": 2, "127.0.0.1": 3, "nosuch": 0, `^worker\D\d$&use_regex=true`: 1, `^worker\D\D$&use_regex=true`: 1} {
		if v := b.must(t, "GET", "/api/connections?page=1&name="+query, ""); v["filtered_count"] != want {
			t.Errorf("%s finds %v, want %v", query, v["filtered_count"], want)
		}
	}
}

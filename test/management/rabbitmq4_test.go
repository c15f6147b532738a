package management

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// TestRabbitMQ4LimitsAndLabels checks the delivery limit and the metric labels that clients and
// dashboards for RabbitMQ 4 expect.
func TestRabbitMQ4LimitsAndLabels(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Compatibility: "4.3", NodeName: "rabbit@host", HTTP: "127.0.0.1:0", Metrics: "127.0.0.1:0"})
	b := &node{Server: s, url: "http://" + s.HTTPAddr(), client: &http.Client{}}
	t.Cleanup(b.client.CloseIdleConnections)
	b.must(t, "PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-queue-type":"quorum"}}`)
	if got := b.get(t, "/api/queues/%2F/q")["delivery_limit"]; fmt.Sprint(got) != "20" {
		t.Errorf("delivery limit %v, want the level's default of 20", got)
	}
	b.must(t, "PUT", "/api/policies/%2F/p", `{"pattern":"^q$","definition":{"delivery-limit":-1}}`)
	if got := b.get(t, "/api/queues/%2F/q")["delivery_limit"]; got != "unlimited" {
		t.Errorf("delivery limit %v, want unlimited, as the policy sets", got)
	}
	for path, want := range map[string]string{"/metrics": "aggregated", "/metrics/per-object": "per-object", "/metrics/detailed": "detailed"} {
		if text := scrape(t, s, path); !strings.Contains(text, `,rabbitmq_endpoint="`+want+`"} 1`) {
			t.Errorf("%s does not have the label rabbitmq_endpoint=%q", path, want)
		}
	}
}

// TestRabbitMQ4Responses checks the fields, health checks and permissions that scripts for RabbitMQ
// 4 rely on.
func TestRabbitMQ4Responses(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Compatibility: "4.3", NodeName: "rabbit@host", HTTP: "127.0.0.1:0", Metrics: "127.0.0.1:0"})
	b := &node{Server: s, url: "http://" + s.HTTPAddr(), client: &http.Client{}}
	t.Cleanup(b.client.CloseIdleConnections)
	b.must(t, "PUT", "/api/queues/%2F/classic", `{"durable":true}`)
	b.must(t, "PUT", "/api/queues/%2F/stream", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
	ch := client.Open(t, s.URL())
	ch.Declare("quorum", true, amqp.Table{"x-queue-type": "quorum"})
	ch.Subscribe("quorum", "patient", false, nil)
	b.must(t, "PUT", "/api/global-parameters/cluster_tags", `{"value":{"region":"eu"}}`)
	for _, want := range []struct{ path, field, value string }{
		{"/api/overview", "cluster_tags.region", "eu"},
		{"/api/overview", "default_queue_type", "classic"}, {"/api/overview", "is_op_policy_updating_enabled", "true"},
		{"/api/nodes/rabbit@host", "rabbitmq_version", "4.3.0"}, {"/api/whoami", "is_internal_user", "true"},
		{"/api/queues/%2F/classic", "arguments.x-queue-type", "classic"}, {"/api/queues/%2F/classic", "storage_version", "2"},
		{"/api/queues/%2F/stream", "leader", "rabbit@host"}, {"/api/queues/%2F/stream", "segments", "0"},
		{"/api/vhosts/%2F", "default_queue_type", "classic"}, {"/api/vhosts/%2F", "metadata.default_queue_type", "classic"},
		{"/api/vhosts/%2F", "protected_from_deletion", "false"},
		{"/api/health/checks/protocol-listener/amqp,http", "status", "ok"},
	} {
		if got := fmt.Sprint(lookup(b.get(t, want.path), strings.Split(want.field, ".")...)); got != want.value {
			t.Errorf("%s: %s is %s, want %s", want.path, want.field, got, want.value)
		}
	}
	details, _ := b.get(t, "/api/queues/%2F/quorum")["consumer_details"].([]any)
	if len(details) != 1 || lookup(details[0], "consumer_timeout") != 1_800_000.0 {
		t.Errorf("no consumer with the default timeout: %v", details)
	}
	b.must(t, "PUT", "/api/users/watcher", `{"password":"watcher","tags":"monitoring"}`)
	b.checkStatus(t, "GET", "/api/feature-flags", "watcher", "", http.StatusOK)
	b.checkStatus(t, "GET", "/api/version", "", "", http.StatusOK)
	b.checkStatus(t, "POST", "/api/users/bulk-delete", "guest", `{"users":["watcher","nobody"]}`, http.StatusNoContent)
	b.checkStatus(t, "GET", "/api/health/checks/protocol-listener/amqp,mqtt", "guest", "", http.StatusServiceUnavailable)
	b.checkStatus(t, "POST", "/api/exchanges/%2F/nope/publish", "guest", `{"routing_key":"","payload":"","payload_encoding":"string","properties":{}}`, http.StatusNotFound)
	b.checkStatus(t, "GET", "/api/healthchecks/node", "guest", "", http.StatusOK)
	b.must(t, "PUT", "/api/leveret/alarms/memory", "")
	b.checkStatus(t, "GET", "/api/healthchecks/node", "guest", "", http.StatusServiceUnavailable)
	if text := scrape(t, s, "/metrics/memory-breakdown"); !strings.Contains(text, "\nrabbitmq_memory_other_erlang_process_bytes ") {
		t.Errorf("memory: %s", text)
	}
}

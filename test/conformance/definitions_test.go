package conformance

import (
	"encoding/json"
	"net/http"
	"reflect"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server/servertest"
)

// sourceDefinitions includes objects that another broker could misinterpret on import: queues
// without a type, and a virtual host with settings.
const sourceDefinitions = `{
	"vhosts": [{"name": "moved", "description": "from here", "tags": ["a"], "default_queue_type": "stream", "protected_from_deletion": true}],
	"queues": [
		{"name": "untyped", "vhost": "/", "durable": true, "auto_delete": false, "arguments": {}},
		{"name": "urgent", "vhost": "/", "durable": true, "auto_delete": false, "arguments": {"x-max-priority": 5}},
		{"name": "safe", "vhost": "moved", "durable": true, "auto_delete": false, "arguments": {"x-queue-type": "quorum", "x-delivery-limit": 3}},
		{"name": "kept", "vhost": "moved", "durable": true, "auto_delete": false, "arguments": {"x-queue-type": "stream", "x-max-age": "1D"}}],
	"exchanges": [{"name": "events", "vhost": "moved", "type": "headers", "durable": true, "auto_delete": false, "internal": false, "arguments": {}}],
	"bindings": [{"source": "events", "vhost": "moved", "destination": "safe", "destination_type": "queue", "routing_key": "", "arguments": {"x-match": "any", "n": 1}}],
	"policies": [{"vhost": "moved", "name": "short", "pattern": "^s", "apply-to": "queues", "priority": 2, "definition": {"max-length": 100}}]}`

type definitions struct {
	Version                                       string `json:"rabbit_version"`
	VHosts, Queues, Exchanges, Bindings, Policies []map[string]any
}

// callAPI sends a request to a management API and returns the response body. It fails the test on
// an error status.
func callAPI(t *testing.T, method, url, body string) []byte {
	t.Helper()
	api := apitest.Client{User: "guest", Password: "guest"}.With("Content-Type", "application/json")
	return []byte(api.Call(t, method, url, body))
}

func exportDefinitions(t *testing.T, url string) (text string, d definitions) {
	t.Helper()
	raw := callAPI(t, http.MethodGet, url+"/api/definitions", "")
	if err := json.Unmarshal(raw, &d); err != nil {
		t.Fatal(err)
	}
	return string(raw), d
}

// TestDefinitionsArePortable checks that exported definitions create identical objects on another
// broker, which is RabbitMQ under `make oracle`.
func TestDefinitionsArePortable(t *testing.T) {
	source := servertest.Start(t, servertest.Options{HTTP: "127.0.0.1:0"})
	url := "http://" + source.HTTPAddr()
	callAPI(t, http.MethodPost, url+"/api/definitions", sourceDefinitions)
	text, want := exportDefinitions(t, url)
	targetURL := target(t, servertest.Options{Compatibility: "4.3"}, true).management
	callAPI(t, http.MethodPost, targetURL+"/api/definitions", text)
	_, got := exportDefinitions(t, targetURL)
	same := func(kind string, want, got []map[string]any) {
		for _, w := range want {
			found := false
			for _, g := range got {
				found = found || reflect.DeepEqual(w, g)
			}
			if !found {
				t.Errorf("%s: %v is not among %v", kind, w, got)
			}
		}
	}
	same("queues", want.Queues, got.Queues)
	same("exchanges", want.Exchanges, got.Exchanges)
	same("bindings", want.Bindings, got.Bindings)
	same("policies", want.Policies, got.Policies)
	if got.Version < "4" { // older versions do not have these virtual host settings
		return
	}
	settings := func(all []map[string]any) (out []map[string]any) {
		for _, v := range all {
			out = append(out, map[string]any{"name": v["name"], "metadata": v["metadata"]})
		}
		return out
	}
	same("virtual hosts", settings(want.VHosts), settings(got.VHosts))
}

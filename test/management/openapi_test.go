package management

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// openAPIDocument is the part of the OpenAPI document that the tests read.
type openAPIDocument struct {
	OpenAPI string                                `json:"openapi"`
	Paths   map[string]map[string]json.RawMessage `json:"paths"`
}

type operation struct {
	ID        string                     `json:"operationId"`
	Security  *[]any                     `json:"security"` // an empty list means no authentication
	Responses map[string]json.RawMessage `json:"responses"`
}

// TestOpenAPI calls every documented operation with names that do not exist. The server must know
// each operation and respond with a documented status.
func TestOpenAPI(t *testing.T) {
	b := startNode(t)
	a, err := b.request(t.Context(), http.MethodGet, "/api/leveret/openapi.json", "", nil, nil)
	if err != nil || a.status != http.StatusOK {
		t.Fatal(a.status, err)
	}
	var d openAPIDocument
	if err := json.Unmarshal(a.body, &d); err != nil || d.OpenAPI != "3.1.0" || len(d.Paths) < 90 {
		t.Fatalf("%d paths, %v", len(d.Paths), err)
	}
	variable := regexp.MustCompile(`\{\w+\}`)
	ids := map[string]bool{}
	for path, item := range d.Paths {
		for method, raw := range item {
			if method == "parameters" {
				continue
			}
			var o operation
			if err := json.Unmarshal(raw, &o); err != nil || o.ID == "" || ids[o.ID] {
				t.Errorf("%s %s: operation %q, %v", method, path, o.ID, err)
			}
			ids[o.ID] = true
			if strings.HasPrefix(path, "/api/health/") {
				continue // a health check may respond with 503
			}
			if strings.HasSuffix(path, "/live") || strings.HasSuffix(path, "/watch") || strings.HasSuffix(path, "/logs") {
				continue // an event stream never ends
			}
			// A PUT may create what it names, so no two operations share a name.
			target := variable.ReplaceAllString(path, "nosuch"+strconv.Itoa(len(ids)))
			anonymous, err := b.request(t.Context(), strings.ToUpper(method), target, "", nil, nil)
			if public := o.Security != nil && len(*o.Security) == 0; err != nil ||
				public == (anonymous.status == http.StatusUnauthorized) && path != "/api/login" {
				t.Errorf("%s %s: unauthenticated request: status %d, %v; documented as public: %t", method, path, anonymous.status, err, public)
			}
			a, err := b.request(t.Context(), strings.ToUpper(method), target, "guest", nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, ok := o.Responses[strconv.Itoa(a.status)]; !ok {
				t.Errorf("%s %s: status %d is not documented: %.200s", method, path, a.status, a.body)
			}
		}
	}
}

// TestRoute checks the endpoint that reports where a message would be routed.
func TestRoute(t *testing.T) {
	b := startNode(t)
	for _, c := range []struct{ method, path, body string }{
		{"PUT", "/api/queues/%2F/a", ""}, {"PUT", "/api/queues/%2F/b", ""},
		{"POST", "/api/bindings/%2F/e/amq.topic/q/a", `{"routing_key":"k.#"}`}, {"POST", "/api/bindings/%2F/e/amq.topic/q/a", `{"routing_key":"other"}`},
		{"POST", "/api/bindings/%2F/e/amq.topic/e/amq.headers", `{"routing_key":"#"}`},
		{"POST", "/api/bindings/%2F/e/amq.headers/q/b", `{"arguments":{"x-match":"all","h":1}}`},
	} {
		if a, err := b.request(t.Context(), c.method, c.path, "guest", []byte(c.body), nil); err != nil || a.status >= 300 {
			t.Fatal(c, a.status, err)
		}
	}
	const toA = `{"queue":"a","exchange":"amq.topic","routing_key":"k.#","properties_key":"k.%23"}`
	const toB = `{"queue":"b","exchange":"amq.headers","routing_key":"","properties_key":"~` // followed by a hash
	for body, want := range map[string]string{
		`{"routing_key":"k.x"}`:                   `{"queues":["a"],"exchanges":["amq.topic","amq.headers"],"via":[` + toA + `]}`,
		`{"routing_key":"k.x","headers":{"h":1}}`: `{"queues":["a","b"],"exchanges":["amq.topic","amq.headers"],"via":[` + toA + "," + toB,
		`{}`: `{"queues":[],"exchanges":["amq.topic","amq.headers"],"via":[]}`,
	} {
		a, err := b.request(t.Context(), "POST", "/api/leveret/exchanges/%2F/amq.topic/route", "guest", []byte(body), nil)
		if err != nil || !strings.HasPrefix(string(a.body), want) {
			t.Errorf("%s: %s, %v, want %s", body, a.body, err, want)
		}
	}
	if a, err := b.request(t.Context(), "POST", "/api/leveret/exchanges/%2F/nosuch/route", "guest", nil, nil); err != nil || a.status != http.StatusNotFound {
		t.Error(a.status, err)
	}
}

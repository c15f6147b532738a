package management

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// schema is the subset of JSON Schema that the OpenAPI document uses.
type schema struct {
	Type                 any               `json:"type"` // a type name or a list of type names
	Properties           map[string]schema `json:"properties"`
	Required             []string          `json:"required"`
	Items                *schema           `json:"items"`
	AdditionalProperties any               `json:"additionalProperties"`
}

// validate returns the ways in which v violates the schema.
func (s *schema) validate(at string, v any) (out []string) {
	if !s.hasType(v) {
		return []string{fmt.Sprintf("%s is %v, want type %v", at, v, s.Type)}
	}
	switch v := v.(type) {
	case []any:
		for i := range v {
			if s.Items != nil {
				out = append(out, s.Items.validate(fmt.Sprintf("%s[%d]", at, i), v[i])...)
			}
		}
	case map[string]any:
		for _, name := range s.Required {
			if _, ok := v[name]; !ok {
				out = append(out, at+" is missing the required field "+name)
			}
		}
		for name, value := range v {
			if p, ok := s.Properties[name]; ok {
				out = append(out, p.validate(at+"."+name, value)...)
			} else if s.AdditionalProperties == false {
				out = append(out, at+" has the undocumented field "+name)
			}
		}
	}
	return out
}

func (s *schema) hasType(v any) bool {
	kind := "null"
	switch v := v.(type) {
	case bool:
		kind = "boolean"
	case string:
		kind = "string"
	case float64:
		if kind = "number"; v == float64(int64(v)) && !s.allows("number") { // number includes integer
			kind = "integer"
		}
	case []any:
		kind = "array"
	case map[string]any:
		kind = "object"
	}
	return s.allows(kind)
}

func (s *schema) allows(kind string) bool {
	switch t := s.Type.(type) {
	case string:
		return t == kind
	case []any:
		return slices.Contains(t, any(kind))
	}
	return true
}

// documentedResponses holds the documented responses of an operation, by status.
type documentedResponses struct {
	Responses map[string]struct {
		Content map[string]struct {
			Schema *schema `json:"schema"`
		} `json:"content"`
	} `json:"responses"`
}

// checkConforms checks a response against the OpenAPI document.
func (b *node) checkConforms(t *testing.T, method, path string, a response) {
	t.Helper()
	path, _, _ = strings.Cut(path, "?")
	for template, item := range b.fetchOpenAPI(t).Paths {
		pattern := regexp.MustCompile(`\\\{\w+\\\}`).ReplaceAllString(regexp.QuoteMeta(template), "[^/]+")
		raw, ok := item[strings.ToLower(method)]
		if !ok || !regexp.MustCompile("^"+pattern+"$").MatchString(path) {
			continue
		}
		var o documentedResponses
		if err := json.Unmarshal(raw, &o); err != nil {
			t.Fatal(err)
		}
		r, ok := o.Responses[strconv.Itoa(a.status)]
		s := r.Content["application/json"].Schema
		switch {
		case !ok:
			t.Errorf("%s %s: status %d is not documented", method, path, a.status)
		case s == nil && len(a.body) > 0:
			t.Errorf("%s %s: the response body is not documented: %s", method, path, a.body)
		case s != nil:
			var v any
			if err := json.Unmarshal(a.body, &v); err != nil {
				t.Fatal(err)
			}
			for _, violation := range s.validate("response", v) {
				t.Errorf("%s %s: %s", method, path, violation)
			}
		}
		return
	}
	t.Errorf("%s %s is not documented", method, path)
}

// fetchOpenAPI fetches the OpenAPI document.
func (b *node) fetchOpenAPI(t *testing.T) (d openAPIDocument) {
	t.Helper()
	a, err := b.request(t.Context(), http.MethodGet, "/api/leveret/openapi.json", "", nil, nil)
	if err == nil {
		err = json.Unmarshal(a.body, &d)
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TestResponsesConform checks the responses that no other test validates against the OpenAPI
// document.
func TestResponsesConform(t *testing.T) {
	b := startNode(t)
	b.must(t, "GET", "/api/leveret/import-report", "")
	b.must(t, "POST", "/api/definitions", `{"parameters":[{"component":"shovel","vhost":"/","name":"s","value":{}}]}`)
	b.must(t, "GET", "/api/leveret/import-report", "")
	b.must(t, "POST", "/api/leveret/exchanges/%2F/amq.topic/route", `{"routing_key":"k"}`)
	b.must(t, "GET", "/api/leveret/openapi.json", "")
	b.must(t, "PUT", "/api/queues/%2F/q", "{}")
	b.must(t, "GET", "/api/leveret/queues/%2F/q/redrive", "")
	b.publish(t, "amq.topic", "k", "{}", "lost")
	b.must(t, "GET", "/api/leveret/unroutable/%2F", "")
	b.must(t, "PUT", "/api/stream/super-streams/%2F/t", `{"partitions":1}`)
	b.must(t, "PUT", "/api/leveret/streams/%2F/t/partitions", `{"partitions":2}`)
	b.must(t, "PUT", "/api/leveret/streams/%2F/t/config", `{"config":{"retention.ms":"3600000"}}`)
	b.must(t, "GET", "/api/leveret/streams/%2F/t/config", "")
	b.publish(t, "t", "0", "{}", "kept")
	for _, path := range []string{"streams", "streams/%2F/t", "streams/%2F/t/messages", "kafka/groups/%2F/g/lag"} {
		b.must(t, "GET", "/api/leveret/"+path, "")
	}
}

// TestSchemaValidation tests the validator itself.
func TestSchemaValidation(t *testing.T) {
	var s schema
	if err := json.Unmarshal([]byte(`{"type":"object","required":["a"],"properties":{"a":{"type":["integer","null"]},"b":{"type":"array","items":{"type":"string"}}},"additionalProperties":false}`), &s); err != nil {
		t.Fatal(err)
	}
	for raw, violations := range map[string]int{`{"a":1}`: 0, `{"a":null,"b":["x"]}`: 0, `{"a":1.5}`: 1, `{}`: 1, `{"a":1,"b":[1,2]}`: 2, `{"a":1,"c":1}`: 1, `[]`: 1} {
		var v any
		if err := json.Unmarshal([]byte(raw), &v); err != nil {
			t.Fatal(err)
		}
		if got := s.validate("v", v); len(got) != violations {
			t.Errorf("%s: %q", raw, got)
		}
	}
}

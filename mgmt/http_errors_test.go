package mgmt

import (
	"net/url"
	"strings"
	"testing"
)

// TestPreviewPolicy checks that a preview shows the effect of putting the policy.
func TestPreviewPolicy(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		for _, name := range []string{"a1", "a2", "b"} {
			ts.do("PUT", "/api/queues/%2F/"+name, "")
		}
		ts.do("PUT", "/api/queues/%2F/a3", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
		ts.do("PUT", "/api/policies/%2F/old", `{"pattern":"^a1$","priority":1,"definition":{"max-length":5}}`)
		for body, want := range map[string]string{
			`{"pattern":"^a"}`: `{"queues":2,"exchanges":6,"names":["a2","a3",`,
			`{"pattern":"^a","apply-to":"queues","priority":2}`:                               `{"queues":3,"exchanges":0,"names":["a1","a2","a3"],"replaces":[{"name":"old","priority":1,"count":1}]}`,
			`{"pattern":"^a","apply-to":"queues","priority":2,"definition":{"max-length":1}}`: `{"queues":2,"exchanges":0,"names":["a1","a2"],"replaces":[{"name":"old","priority":1,"count":1}]}`,
			`{"name":"old","pattern":"^b","apply-to":"queues","definition":{"max-length":1}}`: `{"queues":1,"exchanges":0,"names":["b"],"replaces":[]}`,
		} {
			if got := ts.do("POST", "/api/leveret/policies/%2F/preview",
				body).Body.String(); !strings.HasPrefix(got, want) {
				t.Errorf("%s: %s, want %s", body, got, want)
			}
		}
		for body, want := range map[string]string{`{}`: `"field":"pattern","text":"is missing"`,
			`{"pattern":"("}`: `"field":"pattern"`, `{"pattern":"a","apply-to":"x"}`: `"field":"apply-to"`,
			`{"pattern":"a","priority":"x"}`: `"field":"priority","text":"must be an integer"`} {
			if w := ts.asOperator(t, "POST", "/api/leveret/policies/%2F/preview", []byte(body)); w.Code != 400 ||
				!strings.Contains(w.Body.String(), want) {
				t.Errorf("%s: %d %s, want %s", body, w.Code, w.Body, want)
			}
		}
	})
}

// TestErrorsNameFieldAndCause checks the explanations that are added to the broker's error reasons.
func TestErrorsNameFieldAndCause(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		t := ts.t
		ts.do("PUT", "/api/queues/%2F/q", `{"arguments":{"x-max-length":5}}`)
		quoted := "/api/queues/%2F/" + url.PathEscape(`a' in vhost 'x': {value_zero,0}`)
		for _, c := range []struct{ path, body, want string }{
			{"/api/queues/%2F/x", `{"arguments":{"x-message-ttl":-5}}`, `"field":"arguments.x-message-ttl","text":"must not be negative"}`},
			{quoted, `{"arguments":{"x-message-ttl":-5}}`, `"field":"arguments.x-message-ttl","text":"must not be negative"}`},
			{"/api/queues/%2F/x", `{"arguments":{"x-message-ttl":"5"}}`, `"field":"arguments.x-message-ttl","text":"expected integer, got longstr"}`},
			{"/api/queues/%2F/x", `{"arguments":{"x-delivery-limit":5}}`, `"field":"arguments.x-delivery-limit","text":"is not supported by classic queues"}`},
			{"/api/queues/%2F/q", `{"arguments":{"x-max-length":6}}`, `"field":"arguments.x-max-length","text":"cannot be changed: received '6' but current is '5'"}`},
			{"/api/queues/%2F/q", `{"durable":true,"arguments":{"x-max-length":5}}`, `"field":"durable","text":"cannot be changed: received 'true' but current is 'false'"}`},
			{"/api/queues/%2F/x", `{"durable":7}`, `"text":"must be true or false"}`},
			{"/api/permissions/%2F/guest", `{"read":""}`, `"field":"configure","text":"is missing"}`},
			{"/api/permissions/%2F/nobody", `{"read":"","write":"","configure":""}`, `"text":"the virtual host or the user does not exist"}`},
			{"/api/policies/%2F/p", `{"pattern":"(","definition":{"max-length":5}}`, `"field":"pattern","text":"pattern should be regular expression`},
			{"/api/policies/%2F/p", `{"pattern":"a","definition":{"max-lenght":5}}`, `"field":"definition.max-lenght","text":"is not a policy setting"}`},
		} {
			w := ts.asOperator(t, "PUT", c.path, []byte(c.body))
			if got := w.Body.String(); w.Code != 400 || !strings.Contains(got, c.want) ||
				!strings.HasPrefix(got, `{"error":"bad_request","reason":`) {
				t.Errorf("%s %s: %d %s, want %s", c.path, c.body, w.Code, got, c.want)
			}
		}
	})
}

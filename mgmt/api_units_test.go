package mgmt

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestUnitsAreStoredInRabbitMQsForm checks the export, which has what older nodes and RabbitMQ must understand.
func TestUnitsAreStoredInRabbitMQsForm(t *testing.T) {
	policy := func(definition string) string { return `{"pattern":"q","definition":{` + definition + `}}` }
	for _, c := range [][3]string{
		{"PUT policies/%2F/p", policy(`"max-age":"P7D"`), `"max-age":"7D"`},
		{"PUT policies/%2F/p", policy(`"max-age":"1M"`), `"max-age":"1M"`},
		{"PUT policies/%2F/p", policy(`"local-max-length-bytes":"1GB"`), `-bytes":1000000000`},
		{"PUT policies/%2F/p", policy(`"delivery-rate":1,"delivery-rate-period":"1m"`), `-period":60000`},
		{"PUT policies/%2F/p", policy(`"dead-letter-exchange":"7d"`), `-exchange":"7d"`},
		{"PUT policies/%2F/p", policy(`"message-ttl":"1M"`), ""},
		{"PUT policies/%2F/p", policy(`"message-ttl":"5"`), ""},
		{"PUT policies/%2F/p", policy(`"expires":"999999999y"`), ""},
		{"PUT operator-policies/%2F/p", policy(`"message-ttl":"90s"`), `"message-ttl":90000`},
		{"PUT queues/%2F/q", `{"durable":true,"arguments":{"x-max-length-bytes":"1KiB"}}`, `-bytes":1024`},
		{"PUT queues/%2F/q", `{"durable":true,"arguments":{"x-consumer-timeout":"1h"}}`, `-timeout":3600000`},
		{"PUT queues/%2F/q", `{"durable":true,"arguments":{"x-consumer-timeout":"5M"}}`, ""},
		{"PUT exchanges/%2F/x", `{"type":"x-message-deduplication","durable":true,"arguments":{"x-cache-size":1,"x-cache-ttl":"1s"}}`, `-ttl":1000`},
		{"PUT stream/super-streams/%2F/s", `{"partitions":1,"arguments":{"max-age":"1w","max-length-bytes":"1GB"}}`, `"x-max-age":"7D"`},
		{"POST definitions/%2F", `{"queues":[{"name":"q","durable":true,"auto_delete":false,"arguments":{"x-expires":"1h"}}]}`, `"x-expires":3600000`},
		{"POST definitions/%2F", `{"policies":[{"name":"p","pattern":"q","definition":{"expires":"1h"}}]}`, `"expires":3600000`},
		{"POST definitions/%2F", `{"parameters":[{"component":"shovel","name":"s","value":{"reconnect-delay":"1m","dest-queue-args":{"x-expires":"1s"}}}]}`,
			`{"x-expires":1000},"reconnect-delay":60`},
		{"POST definitions/%2F", `{"parameters":[{"component":"federation-upstream-set","name":"s","value":[{"expires":"1s"}]}]}`, `[{"expires":1000}]`},
	} {
		withTestServer(t, func(ts *testServer) {
			method, path, _ := strings.Cut(c[0], " ")
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/api/"+path, strings.NewReader(c[1]))
			r.SetBasicAuth("guest", "guest")
			ts.control.Handler.ServeHTTP(w, r)
			export, _ := json.Marshal(ts.opt.Broker.Export())
			if (w.Code == 400) != (c[2] == "") || !strings.Contains(string(export), c[2]) {
				ts.t.Errorf("%s: %d %s; the export is %s", c, w.Code, w.Body, export)
			}
		})
	}
}

func TestPolicyImpactUnderstandsUnits(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/queues/%2F/q", "")
		ts.publish("q", 1)
		impact := func(ttl string) string {
			return ts.do("POST", "/api/leveret/policies/%2F/impact",
				`{"changes":[{"name":"p","pattern":"q","definition":{"message-ttl":`+ttl+`}}]}`).Body.String()
		}
		if got, want := impact(`"1s"`), impact("1000"); got != want || !strings.Contains(got, "message-ttl") {
			ts.t.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestQueueWithIgnoredUnitsCanBeRedeclared(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const q = `{"name":"q","durable":true,"auto_delete":false,"arguments":{"x-consumer-timeout":"1h"}}`
		ts.do("POST", "/api/definitions/%2F", `{"queues":[`+q+`]}`)
		if w := ts.do("PUT", "/api/queues/%2F/q", q); w.Code != 204 {
			ts.t.Errorf("%d %s", w.Code, w.Body)
		}
	})
}

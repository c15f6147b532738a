package management

import (
	"encoding/json"
	"strings"
	"testing"
)

// TestArguments checks that the API describes queue and exchange arguments in enough detail to
// build forms from.
func TestArguments(t *testing.T) {
	b := startNode(t)
	a, err := b.request(t.Context(), "GET", "/api/leveret/arguments", "guest", nil, nil)
	if err != nil || a.status != 200 {
		t.Fatal(a.status, err)
	}
	b.checkConforms(t, "GET", "/api/leveret/arguments", a)
	for _, want := range []string{
		`{"name":"x-message-ttl","policy":"message-ttl","types":["classic","quorum"],"for":"queue","kind":"duration","choices":[],"least":0,"most":315360000000,"effect":true,"text":"Message TTL: messages expire`,
		`{"name":"x-overflow","policy":"overflow","types":["classic","quorum"],"for":"queue","kind":"choice","choices":["drop-head","reject-publish","reject-publish-dlx"],"least":null,"most":null,`,
		`{"name":"x-group-mode","policy":"group-mode","types":["classic","quorum"],"for":"queue","kind":"choice","choices":["ordered","fair"],`,
		`{"name":"x-queue-mode","policy":null,"types":["classic"],"for":"queue","kind":"choice","choices":["default","lazy"],"least":null,"most":null,"effect":false,`,
		`{"name":"x-cache-size","policy":null,"types":["x-message-deduplication"],"for":"exchange","kind":"count","choices":[],"least":1,"most":null,`,
	} {
		if !strings.Contains(string(a.body), want) {
			t.Errorf("%s is missing", want)
		}
	}
	var all []struct{ Name, For, Text string }
	if err := json.Unmarshal(a.body, &all); err != nil || len(all) < 30 {
		t.Fatal(len(all), err)
	}
}

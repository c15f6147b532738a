package ctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The fake node refuses a count, so a command that sends one imports only after a second confirmation.
func TestPruneImportsOnlyWithConsent(t *testing.T) {
	file := filepath.Join(t.TempDir(), "definitions.json")
	if err := os.WriteFile(file, []byte(`{}`), 0o600); err != nil {
		t.Fatal(err)
	}
	const stricter = `{"pruned":[{"kind":"policy"}],"impact":[{"stricter":[{"key":"%s","queues":1,"messages":4}]}]}`
	ttl, expires := strings.Replace(stricter, "%s", "message-ttl", 1), strings.Replace(stricter, "%s", "expires", 1)
	for _, c := range []struct {
		diff, flags, typed, problem string
		posts                       int
	}{
		{"", "--dry-run", "", "need a Leveret node", 0},
		{`{"new":[]}`, "--prune", "", "need a node of this release", 1},
		{`{"pruned":[{"kind":"binding"}]}`, "--prune", "", "", 2},
		{`{"pruned":[{"kind":"binding"}]}`, "--prune", "n\n", "cancelled", 1},
		{expires, "--prune", "", "would remove messages (4)", 1},
		{expires, "--prune --yes", "", "", 2},
		{expires, "--prune", "y\nn\n", "cancelled", 2},
		{expires, "--prune", "y\ny\n", "", 3},
		{ttl, "--prune", "", "grown; to import anyway", 2},
	} {
		n := &fakeNode{responses: map[string]string{"POST /api/definitions": "200 " + c.diff,
			"GET /api/leveret/checks/seen-messages": "200 {}",
			"POST /api/definitions?seen_messages":   `409 {"error":"count_changed","reason":"grown"}`}}
		if c.diff != "" {
			n.responses["GET /api/leveret/import-report"] = "200 {}"
		}
		_, err := runWithInput(t, n.serve(t), "import_definitions "+file+" "+c.flags, c.typed)
		if (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) ||
			strings.Count(strings.Join(n.requests, "\n"), "POST") != c.posts {
			t.Errorf("%+v: %v, after %q", c, err, n.requests)
		}
	}
}

package mgmt

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestRoutesAreDocumented checks that the table in the documentation matches the route table.
func TestRoutesAreDocumented(t *testing.T) {
	raw, err := os.ReadFile("../docs/reference/http-api.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(raw), "| Method | Path | Requires | Compatibility |\n|---|---|---|---|\n")
	lines := strings.Split(table, "\n")
	for i, r := range routes {
		want := fmt.Sprintf("| %s | `%s` | %s | ", r.method, r.path, accessNames[r.access&^streamed])
		if i >= len(lines) || !strings.HasPrefix(lines[i], want) {
			t.Fatalf("docs/reference/http-api.md: line %d of the table should begin with %s", i+1, want)
		}
		state := strings.TrimSuffix(lines[i][len(want):], " |")
		isExtension := strings.HasPrefix(r.path, "/api/leveret/")
		keyword, _, _ := strings.Cut(strings.ReplaceAll(state, ",", ";"), ";")
		if keyword, _, _ = strings.Cut(keyword, ":"); !slices.Contains([]string{"same", "4.x", "differs", "extension"},
			keyword) || (state == "extension") != isExtension || state == "differs" {
			t.Errorf("docs/reference/http-api.md: %s has the compatibility %q", r.path, state)
		}
	}
	if left := lines[len(routes)]; left != "" {
		t.Errorf("docs/reference/http-api.md has a route that does not exist: %s", left)
	}
}

// TestPluginPathsAreNotRouted checks that there are no routes for the plugin paths that are
// documented as returning 404.
func TestPluginPathsAreNotRouted(t *testing.T) {
	raw, err := os.ReadFile("../docs/reference/http-api.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(raw), "| Path | Plugin |\n")
	pages := regexp.MustCompile("`(/api/[^`]+)`").FindAllStringSubmatch(table, -1)
	if len(pages) < 3 {
		t.Fatalf("found only %d plugin paths", len(pages))
	}
	for _, page := range pages {
		for _, r := range routes {
			if r.path == page[1] || strings.HasPrefix(r.path, page[1]+"/") {
				t.Errorf("%s is routed", r.path)
			}
		}
	}
}

// TestRoutesAreUnique checks that no method and path appear twice, and that every route has a
// handler.
func TestRoutesAreUnique(t *testing.T) {
	seen := map[string]bool{}
	for _, r := range routes {
		line := r.method + " " + r.path
		if seen[line] || r.handler == nil {
			t.Errorf("%s is a duplicate or has no handler", line)
		}
		seen[line] = true
	}
	for _, e := range groupByPath(routes) {
		if len(e.methods) == 0 || !strings.HasSuffix(e.allow, http.MethodOptions) {
			t.Errorf("%s allows %q", e.path, e.allow)
		}
	}
}

// TestNewerFeatureFlagsCanBeEnabled checks that upgrade scripts can enable newer flags at any
// compatibility level.
func TestNewerFeatureFlagsCanBeEnabled(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	for name, want := range map[string]int{"khepri_db": 204, "rabbitmq_4.0.0": 204,
		"quorum_queue": 204, "nosuch": 400} {
		if w := s.asOperator(t, "PUT", "/api/feature-flags/"+name+"/enable", nil); w.Code != want {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
	}
}

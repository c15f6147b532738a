package mgmt

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestSkippedNodesAreNamed checks that a request that needs all nodes does not report success
// without them.
func TestSkippedNodesAreNamed(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		for _, name := range []string{"test", "frozen", "down"} {
			if _, err := ts.opt.Broker.Nodes.Add(ts.t.Context(), name, ""); err != nil {
				ts.t.Fatal(err)
			}
		}
		ts.opt.Peers = fakePeers{"down": ts.Server}
		for _, request := range []string{
			"DELETE /api/connections/username/ann", "DELETE /api/connections/c", "DELETE /api/leveret/consumers/%2F/channel/tag",
			"DELETE /api/leveret/logins", "DELETE /api/leveret/unroutable/%2F", "DELETE /api/reset", "GET /api/connections?all_nodes=true",
		} {
			method, path, _ := strings.Cut(request, " ")
			r, got := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
			r.SetBasicAuth("guest", "guest")
			if ts.Handler().ServeHTTP(got, r); got.Code != http.StatusServiceUnavailable ||
				!strings.Contains(got.Body.String(), "down, frozen") {
				ts.t.Errorf("%s: %d %s, want 503 with the names of both nodes", request, got.Code, got.Body)
			}
		}
	})
}

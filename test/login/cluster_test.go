package login_test

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
)

// A node shows an external user the connections and queues on other nodes, as far as the backend
// permits.
func TestExternalUserSeesAllNodes(t *testing.T) {
	web := newAuthService(t, func(path string, form url.Values) (int, string) {
		switch {
		case path == "user" && form.Get("username") == "ann":
			return http.StatusOK, "allow management"
		case path == "user": // guest, for twoNodes
			return http.StatusOK, "allow monitoring"
		}
		return http.StatusOK, "allow"
	})
	nodes := twoNodes(t, login.Options{Backends: onlyBackend("http"), HTTP: web.options()})
	for i, n := range nodes {
		_, ch := openChannel(t, n, "ann", "pw")
		if _, err := ch.QueueDeclare(fmt.Sprint("q", i), true, false, false, false, nil); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{"connections", "queues"} {
		rows := apitest.Get[[]struct{ Node string }](t, account{"ann", "pw"}.api(nodes[0]), path)
		if len(rows) != 2 || rows[0].Node == rows[1].Node {
			t.Errorf("%s: %v, want one row from each node", path, rows)
		}
	}
}

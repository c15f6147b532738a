package login_test

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
)

// TestBackendsInCluster checks that other nodes get the client's address, and that clearing the
// cache affects all nodes. It needs a second loopback address, which only Linux has by default.
func TestBackendsInCluster(t *testing.T) {
	web := newAuthService(t, func(path string, form url.Values) (int, string) {
		if path == "vhost" && form.Get("ip") != "127.0.0.1" {
			return denyAll(path, form)
		}
		return loginAs("management")(path, form)
	})
	nodes := twoNodes(t, login.Options{
		Backends: append(onlyBackend("internal"), onlyBackend("cache")...), HTTP: web.options(),
		Cache: login.Cache{Of: onlyBackend("http")[0], TTL: time.Hour},
	})
	for i, n := range nodes {
		account{"ann", "pw"}.must(t, n, "PUT", fmt.Sprint("queues/%2F/q", i), `{"durable": true}`)
	}
	api := account{"ann", "pw"}.api(nodes[0])
	denied := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}).DialContext,
	}
	api.HTTP = &http.Client{Transport: denied}
	if queues := api.Call(t, "GET", "queues?columns=name", ""); queues != "[]" {
		t.Errorf("a client from a denied address sees %s", queues)
	}

	web.setResponder(denyAll)
	for status := 0; status != http.StatusNoContent; { // 503 if the other node is too busy to respond in time
		status, _ = administrator.call(t, nodes[0], "DELETE", "leveret/logins", "")
	}
	for i, n := range nodes {
		if status, _ := whoami(t, n, "ann", "pw"); status != http.StatusUnauthorized {
			t.Errorf("a removed user on node %d after the cache was cleared: %d", i, status)
		}
	}
}

package login_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server"
)

// getWith sends a request with one more header, such as "Host: name". The zero account sends no credentials.
func (a account) getWith(t *testing.T, url, header string) (status int, body string) {
	t.Helper()
	api := apitest.Client{URL: "http://", User: a.name, Password: a.password}
	if name, value, _ := strings.Cut(header, ": "); name != "" {
		api = api.With(name, value)
	}
	r := api.Send(t, "GET", url, "")
	return r.StatusCode, r.Text
}

func TestEveryHTTPListenerHasTheSameLocalhost(t *testing.T) {
	t.Parallel()
	o := server.Options{Metrics: "127.0.0.1:0"}
	o.Web.API.CORSOrigins = []string{"*"}
	s := startNode(t, o)
	for header, cause := range map[string]string{
		"Origin: http://localhost:3000": "", "X-Forwarded-For: 192.0.2.7": "X-Forwarded-For", "Via: 1.1 proxy": "Via",
		"Host: shop.example": "shop.example", "Origin: http://page.example": "page.example",
	} {
		for url, a := range map[string]account{
			s.HTTPAddr() + "/api/whoami": administrator, s.MetricsAddr() + "/metrics/per-object": {},
		} {
			status, body := a.getWith(t, url, header)
			if (status == http.StatusOK) != (cause == "") || !strings.Contains(body, cause) {
				t.Errorf("%s with %s: %d %.200s", url, header, status, body)
			}
		}
		name, value, _ := strings.Cut(header, ": ")
		for _, via := range transports {
			if via.web && via.logsIn(t, s, &route{header: http.Header{name: {value}}}, administrator) != (cause == "") {
				t.Errorf("%s with %s has the wrong result", via.title, header)
			}
		}
	}
}

// The addresses are only written into headers.
func TestDefaultGuestNeedsAPrivateAddress(t *testing.T) {
	t.Parallel()
	o := server.Options{LoopbackUsers: []string{}, PrivateGuest: true}
	proxied := server.Sockets{Proxy: true}
	o.MQTT.Sockets, o.WebMQTT.Sockets, o.STOMP.Sockets, o.WebSTOMP.Sockets = proxied, proxied, proxied, proxied
	s := startNode(t, o)
	check := func(a account, from string, want bool) {
		t.Helper()
		if status, body := a.getWith(t, s.HTTPAddr()+"/api/whoami", "X-Forwarded-For: "+from); (status == http.StatusOK) != want ||
			!want && !strings.Contains(body, "private addresses") {
			t.Errorf("HTTP from %s: %d %s", from, status, body)
		}
		for _, via := range transports {
			if via.logsIn(t, s, &route{from: from}, a) != want {
				t.Errorf("%s from %s: allowed is not %t", via.title, from, want)
			}
		}
	}
	check(administrator, "172.17.0.1", true)
	check(administrator, "192.0.2.1", false)
	administrator.must(t, s, "PUT", "users/guest", `{"password": "another", "tags": "administrator"}`)
	check(account{"guest", "another"}, "192.0.2.1", true)
}

func TestMetricsNameOnlyWhatTheScraperMaySee(t *testing.T) {
	t.Parallel()
	s := startNode(t, server.Options{Metrics: "127.0.0.1:0", Links: server.Links{Shovel: true}})
	for _, v := range []string{"tenant-a", "tenant-b"} {
		administrator.must(t, s, "PUT", "vhosts/"+v, "{}")
		administrator.must(t, s, "PUT", "permissions/"+v+"/guest", `{"configure": ".*", "write": ".*", "read": ".*"}`)
		administrator.must(t, s, "POST", "definitions/"+v, `{
			"queues": [{"name": "q", "durable": true}, {"name": "s", "durable": true, "arguments": {"x-queue-type": "stream"}}],
			"parameters": [{"component": "schedule", "name": "n", "value": {"every": "1h", "queue": "q"}},
				{"component": "shovel", "name": "n", "value": {"src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "s"}}]}`)
		administrator.must(t, s, "POST", "exchanges/"+v+"/amq.default/publish", httpMessage("q", "m"))
		administrator.must(t, s, "GET", "leveret/schedules/"+v+"/n", "") // waits for its leader
	}
	for _, tag := range []string{"management", "monitoring"} {
		administrator.must(t, s, "PUT", "users/"+tag, `{"password": "pw", "tags": "`+tag+`"}`)
	}
	administrator.must(t, s, "PUT", "permissions/tenant-a/management", `{"configure": "", "write": "", "read": ""}`)
	openChannel(t, s, "guest", "guest")
	const remote = "X-Forwarded-For: 192.0.2.7"
	for _, path := range []string{"", "/per-object",
		"/detailed?family=vhost_status&family=exchange_names&family=link_metrics&family=connection_metrics&family=queue_metrics"} {
		for a, want := range map[account][2]bool{{}: {}, {"management", "pw"}: {true, false}, {"monitoring", "pw"}: {true, true}} {
			status, body := a.getWith(t, s.MetricsAddr()+"/metrics"+path, remote)
			if (status == http.StatusOK) != (a.name != "" || path == "") ||
				[2]bool{strings.Contains(body, "tenant-a"), strings.Contains(body, "tenant-b")} != want ||
				strings.Contains(body, `channel="`) != (want[1] && path != "") {
				t.Errorf("%q scrapes /metrics%s: %d, %d bytes", a.name, path, status, len(body))
			}
		}
	}
}

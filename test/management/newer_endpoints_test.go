package management

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
)

// statusAndReason sends a request as guest and returns its status, followed by the reason if there
// is one.
func (b *node) statusAndReason(t *testing.T, method, path, body string) string {
	t.Helper()
	a, err := b.request(t.Context(), method, path, "guest", []byte(body), nil)
	if err != nil {
		t.Fatal(err)
	}
	var v struct{ Reason any }
	if len(a.body) > 0 {
		_ = json.Unmarshal(a.body, &v) // a list has no reason
	}
	if v.Reason == nil {
		return fmt.Sprint(a.status)
	}
	return fmt.Sprint(a.status, " ", v.Reason)
}

// TestDeletionProtection checks that a protected virtual host cannot be deleted until the
// protection is removed, even after a restart or an export and import.
func TestDeletionProtection(t *testing.T) {
	o := server.Options{DataDir: t.TempDir()}
	b := startWithOptions(t, o)
	b.must(t, "PUT", "/api/vhosts/v", "{}")
	b.must(t, "PUT", "/api/vhosts/w", `{"protected_from_deletion":true}`)
	b.must(t, "POST", "/api/vhosts/v/deletion/protection", "")
	const text = "412 Refusing to delete virtual host 'v' because it is protected from deletion"
	if got := b.statusAndReason(t, "DELETE", "/api/vhosts/v", ""); got != text {
		t.Errorf("%s, want %s", got, text)
	}
	b.must(t, "PUT", "/api/vhosts/v", `{"description":"d"}`)
	if err := b.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	b = startWithOptions(t, o)
	if v := b.first(t, "/api/vhosts/v"); v["protected_from_deletion"] != true || v["metadata"].(map[string]any)["protected_from_deletion"] != true {
		t.Errorf("after a restart: %v", v)
	}
	for _, name := range []string{"v", "w"} {
		if got := b.statusAndReason(t, "DELETE", "/api/vhosts/"+name, ""); !strings.HasPrefix(got, "412 ") {
			t.Errorf("%s after a restart: %s", name, got)
		}
	}
	exported, err := b.request(t.Context(), "GET", "/api/definitions", "guest", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	other := startWithOptions(t, server.Options{})
	other.must(t, "POST", "/api/definitions", string(exported.body))
	if got := other.statusAndReason(t, "DELETE", "/api/vhosts/v", ""); got != text {
		t.Errorf("after an import: %s", got)
	}
	b.must(t, "DELETE", "/api/vhosts/v/deletion/protection", "")
	if b.first(t, "/api/vhosts/v")["protected_from_deletion"] != false {
		t.Error("the virtual host is still protected")
	}
	b.must(t, "DELETE", "/api/vhosts/v", "")
	b.checkStatus(t, "POST", "/api/vhosts/nope/deletion/protection", "guest", "", http.StatusNotFound)
	b.checkStatus(t, "DELETE", "/api/vhosts/nope/deletion/protection", "guest", "", http.StatusNotFound)
	b.checkStatus(t, "GET", "/api/vhosts/w/deletion/protection", "guest", "", http.StatusMethodNotAllowed)
	b.addLimitedUser(t)
	b.checkStatus(t, "POST", "/api/vhosts/w/deletion/protection", "limited", "", http.StatusUnauthorized)
}

// TestUserQueues checks the list of queues that a user has declared over AMQP or HTTP, before and
// after a restart.
func TestUserQueues(t *testing.T) {
	o := server.Options{DataDir: t.TempDir()}
	b := startWithOptions(t, o)
	b.must(t, "PUT", "/api/users/eve", `{"password":"eve","tags":"management"}`)
	b.must(t, "PUT", "/api/permissions/%2F/eve", `{"configure":".*","write":".*","read":".*"}`)
	b.must(t, "PUT", "/api/queues/%2F/of.guest", `{"durable":true}`)
	b.checkStatus(t, "PUT", "/api/queues/%2F/of.eve", "eve", `{"durable":true}`, http.StatusCreated)
	c, err := amqp.Dial(strings.Replace(b.URL(), "guest:guest", "eve:eve", 1))
	if err != nil {
		t.Fatal(err)
	}
	ch := client.OpenOn(t, c)
	ch.Declare("of.eve.too", false, nil)
	names := func(b *node, path string) (all []string) {
		a, err := b.request(t.Context(), "GET", path, "guest", nil, nil)
		if err != nil || a.status != http.StatusOK {
			t.Fatal(path, a.status, err)
		}
		var rows []struct{ Name string }
		if err := json.Unmarshal(a.body, &rows); err != nil {
			t.Fatal(err)
		}
		for _, r := range rows {
			all = append(all, r.Name)
		}
		slices.Sort(all)
		return all
	}
	if got := names(b, "/api/users/eve/queues"); !slices.Equal(got, []string{"of.eve", "of.eve.too"}) {
		t.Error(got)
	}
	_ = c.Close()
	if err := b.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	b = startWithOptions(t, o)
	for user, want := range map[string]string{"eve": "of.eve", "guest": "of.guest", "nobody": ""} {
		if got := names(b, "/api/users/"+user+"/queues?columns=name"); strings.Join(got, " ") != want {
			t.Errorf("%s: %v", user, got)
		}
	}
}

// TestExchangeCreator checks that an exchange records the user who declared it, across restarts.
func TestExchangeCreator(t *testing.T) {
	o := server.Options{DataDir: t.TempDir()}
	b := startWithOptions(t, o)
	b.must(t, "PUT", "/api/users/eve", `{"password":"eve","tags":"administrator"}`)
	b.must(t, "PUT", "/api/permissions/%2F/eve", `{"configure":".*","write":".*","read":".*"}`)
	b.checkStatus(t, "PUT", "/api/exchanges/%2F/declared", "eve", `{"durable":true}`, http.StatusCreated)
	b.must(t, "PUT", "/api/exchanges/%2F/declared", `{"durable":true}`)
	b.checkStatus(t, "POST", "/api/definitions", "eve", `{"exchanges":[{"name":"imported","vhost":"/","type":"fanout","durable":true}]}`, http.StatusNoContent)
	b.checkStatus(t, "PUT", "/api/vhosts/v", "eve", "", http.StatusCreated)
	if err := b.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	b = startWithOptions(t, o)
	for name, want := range map[string]string{"%2F/declared": "eve", "%2F/imported": "eve", "%2F/amq.direct": "rmq-internal", "v/amq.direct": "eve"} {
		if got := b.must(t, "GET", "/api/exchanges/"+name, "")["user_who_performed_action"]; got != want {
			t.Errorf("%s was created by %v, want %s", name, got, want)
		}
	}
}

// TestReplicas checks that a quorum queue on a standalone node has one replica, and that membership
// changes fail as they do on a single RabbitMQ 4 node.
func TestReplicas(t *testing.T) {
	b := startNode(t)
	b.must(t, "PUT", "/api/queues/%2F/c", `{"durable":true}`)
	b.must(t, "PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-queue-type":"quorum"}}`)
	b.must(t, "PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
	const thisNode, otherNode = `{"node":"rabbit@host"}`, `{"node":"rabbit@other"}`
	for _, c := range []struct{ method, path, body, want string }{
		{"POST", "%2F/q/replicas/add", thisNode, "204"},
		{"POST", "%2F/q/replicas/add", otherNode, "503 node_not_running"},
		{"POST", "%2F/c/replicas/add", thisNode, "503 classic_queue_not_supported"},
		{"POST", "%2F/s/replicas/add", thisNode, "503 not_quorum_queue"},
		{"POST", "%2F/nope/replicas/add", thisNode, "404 Not Found"},
		{"POST", "nope/q/replicas/add", thisNode, "404 Not Found"},
		{"POST", "%2F/q/replicas/add", "{}", "400 [{key_missing,node}]"},
		{"POST", "%2F/q/replicas/add", `{"node":1}`, "400 [not_string node]"},
		{"DELETE", "%2F/q/replicas/delete", thisNode, "503 last_node"},
		{"DELETE", "%2F/q/replicas/delete", otherNode, "202"},
		{"DELETE", "%2F/c/replicas/delete", otherNode, "503 classic_queue_not_supported"},
		{"POST", "replicas/on/rabbit@host/grow", `{"vhost_pattern":".*","queue_pattern":".*","strategy":"all"}`, "204"},
		{"POST", "replicas/on/rabbit@other/grow", `{"vhost_pattern":".*","queue_pattern":".*","strategy":"all"}`, "404 Not Found"},
		{"POST", "replicas/on/rabbit@host/grow", `{"vhost_pattern":".*","queue_pattern":".*"}`, "400 [{key_missing,strategy}]"},
		{"DELETE", "replicas/on/rabbit@host/shrink", "", "202"},
		{"GET", "%2F/c/status", "", "503 classic_queue_not_supported"},
		{"GET", "%2F/nope/status", "", "404 Not Found"},
	} {
		if got := b.statusAndReason(t, c.method, "/api/queues/quorum/"+c.path, c.body); got != c.want {
			t.Errorf("%s %s %s: %s, want %s", c.method, c.path, c.body, got, c.want)
		}
	}
	if s := b.first(t, "/api/queues/quorum/%2F/q/status"); s["Node Name"] != "rabbit@host" || s["Raft State"] != "leader" {
		t.Error(s)
	}
	if q := b.must(t, "GET", "/api/queues/%2F/q", ""); fmt.Sprint(q["members"]) != "[rabbit@host]" {
		t.Errorf("members %v", q["members"])
	}
}

// TestETSTables checks the endpoints for Erlang's ETS tables. Leveret has none, so it responds as
// RabbitMQ does to a filter that matches no table.
func TestETSTables(t *testing.T) {
	b := startNode(t)
	for _, path := range []string{"", "/relative", "/management", "/management/relative"} {
		if v := b.must(t, "GET", "/api/nodes/rabbit@host/memory/ets"+path, ""); v["ets_tables_memory"] != "no_tables" {
			t.Errorf("%s: %v", path, v)
		}
	}
	b.checkStatus(t, "GET", "/api/nodes/nope/memory/ets", "guest", "", http.StatusNotFound)
}

// TestConnectionLimitHealth checks that the health check fails once the node's connection limit is
// reached.
func TestConnectionLimitHealth(t *testing.T) {
	var o server.Options
	o.Limits.Connections = 1
	b := startWithOptions(t, o)
	const path = "/api/health/checks/below-node-connection-limit"
	b.checkStatus(t, "GET", path, "", "", http.StatusOK)
	c, err := amqp.Dial(b.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got := b.statusAndReason(t, "GET", path, ""); got != "503 node connection limit is reached" {
		t.Error(got)
	}
}

// TestLoginAttempts checks that login attempts are counted per protocol, and that DELETE resets the
// counters.
func TestLoginAttempts(t *testing.T) {
	b := startNode(t)
	for _, url := range []string{b.URL(), strings.Replace(b.URL(), "guest:guest", "guest:wrong", 1)} {
		if c, err := amqp.Dial(url); err == nil {
			defer c.Close()
		}
	}
	const path = "/api/auth/attempts/rabbit@host"
	for _, want := range []string{"2 1 1", "0 0 0"} {
		a, err := b.request(t.Context(), "GET", path, "guest", nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		var all []map[string]any
		if err := json.Unmarshal(a.body, &all); err != nil || len(all) != 3 || all[0]["protocol"] != "http" ||
			all[1]["protocol"] != "amqp091" || all[2]["protocol"] != "amqp10" {
			t.Fatalf("%v %s", err, a.body)
		}
		if got := fmt.Sprint(all[1]["auth_attempts"], all[1]["auth_attempts_succeeded"], all[1]["auth_attempts_failed"]); got != want {
			t.Errorf("attempts %s, want %s", got, want)
		}
		b.must(t, "DELETE", path, "")
	}
}

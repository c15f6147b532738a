package cluster

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// sendAs sends a request to the management API. login is "USER:PASSWORD@" or empty.
func (n *node) sendAs(login, method, path, body string, header http.Header) *http.Response {
	n.t.Helper()
	return apitest.Client{URL: "http://" + login + n.API() + "/api/", Header: header}.Open(n.t, method, path, body)
}

func (n *node) expectStatusAs(want int, login, method, path, body string) {
	n.t.Helper()
	if response := n.sendAs(login+"@", method, path, body, nil); response.StatusCode != want {
		text, _ := io.ReadAll(response.Body)
		n.t.Errorf("%s %s as %s: status %d, want %d: %s", method, path, login, response.StatusCode, want, text)
	}
}

// TestRestartKeepsRevocations starts, restarts and resets nodes that all load the same definitions.
func TestRestartKeepsRevocations(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "definitions.json")
		write := func(appPassword string, names ...string) {
			var users, permissions []object
			for _, name := range names {
				password := map[bool]string{true: appPassword, false: name}[name == "app"]
				users = append(users, object{"name": name, "password": password, "tags": "administrator"})
				permissions = append(permissions, object{"user": name, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"})
			}
			text := jsonText(object{"vhosts": []object{{"name": "/"}}, "users": users, "permissions": permissions})
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("leaked", "guest", "former", "app")
		nodes := startClusterWith(t, 3, "load_definitions = "+file+"\n")
		awaitVoters(t, nodes)
		n := nodes[0]
		for _, words := range []string{"delete_user former", "change_password app replaced", "set_user_tags app monitoring",
			"clear_permissions app"} {
			n.runCtl(words)
		}
		expect := func(valid, invalid string) {
			t.Helper()
			time.Sleep(5 * time.Second) // a member may import in the background
			n.expectStatusAs(200, "app:"+valid, "GET", "whoami", "")
			n.expectStatusAs(401, "app:"+invalid, "GET", "whoami", "")
			n.expectStatusAs(401, "app:"+valid, "GET", "users", "")
			n.expectStatusAs(404, "guest:guest", "GET", "permissions/%2F/app", "")
			n.expectStatusAs(404, "guest:guest", "GET", "users/former", "")
		}
		restart := func() { nodes[1].Stop(); nodes[1].Start() }
		restart()
		expect("replaced", "leaked")
		nodes[1].awaitLogLine("skipping an entry", "former")
		for _, words := range []string{"stop_app", "reset", "start_app"} {
			nodes[2].runCtl(words)
		}
		expect("replaced", "leaked")

		write("rotated", "guest", "former", "app", "new")
		restart()
		expect("rotated", "replaced")
		n.expectStatusAs(200, "new:new", "GET", "permissions/%2F/new", "")
		if text := string(n.get(":15672/api/definitions")); strings.Contains(text, "imported_access") {
			t.Errorf("the export has the record of the import: %s", text)
		}
	})
}

// TestLogoutEndsSessionEverywhere uses a copy of the cookie on another node, and after a restart.
func TestLogoutEndsSessionEverywhere(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startCluster(t, 2)
		nodes[0].addReader()
		logIn := func() http.Header {
			response := nodes[0].sendAs("", "POST", "leveret/session", `{"username":"ann","password":"ann"}`, nil)
			var session struct{ CSRF string }
			if err := json.NewDecoder(response.Body).Decode(&session); err != nil || len(response.Cookies()) != 1 {
				t.Fatalf("login: %s, %v", response.Status, err)
			}
			cookie := response.Cookies()[0]
			return http.Header{"Cookie": {cookie.Name + "=" + cookie.Value}, "X-Csrf-Token": {session.CSRF}}
		}
		expect := func(session http.Header, want int) {
			t.Helper()
			for i, n := range nodes {
				if got := n.sendAs("", "GET", "whoami", "", session).StatusCode; got != want {
					t.Errorf("node %d: status %d, want %d", i, got, want)
				}
			}
		}
		ended, other := logIn(), logIn()
		feed := nodes[1].sendAs("", "GET", "leveret/live", "", ended)
		if status := nodes[0].sendAs("", "DELETE", "leveret/session", "", ended).StatusCode; status != 204 {
			t.Fatalf("logout: status %d", status)
		}
		expect(logIn(), 200)
		expect(ended, 401)
		if _, err := io.ReadAll(feed.Body); err != nil || feed.StatusCode != 200 {
			t.Errorf("the event stream has not ended: %s, %v", feed.Status, err)
		}
		for _, n := range nodes {
			n.Stop()
		}
		launchCluster(t, nodes)
		expect(ended, 401)
		expect(other, 200)
	})
}

// TestUserCommandsChangeOneField runs commands for one user and one virtual host on two nodes at the same time.
func TestUserCommandsChangeOneField(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startCluster(t, 2)
		n := nodes[0]
		for round := range 5 {
			n.put("users/app", `{"password":"old","tags":"administrator"}`)
			n.put("vhosts/v", `{}`)
			var all sync.WaitGroup
			for i, words := range []string{"change_password app new", "set_user_tags app monitoring",
				"set_vhost_tags v blue", "update_vhost_metadata v --description shop"} {
				all.Go(func() {
					if output, err := nodes[(i+round)%2].ctl(words); err != nil {
						t.Errorf("%s: %v: %s", words, err, output)
					}
				})
			}
			all.Wait()
			n.expectStatusAs(200, "app:new", "GET", "nodes", "")
			n.expectStatusAs(401, "app:new", "GET", "users", "")
			expectText(t, string(n.get(":15672/api/vhosts/v?columns=description,tags")), `"shop"`, `"blue"`)
		}
		for _, c := range []struct {
			status     int
			path, body string
		}{
			{204, "users/app?only=tags", `{"tags":"management","password":"stale"}`},
			{404, "users/gone?only=tags", `{"tags":"administrator"}`},
			{404, "vhosts/gone?only=tags", `{"tags":"a"}`},
			{400, "users/app?only=tag", `{"tags":""}`},
			{400, "users/app?only=password", `{"tags":""}`},
			{409, "users/app?if_absent=true", `{"password":"other","tags":""}`},
			{409, "vhosts/v?if_absent=true", `{}`},
		} {
			n.expectStatusAs(c.status, "guest:guest", "PUT", c.path, c.body)
		}
		n.expectStatusAs(200, "app:new", "GET", "whoami", "")
	})
}

// TestOwnedLinksAndSchedules follows a shovel and a schedule through a revocation, its end, a deletion and a takeover.
func TestOwnedLinksAndSchedules(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 2, linkConfig)
		awaitClusterVersion(t, nodes)
		awaitLinkPlugins(t, nodes)
		n, ch := nodes[0], nodes[1].open()
		n.addReader()
		for _, name := range []string{"in", "out", "in2", "ticks"} {
			ch.Declare(name, true, nil)
		}
		n.put("users/relay", `{"password":"relay","tags":""}`)
		n.put("permissions/%2F/relay", `{"configure":".*","write":".*","read":".*"}`)
		remote := "amqp://relay:relay@" + n.Address()
		const shovel = `{"value":{"src-uri":%q,"src-queue":%q,"dest-uri":%[1]q,"dest-queue":"out"}}`
		n.expectStatusAs(201, "ann:ann", "PUT", "parameters/shovel/%2F/local", fmt.Sprintf(shovel, "amqp://", "in"))
		n.expectStatusAs(201, "ann:ann", "PUT", "parameters/shovel/%2F/remote", fmt.Sprintf(shovel, remote, "in2"))
		n.expectStatusAs(201, "ann:ann", "PUT", "parameters/schedule/%2F/tick",
			`{"value":{"every":"1s","queue":"ticks","payload":"x"}}`)
		expectState := func(consumers int, schedule string) {
			t.Helper()
			n.awaitCounts("in", 0, consumers)
			n.awaitCounts("in2", 0, consumers)
			n.awaitSchedule("tick", func(s scheduleStatus) bool { return s.State == schedule })
		}
		expectNamed := func(words string, want ...string) {
			t.Helper()
			output, err := n.ctl(words)
			if expectText(t, output, want...); err != nil || strings.Count(output, "can stop") != len(want) {
				t.Errorf("%s: %v: %s", words, err, output)
			}
		}
		all := []string{`shovel "local"`, `shovel "remote"`, `schedule "tick"`}
		expectState(1, "running")
		expectNamed("set_permissions ann . . in")
		expectNamed("set_permissions ann . . other", all[0])
		expectNamed("set_permissions ann . . .")
		expectNamed("set_user_tags ann management", all[2])
		expectNamed("set_user_tags ann policymaker")
		expectNamed("clear_permissions ann", all...)
		expectState(0, "blocked")
		n.letRead(".*")
		expectState(1, "running")
		n.expectStatusAs(204, "guest:guest", "PUT", "leveret/schedules/%2F/tick/pause", "")
		expectState(1, "paused")
		n.expectStatusAs(204, "guest:guest", "PUT", "leveret/schedules/%2F/tick/resume", "")
		n.expectStatusAs(401, "ann:ann", "POST", "leveret/users/ann/take-over", "")

		expectNamed("delete_user ann", all...)
		expectState(0, "blocked")
		n.expectStatusAs(404, "guest:guest", "POST", "leveret/users/relay/take-over/shovel/%2F/local", "")
		nodes[1].runCtl("take_over_from ann shovel local")
		n.awaitCounts("in", 0, 1)
		n.awaitCounts("in2", 0, 0)
		output, _ := n.ctl(`edit_shovel remote {"reconnect-delay":2}`)
		expectText(t, output, "changed the owner")
		nodes[1].runCtl("take_over_from ann")
		expectState(1, "running")
		publishAll(ch, "in", amqp.Publishing{}, "moved")
		n.awaitCounts("out", 1, 0)
		n.awaitResponse(":15672/api/leveret/users/ann/dependents", "[]")
	})
}

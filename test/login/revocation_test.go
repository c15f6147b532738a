package login_test

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// account is a client of the HTTP API. Without a name, the password is a bearer token.
type account struct{ name, password string }

var administrator = account{"guest", "guest"}

// api returns a client that logs in with the account. An account without a name has a bearer token.
func (a account) api(s *server.Server) apitest.Client {
	api := apitest.Guest(s.HTTPAddr()).As(a.name, a.password)
	if a.name == "" {
		return api.With("Authorization", "Bearer "+a.password)
	}
	return api
}

func (a account) call(t *testing.T, s *server.Server, method, path, body string) (status int, answer string) {
	t.Helper()
	r := a.api(s).Send(t, method, path, body)
	return r.StatusCode, r.Text
}

// must is call for a request that has to succeed.
func (a account) must(t *testing.T, s *server.Server, method, path, body string) string {
	t.Helper()
	return a.api(s).Call(t, method, path, body)
}

// events opens an event stream. It returns a function that reads the data of the next event, or ""
// at the end.
func (a account) events(t *testing.T, s *server.Server, path string) (next func() string) {
	t.Helper()
	resp := a.api(s).Open(t, "GET", "leveret/"+path, "")
	t.Cleanup(func() { _ = resp.Body.Close() })
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", path, resp.Status)
	}
	lines := bufio.NewScanner(resp.Body)
	return func() string {
		for lines.Scan() {
			if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				return data
			}
		}
		if lines.Err() != nil {
			t.Fatalf("%s does not end: %v", path, lines.Err())
		}
		return ""
	}
}

// loginAs returns a responder that accepts logins with the given tags and allows everything else.
func loginAs(tags string) func(string, url.Values) (int, string) {
	return func(path string, _ url.Values) (int, string) {
		return http.StatusOK, "allow " + map[string]string{"user": tags}[path]
	}
}

func denyAll(string, url.Values) (int, string) { return http.StatusOK, "deny" }

// TestEventStreamsEndWithTheLogin covers an expired token, a removed user and a withdrawn tag.
func TestEventStreamsEndWithTheLogin(t *testing.T) {
	by := newIssuer(t)
	for name, c := range map[string]struct {
		backend login.Step
		user    account
		then    func(string, url.Values) (int, string)
		after   time.Duration
	}{
		"expired token":            {onlyBackend("oauth2")[0], account{"", by.token("ann", 50*time.Second, "tag:monitoring")}, denyAll, 50 * time.Second},
		"removed user":             {onlyBackend("http")[0], account{"ann", "pw"}, denyAll, time.Minute},
		"withdrawn tag":            {onlyBackend("http")[0], account{"ann", "pw"}, loginAs("management"), time.Minute},
		"removed user, only authn": {login.Step{Authn: "http", Authz: []string{"internal"}}, account{"ann", "pw"}, denyAll, time.Minute},
	} {
		web, clock, o := newAuthService(t, loginAs("monitoring")), servertest.NewClock(time.Now()), by.options()
		o.Backends, o.HTTP = []login.Step{c.backend}, web.options()
		s := startNode(t, server.Options{Logins: o, Clock: clock, Definitions: internalUsers(t)})
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			streams := []func() string{c.user.events(t, s, "live"), c.user.events(t, s, "watch"), c.user.events(t, s, "logs")}
			web.setResponder(c.then)
			clock.Advance(c.after)
			for _, next := range streams {
				for next() != "" {
				}
			}
		})
	}
}

// TestSessionEndsWithItsToken checks that a web session does not wait for its next periodic login to notice the expiry.
func TestSessionEndsWithItsToken(t *testing.T) {
	by, clock := newIssuer(t), servertest.NewClock(time.Now())
	p := newUISession(t, startNode(t, server.Options{Logins: by.options(), Clock: clock}))
	if status, _ := p.call("POST", "leveret/session", `{"username": "", "password": "`+by.token("ann", 30*time.Second, "tag:administrator")+`"}`); status != http.StatusOK {
		t.Fatalf("login: %d", status)
	}
	clock.Advance(50 * time.Second)
	if status, _ := p.call("GET", "users", ""); status != http.StatusUnauthorized {
		t.Errorf("after the token has expired: %d", status)
	}
}

// TestCancelledRequestDoesNotExtendSession cancels the request that repeats a removed user's login.
func TestCancelledRequestDoesNotExtendSession(t *testing.T) {
	web, clock := newAuthService(t, loginAs("management")), servertest.NewClock(time.Now())
	s := startNode(t, server.Options{
		Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()}, Clock: clock,
	})
	p := newUISession(t, s)
	if status, _ := p.call("POST", "leveret/session", `{"username": "ann", "password": "pw"}`); status != http.StatusOK {
		t.Fatalf("login: %d", status)
	}
	ctx, cancel := context.WithCancel(t.Context())
	web.setResponder(func(string, url.Values) (int, string) { cancel(); return -1, "" })
	clock.Advance(time.Minute)
	if resp, err := p.api().Do(ctx, "GET", "whoami", ""); err == nil {
		t.Fatalf("the cancelled request: %s", resp.Status)
	}
	web.setResponder(denyAll)
	if status, _ := p.call("GET", "whoami", ""); status != http.StatusUnauthorized {
		t.Errorf("the next request: %d", status)
	}
}

// TestWatchIsNotSharedBetweenTokens uses two tokens with the same user name and tags.
func TestWatchIsNotSharedBetweenTokens(t *testing.T) {
	by := newIssuer(t)
	s := startNode(t, server.Options{Logins: by.options()})
	wide := account{"", by.token("ann", time.Hour, "tag:management", "configure:*/*")}
	narrow := account{"", by.token("ann", time.Hour, "tag:management", "configure:other/*")}
	wide.must(t, s, "PUT", "queues/%2F/payroll", "{}")
	ofWide := wide.events(t, s, "watch")
	for !strings.Contains(ofWide(), "payroll") {
	}
	if event := narrow.events(t, s, "watch")(); event == "" || strings.Contains(event, "payroll") {
		t.Errorf("the token for another virtual host sees %q", event)
	}
}

// twoNodes starts a cluster.
func twoNodes(t *testing.T, o login.Options) []*server.Server {
	t.Helper()
	seeds := testkit.ReserveAddresses(t, 2)
	nodes := make([]*server.Server, len(seeds))
	var all sync.WaitGroup
	for i := range nodes {
		dir := t.TempDir()
		all.Go(func() {
			nodes[i] = startNode(t, server.Options{DataDir: dir, NodeName: fmt.Sprintf("n%d@127.0.0.1", i), Logins: o,
				Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")}})
		})
	}
	all.Wait()
	for _, n := range nodes {
		client.AwaitNodes(t, n.HTTPAddr(), len(nodes))
	}
	return nodes
}

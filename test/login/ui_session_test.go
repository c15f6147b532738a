package login_test

import (
	"encoding/json"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// uiSession imitates a browser that uses the management UI.
type uiSession struct {
	t    *testing.T
	s    *server.Server
	jar  http.CookieJar
	csrf string
}

func newUISession(t *testing.T, s *server.Server) *uiSession {
	t.Helper()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	return &uiSession{t: t, s: s, jar: jar}
}

// call returns the status and the decoded response body, if there is one.
func (p *uiSession) call(method, path, body string) (status int, answer map[string]any) {
	p.t.Helper()
	r := p.api().With("X-CSRF-Token", p.csrf).Send(p.t, method, path, body)
	_ = json.Unmarshal([]byte(r.Text), &answer) // some responses have no body
	return r.StatusCode, answer
}

func (p *uiSession) api() apitest.Client {
	browser := testkit.HTTPClient(testkit.WaitLimit)
	browser.Jar = p.jar
	return apitest.Client{URL: "http://" + p.s.HTTPAddr() + "/api/", HTTP: browser}
}

// The UI session of an external user lasts as long as the backend still accepts the login.
func TestUISessionOfExternalUser(t *testing.T) {
	tagged := func(path string, form url.Values) (int, string) {
		if path == "user" && form.Get("password") != "pw" {
			return http.StatusOK, "deny"
		}
		return http.StatusOK, map[string]string{"user": "allow management", "resource": "deny"}[path] + map[string]string{"vhost": "allow"}[path]
	}
	web, clock := newAuthService(t, tagged), servertest.NewClock(time.Now())
	s := startNode(t, server.Options{
		Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()}, Clock: clock,
	})
	p := newUISession(t, s)
	if status, _ := p.call("POST", "leveret/session", `{"username": "ann", "password": "no"}`); status != http.StatusUnauthorized {
		t.Fatalf("a wrong password: %d", status)
	}
	status, who := p.call("POST", "leveret/session", `{"username": "ann", "password": "pw"}`)
	if status != http.StatusOK || who["name"] != "ann" {
		t.Fatalf("login: %d %v", status, who)
	}
	p.csrf, _ = who["csrf"].(string)
	if status, _ := p.call("GET", "queues/%2F", ""); status != http.StatusOK {
		t.Errorf("queues: %d", status)
	}
	if status, _ := p.call("PUT", "queues/%2F/q", `{}`); status != http.StatusUnauthorized {
		t.Errorf("a queue that the service refuses: %d", status)
	}
	web.takeRequests()
	clock.Advance(61 * time.Second)
	if status, _ := p.call("GET", "whoami", ""); status != http.StatusOK || len(web.takeRequests()) != 1 {
		t.Errorf("after a minute: status %d, want 200 and exactly one backend request", status)
	}
	web.setResponder(func(string, url.Values) (int, string) { return http.StatusOK, "deny" })
	if status, _ := p.call("GET", "whoami", ""); status != http.StatusOK {
		t.Errorf("within a minute: %d", status)
	}
	clock.Advance(61 * time.Second)
	for range 2 {
		if status, _ := p.call("GET", "whoami", ""); status != http.StatusUnauthorized {
			t.Errorf("when the service denies: %d", status)
		}
	}
}

// After a logout, the session cookie is invalid.
func TestUILogoutInvalidatesCookie(t *testing.T) {
	web := newAuthService(t, func(string, url.Values) (int, string) { return http.StatusOK, "allow administrator" })
	s := startNode(t, server.Options{Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()}})
	p := newUISession(t, s)
	_, who := p.call("POST", "leveret/session", `{"username": "ann", "password": "pw"}`)
	p.csrf, _ = who["csrf"].(string)
	root, err := url.Parse("http://" + s.HTTPAddr() + "/api/")
	if err != nil {
		t.Fatal(err)
	}
	cookies := p.jar.Cookies(root)
	if status, _ := p.call("DELETE", "leveret/session", ""); status != http.StatusNoContent {
		t.Errorf("logout: %d", status)
	}
	p.jar.SetCookies(root, cookies)
	if status, _ := p.call("GET", "whoami", ""); len(cookies) != 1 || status != http.StatusUnauthorized {
		t.Errorf("%d cookies, after the logout: %d", len(cookies), status)
	}
}

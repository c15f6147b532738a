package login_test

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// provider is a mock identity provider that logs every browser in as ann.
type provider struct {
	*httptest.Server
	tokens        *issuer
	tokenLifetime time.Duration

	mu        sync.Mutex // guards the fields below
	challenge string
	refreshed int
}

func newProvider(t *testing.T) *provider {
	t.Helper()
	p := &provider{tokens: newIssuer(t), tokenLifetime: time.Hour}
	answer := func(w http.ResponseWriter, v any) { _ = json.NewEncoder(w).Encode(v) }
	m := http.NewServeMux()
	m.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, map[string]string{"issuer": p.URL, "jwks_uri": p.URL + "/keys", "authorization_endpoint": p.URL + "/auth", "token_endpoint": p.URL + "/token"})
	})
	m.HandleFunc("/auth", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		p.mu.Lock()
		p.challenge = q.Get("code_challenge")
		p.mu.Unlock()
		if q.Get("client_id") != "page" || q.Get("scope") != "openid profile" || q.Get("code_challenge_method") != "S256" {
			t.Errorf("unexpected authorization request %v", q)
		}
		http.Redirect(w, r, q.Get("redirect_uri")+"?code=c0de&state="+url.QueryEscape(q.Get("state")), http.StatusSeeOther)
	})
	m.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		sum := sha256.Sum256([]byte(r.FormValue("code_verifier")))
		byCode := r.FormValue("code") == "c0de" && base64.RawURLEncoding.EncodeToString(sum[:]) == p.challenge
		byRefresh := r.FormValue("refresh_token") == "again"
		if r.FormValue("client_secret") != "s3cret" || !byCode && !byRefresh {
			w.WriteHeader(http.StatusBadRequest)
			answer(w, map[string]string{"error": "invalid_grant"})
			return
		}
		if byRefresh {
			p.refreshed++
		}
		answer(w, map[string]string{"access_token": p.tokens.token("ann", p.tokenLifetime, "tag:administrator"), "refresh_token": "again"})
	})
	p.Server = httptest.NewServer(m)
	t.Cleanup(p.Close)
	return p
}

func (p *provider) options() login.Options {
	o := p.tokens.options()
	o.Page = login.Page{On: true, PageClient: login.PageClient{ID: "page", Secret: "s3cret", Issuer: p.URL}}
	return o
}

// A browser is redirected to the provider and returns logged in, and the token never leaves the
// node.
func TestSingleSignOn(t *testing.T) {
	by, clock := newProvider(t), servertest.NewClock(time.Now())
	s := startNode(t, server.Options{Logins: by.options(), Clock: clock})
	p := newUISession(t, s)
	if _, ways := p.call("GET", "leveret/sign-on", ""); ways["passwords"] != false || len(ways["ways"].([]any)) != 1 {
		t.Errorf("offered: %v", ways)
	}
	var seen []string
	browser := &http.Client{Jar: p.jar, CheckRedirect: func(r *http.Request, _ []*http.Request) error {
		seen = append(seen, r.URL.String())
		return nil
	}}
	resp, err := browser.Get("http://" + s.HTTPAddr() + "/sign-on?way=mq")
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	browser.CloseIdleConnections()
	if resp.StatusCode != http.StatusOK || resp.Request.URL.String() != "http://"+s.HTTPAddr()+"/?sign-on=done" {
		t.Errorf("the browser ends at %s with %d", resp.Request.URL, resp.StatusCode)
	}
	status, who := p.call("GET", "leveret/session", "")
	if status != http.StatusOK || who["name"] != "ann" {
		t.Fatalf("afterwards: %d %v", status, who)
	}
	for _, place := range append(seen, cookiesOf(t, p)) {
		// Every JWT starts with eyJ, which the random PKCE challenge can contain too.
		if strings.Contains(strings.ReplaceAll(place, by.challenge, ""), "eyJ") {
			t.Errorf("the browser has a token: %s", place)
		}
	}
	clock.Advance(59 * time.Minute) // the token has a minute left
	if status, _ := p.call("GET", "whoami", ""); status != http.StatusOK || by.refreshed != 1 {
		t.Errorf("before the token expires: %d, renewed %d times", status, by.refreshed)
	}
}

func cookiesOf(t *testing.T, p *uiSession) string {
	t.Helper()
	root, err := url.Parse("http://" + p.s.HTTPAddr() + "/api/")
	if err != nil {
		t.Fatal(err)
	}
	text := ""
	for _, c := range p.jar.Cookies(root) {
		text += c.String()
	}
	return text
}

// An authorization code that this browser did not request does not log it in.
func TestSingleSignOnRejectsUnsolicitedCode(t *testing.T) {
	by := newProvider(t)
	s := startNode(t, server.Options{Logins: by.options()})
	for _, path := range []string{"/js/oidc-oauth/login-callback.html?code=c0de&state=x", "/js/oidc-oauth/login-callback.html?code=c0de&state=", "/sign-on?way=nosuch"} {
		p := newUISession(t, s)
		browser := &http.Client{Jar: p.jar}
		resp, err := browser.Get("http://" + s.HTTPAddr() + path)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		browser.CloseIdleConnections()
		if status, _ := p.call("GET", "leveret/session", ""); status != http.StatusUnauthorized || resp.Request.URL.RawQuery != "sign-on=failed" {
			t.Errorf("%s ends at %s, and the session request returns %d", path, resp.Request.URL, status)
		}
	}
}

// A token posted by the identity provider is accepted only if IdP-initiated login is enabled.
func TestIdPInitiatedLogin(t *testing.T) {
	by := newIssuer(t)
	for _, portal := range []bool{true, false} {
		o := by.options()
		o.Page = login.Page{On: true, Portal: portal, PageClient: login.PageClient{ID: "page", Issuer: "https://portal.example"}}
		s := startNode(t, server.Options{Logins: o})
		for token, status := range map[string]int{
			by.token("ann", time.Hour, "tag:management"):  http.StatusOK,
			by.token("ann", -time.Hour, "tag:management"): http.StatusUnauthorized,
			"": http.StatusUnauthorized,
		} {
			p := newUISession(t, s)
			browser := &http.Client{Jar: p.jar}
			resp, err := browser.PostForm("http://"+s.HTTPAddr()+"/login", url.Values{"access_token": {token}})
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			browser.CloseIdleConnections()
			if !portal {
				status = http.StatusUnauthorized
			}
			if got, _ := p.call("GET", "leveret/session", ""); got != status {
				t.Errorf("portal %t: the session request returns %d, want %d", portal, got, status)
			}
		}
	}
}

// If no backend accepts tokens, the UI keeps offering the password form.
func TestUIFallsBackToPasswordsWithoutOAuth2Backend(t *testing.T) {
	o := login.Options{Page: login.Page{On: true, PageClient: login.PageClient{ID: "page", Issuer: "https://id.example"}}}
	p := newUISession(t, startNode(t, server.Options{Logins: o}))
	if _, offered := p.call("GET", "leveret/sign-on", ""); offered["passwords"] != true || len(offered["ways"].([]any)) != 0 {
		t.Errorf("offered: %v", offered)
	}
	if status, _ := p.call("POST", "leveret/session", `{"username": "guest", "password": "guest"}`); status != http.StatusOK {
		t.Errorf("login by password: %d", status)
	}
}

// As in RabbitMQ, there is one button for each resource server that supports browser logins.
func TestLoginButtons(t *testing.T) {
	const page = "auth_backends.1 = oauth2\nmanagement.oauth_enabled = true\nmanagement.oauth_client_id = page\nauth_oauth2.resource_server_id = mq\n"
	const issuer, others = "auth_oauth2.issuer = https://id.example\n", "auth_oauth2.resource_servers.prod.id = prod-mq\nauth_oauth2.resource_servers.dev.id = dev-mq\n"
	const providers = "auth_oauth2.oauth_providers.a.issuer = https://a.example\nauth_oauth2.oauth_providers.b.jwks_uri = https://b.example/keys\n"
	for file, want := range map[string]string{
		issuer:          "mq",
		issuer + others: "dev-mq mq prod-mq",
		issuer + others + "management.oauth_resource_servers.prod.label = Production": "dev-mq mq Production",
		// b is only for applications
		others + providers + "auth_oauth2.default_oauth_provider = a\nauth_oauth2.resource_servers.dev.oauth_provider_id = b": "mq prod-mq",
	} {
		p, err := login.NewWebLogin(mustParseConfig(t, "rabbitmq.conf", page+file), loadTLSConfig)
		if err != nil {
			t.Errorf("%s: %v", file, err)
			continue
		}
		var labels []string
		for _, way := range p.Providers() {
			labels = append(labels, way[1])
		}
		if got := strings.Join(labels, " "); got != want {
			t.Errorf("%s: %s, want %s", file, got, want)
		}
	}
	if _, err := login.NewWebLogin(mustParseConfig(t, "rabbitmq.conf", page+"auth_oauth2.jwks_url = https://b.example/keys"), loadTLSConfig); err == nil {
		t.Error("NewWebLogin accepted a configuration without an issuer")
	}
}

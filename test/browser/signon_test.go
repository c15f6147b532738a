package browser

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/leveretmq/leveret/broker/login"
)

const signOnSecret = "a secret that the provider and the node share"

// adminToken returns a JWT with the administrator tag.
func adminToken(t *testing.T) string {
	t.Helper()
	encoded := func(v any) string {
		text, err := json.Marshal(v)
		if err != nil {
			t.Error(err)
		}
		return base64.RawURLEncoding.EncodeToString(text)
	}
	signed := encoded(map[string]string{"alg": "HS256"}) + "." +
		encoded(map[string]any{"aud": "mq", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix(),
			"scope": "mq.tag:administrator"})
	h := hmac.New(sha256.New, []byte(signOnSecret))
	_, _ = h.Write([]byte(signed)) // a hash never fails
	return signed + "." + base64.RawURLEncoding.EncodeToString(h.Sum(nil))
}

// identityProvider starts a mock OAuth 2 provider whose login page has a single link.
func identityProvider(t *testing.T) *httptest.Server {
	t.Helper()
	m := http.NewServeMux()
	s := httptest.NewServer(m)
	t.Cleanup(s.Close)
	m.HandleFunc("/auth", func(w http.ResponseWriter, r *http.Request) {
		back := r.FormValue("redirect_uri") + "?" +
			url.Values{"code": {"c0de"}, "state": {r.FormValue("state")}}.Encode()
		w.Header().Set("Content-Type", "text/html")
		_, _ = w.Write([]byte(`<!doctype html><title>Provider</title><link rel="icon" href="data:,"><a href="` +
			strings.ReplaceAll(back, "&", "&amp;") + `">I am Ann</a>`))
	})
	m.HandleFunc("/token", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]string{"access_token": adminToken(t)})
	})
	m.HandleFunc("/logout", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		_, _ = w.Write([]byte(`<!doctype html><title>Provider</title><link rel="icon" href="data:,">Goodbye, Ann`))
	})
	return s
}

// TestSingleSignOn checks the redirect to an identity provider and back to the requested page, and
// the logout at the provider, while passwords are disabled.
func TestSingleSignOn(t *testing.T) {
	provider := identityProvider(t)
	n := start(t)
	n.stop()
	n.options.Logins = login.Options{Backends: []login.Step{{Authn: "internal", Authz: []string{"internal"}},
		{Authn: "oauth2", Authz: []string{"oauth2"}}},
		OAuth2: login.OAuth2{Resource: login.Resource{ID: "mq"},
			Provider: login.Provider{DefaultKey: "k", Keys: map[string]string{"k": login.SharedSecret + signOnSecret},
				Authorization: provider.URL + "/auth", Token: provider.URL + "/token",
				EndSession: provider.URL + "/logout"}},
		Page: login.Page{On: true, Passwords: true, PageClient: login.PageClient{ID: "page", Label: "the farm"}}}
	n.options.Web.API.NoPasswords = true
	n.startServer()
	p := openTab(t, n.uiURL()+"?sign-on=failed#/queues")
	p.allowError("status of 401")
	p.see("Single sign-on failed.")
	if eval[bool](p, "document.querySelector('input[type=password]') !== null") {
		t.Error("the login page has a password form")
	}
	p.click("Log in with the farm")
	p.see("I am Ann")
	p.click("I am Ann")
	p.see("No queues yet.") // the page that was requested before the login
	if leftover := eval[string](p, "location.search + document.cookie"); leftover != "" {
		t.Errorf("the query or a readable cookie remains after sign-on: %q", leftover)
	}
	p.do(chromedp.Reload())
	p.see("No queues yet.") // still logged in
	p.click("User menu")
	p.click("Log out")
	p.see("Goodbye, Ann")
}

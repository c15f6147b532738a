package login

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// mockProvider serves discovery and keys for any host, without a network.
type mockProvider struct {
	t       *testing.T
	keys    signers
	backend *oauth2Backend
	issuer  string // in the discovery document
	jwks    atomic.Pointer[http.HandlerFunc]
}

func newMockProvider(t *testing.T, keys signers, o OAuth2) *mockProvider {
	t.Helper()
	b, err := newOAuth2(o, noTLS, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.close)
	p := &mockProvider{t: t, keys: keys, backend: b, issuer: o.Issuer}
	b.keyrings[""].client.Transport = p
	p.publish(nil)
	return p
}

func (p *mockProvider) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if strings.Contains(r.URL.Path, "/.well-known/") {
		_ = json.NewEncoder(w).Encode(discovery{Issuer: p.issuer, KeysURL: "https://id.example/keys"})
	} else {
		(*p.jwks.Load())(w, r)
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

func (p *mockProvider) serveKeys(f http.HandlerFunc) { p.jwks.Store(&f) }

// publish publishes the key k, after change has edited its fields.
func (p *mockProvider) publish(change func(fields map[string]any)) {
	var fields map[string]any
	text, err := json.Marshal((&jose.JSONWebKey{Key: p.keys["rsa1"], KeyID: "k"}).Public())
	if err = errors.Join(err, json.Unmarshal(text, &fields)); err != nil {
		p.t.Fatal(err)
	}
	if change != nil {
		change(fields)
	}
	p.serveKeys(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{"keys": []any{fields}})
	})
}

func (p *mockProvider) login(more map[string]any) (*Identity, error) {
	all := map[string]any{"aud": "mq", "exp": time.Now().Unix() + 3600}
	maps.Copy(all, more)
	return p.backend.Login(p.t.Context(), &Attempt{Password: p.keys.sign(p.t, "rsa1", "RS256", "k", all)})
}

var withKeysURL = OAuth2{Resource: Resource{ID: "mq"}, Provider: Provider{KeysURL: "https://id.example/keys"}}

func TestAcceptedIssuers(t *testing.T) {
	const entra, v1 = "https://login.microsoftonline.com/", "https://sts.windows.net/"
	keys := newSigners(t)
	for _, c := range []struct {
		configured, discovered, iss string
		allowed                     bool
	}{
		{entra + "t1/v2.0", "", entra + "t1/v2.0", true},
		{entra + "t1/v2.0", "", v1 + "t1/", true},
		{entra + "t1/v2.0", "", v1 + "t2/", false},
		{entra + "t1/v2.0", "", v1 + "t11/", false},
		{entra + "t1/v2.0", "", entra + "t2/v2.0", false},
		{entra + "t1/v2.0", "", "https://sts.windows.net.example/t1/", false},
		{entra + "corp.example/v2.0", entra + "t1/v2.0", v1 + "t1/", true},
		{entra + "common/v2.0", entra + "{tenantid}/v2.0", v1 + "t1/", false},
		{"https://id.example/t1", "", v1 + "t1/", false},
		{"https://id.example", "", v1, false},
		{"https://id.example", "", "", false},
		{"https://uaa.example", "", "https://uaa.example/oauth/token", true},
		{"https://internal.example", "https://public.example", "https://public.example", true},
		{"https://id.example", "", "https://additional.example", true},
	} {
		for _, p := range []Provider{
			{}, {KeysURL: "https://id.example/keys"}, {Keys: map[string]string{"k": keys.pem(t, "rsa1")}},
		} {
			p.Issuer, p.OtherNames = c.configured, []string{"https://additional.example/"}
			m := newMockProvider(t, keys, OAuth2{Resource: Resource{ID: "mq"}, Provider: p})
			m.issuer = c.discovered
			if _, err := m.login(map[string]any{"iss": c.iss}); (err == nil) != c.allowed {
				t.Errorf("%+v, jwks_uri %q, %d static keys: %v", c, p.KeysURL, len(p.Keys), err)
			}
		}
	}
}

// The login URL of one tenant is not an issuer for the resource servers of another.
func TestBrowserIssuerStaysWithItsProvider(t *testing.T) {
	o := OAuth2{
		Resource:  Resource{ID: "mq"},
		Resources: map[string]*Resource{"partner": {ProviderName: "other"}},
		Providers: map[string]*Provider{"other": {}},
	}
	for _, clients := range []map[string]*PageClient{nil, {"partner": {Disabled: true}}} {
		got := o.withBrowserIssuers(&Page{PageClient: PageClient{Issuer: "https://id.example/t1"}, Clients: clients})
		if other := got.Providers["other"].OtherNames; len(got.OtherNames) != 1 || other != nil {
			t.Errorf("the default provider accepts %q, and the other one %q", got.OtherNames, other)
		}
	}
}

func TestCancelledLoginDoesNotDelayIssuerDiscovery(t *testing.T) {
	o := withKeysURL
	o.Issuer = "https://internal.example"
	p := newMockProvider(t, newSigners(t), o)
	p.issuer = "https://public.example"
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 50 { // a cancelled call may also give up before the discovery
		p.backend.keyrings[""].acceptsIssuer(ctx, p.issuer)
	}
	if _, err := p.login(map[string]any{"iss": p.issuer}); err != nil {
		t.Error(err)
	}
}

func TestAudienceWinsOverUnverifiedAudience(t *testing.T) {
	keys, yes, no := newSigners(t), true, false
	o := withKeysURL
	o.AnyAudience, o.Resources = &yes, map[string]*Resource{"legacy": {}, "strict": {AnyAudience: &no}}
	scopes := "legacy.tag:legacy mq.tag:mq strict.tag:strict"
	p := newMockProvider(t, keys, o)
	for _, aud := range []string{"legacy", "mq", "strict"} {
		e, err := p.login(map[string]any{"aud": aud, "scope": scopes})
		if err != nil || !slices.Equal(e.Tags, []string{aud}) {
			t.Errorf("%s: %+v, %v", aud, e, err)
		}
	}
	if _, err := p.login(map[string]any{"aud": "other"}); err == nil || !strings.Contains(err.Error(), "several") {
		t.Errorf("an audience that selects none of two resource servers: %v", err)
	}
	delete(o.Resources, "legacy")
	e, err := newMockProvider(t, keys, o).login(map[string]any{"aud": "other", "scope": scopes})
	if err != nil || !slices.Equal(e.Tags, []string{"mq"}) {
		t.Errorf("one resource server without verify_aud: %+v, %v", e, err)
	}
}

func TestScopeSources(t *testing.T) {
	r := &Resource{ID: "mq", Type: "broker", MoreScopes: "grants.scopes"}
	rich := func(location string) string {
		return fmt.Sprintf(`{"authorization_details": [{"type": "broker", "locations": [%q],
			"actions": ["read", "monitoring", "impersonator"]}]}`, location)
	}
	for payload, want := range map[string]string{
		`{"grants": [{"scopes": "mq.a mq.b"}, 7, {"other": "mq.c"}, {"scopes": ["mq.d"]}]}`: "a b d",
		`{"grants": [[{"scopes": {"mq": ["a"], "other": ["b"]}}]]}`:                         "a",
		`{"grants": "mq.a"}`:                     "",
		rich("vrn/cluster:mq/vhost:v/region:eu"): "read:v/*/* tag:monitoring",
		rich("cluster:mq/queue:q/exchange:q"):    "read:*/q/* tag:monitoring",
		rich("cluster:mq/queue:q/exchange:x"):    "",
		rich("vrn/cluster:other/vhost:v"):        "",
		rich("vrn/vhost:v"):                      "",
	} {
		c, err := parseClaims([]byte(payload))
		if got := strings.Join(c.scopes(r), " "); err != nil || got != want {
			t.Errorf("%s: %q, %v, want %q", payload, got, err, want)
		}
	}
}

func TestPublishedKeyForms(t *testing.T) {
	keys := newSigners(t)
	for name, change := range map[string]func(map[string]any){
		"padded x5t":    func(k map[string]any) { k["x5t"] = strings.Repeat("A", 27) + "=" },
		"invalid x5c":   func(k map[string]any) { k["x5c"] = []string{"AAAA"} },
		"padded number": func(k map[string]any) { k["n"] = k["n"].(string) + "==" },
	} {
		p := newMockProvider(t, keys, withKeysURL)
		p.publish(change)
		if _, err := p.login(nil); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	p := newMockProvider(t, keys, withKeysURL)
	p.publish(func(k map[string]any) { delete(k, "e") })
	if _, err := p.login(nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "missing n/e") {
		t.Errorf("the refusal does not say why the key is unusable: %v", err)
	}
}

func TestKeySetRedirects(t *testing.T) {
	keys := newSigners(t)
	for target, allowed := range map[string]bool{
		"/moved": true, "https://id.example/moved": true, "http://id.example/moved": false,
		"https://other.example/moved": false, "https://id.example:8443/moved": false,
	} {
		p := newMockProvider(t, keys, withKeysURL)
		serve := *p.jwks.Load()
		p.serveKeys(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/moved" {
				serve(w, r)
			} else {
				http.Redirect(w, r, target, http.StatusMovedPermanently)
			}
		})
		if _, err := p.login(nil); (err == nil) != allowed {
			t.Errorf("%s: %v", target, err)
		}
	}
}

func TestWithdrawnKeyAndProviderOutage(t *testing.T) {
	keys := newSigners(t)
	synctest.Test(t, func(t *testing.T) {
		p := newMockProvider(t, keys, withKeysURL)
		check := func(step string, after time.Duration, allowed bool, wait time.Duration) {
			t.Helper()
			time.Sleep(after)
			start := time.Now()
			if _, err := p.login(nil); (err == nil) != allowed || time.Since(start) != wait {
				t.Errorf("%s: %v after %v", step, err, time.Since(start))
			}
			synctest.Wait()
		}
		withdraw := func() { p.publish(func(k map[string]any) { k["kid"] = "next" }) }
		hang := func() { p.serveKeys(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }) }
		check("first login", 0, true, 0)
		withdraw()
		check("withdrawn during an idle period", time.Hour, false, 0)

		p.publish(nil)
		check("published again", time.Hour, true, 0)
		hang()
		check("a busy node refreshes in the background", keyRefreshInterval, true, 0)
		check("outage after an idle period", time.Hour, true, maxStaleKeyWait)
		for range 20 {
			check("later in the outage", time.Minute, true, 0)
		}
		withdraw()
		time.Sleep(time.Minute)
		_, _ = p.login(nil) // starts the retry, and may have either result
		synctest.Wait()
		check("withdrawn during the outage", 0, false, 0)
	})
}

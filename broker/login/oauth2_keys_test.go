package login

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// keyServer is an identity provider that publishes keys.
type keyServer struct {
	*httptest.Server
	requests atomic.Int64
	handler  atomic.Pointer[func(w http.ResponseWriter, r *http.Request)]
}

func newKeyServer(t *testing.T) *keyServer {
	t.Helper()
	s := &keyServer{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/.well-known/") {
			_ = json.NewEncoder(w).Encode(discovery{Issuer: s.URL, KeysURL: s.URL + "/keys"})
			return
		}
		s.requests.Add(1)
		(*s.handler.Load())(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *keyServer) setHandler(f func(w http.ResponseWriter, r *http.Request)) { s.handler.Store(&f) }

// publishKeys makes the server publish the public parts of keys, by key ID.
func (s *keyServer) publishKeys(t *testing.T, keys signers, change func(*jose.JSONWebKey)) {
	t.Helper()
	set := jose.JSONWebKeySet{}
	for kid, key := range keys {
		public := (&jose.JSONWebKey{Key: key, KeyID: kid}).Public()
		if change != nil {
			change(&public)
		}
		set.Keys = append(set.Keys, public)
	}
	text, err := json.Marshal(set)
	if err != nil {
		t.Fatal(err)
	}
	s.setHandler(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(text) })
}

// keyStep is a token login with a given response from the key server. Steps that testdata/jwks.json
// also has are compared with RabbitMQ.
type keyStep struct {
	name             string
	fresh            bool          // start with a new backend
	delay            time.Duration // time since the previous step
	prepare          func()        // sets up the key server
	signer, alg, kid string
	allowed          bool
	requests         int64
	deviation        string // why the result differs from RabbitMQ 3.10
}

// keySteps returns the steps in the order of the file, with additional steps after those that they
// build on.
func keySteps(t *testing.T, keys signers, server *keyServer) []keyStep {
	publishing := func(all signers, change func(*jose.JSONWebKey)) func() {
		return func() { server.publishKeys(t, all, change) }
	}
	one := signers{"rsa1": keys["rsa1"]}
	responding := func(status int, text string) func() {
		return func() {
			server.setHandler(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Location", "/again")
				w.WriteHeader(status)
				_, _ = w.Write([]byte(text))
			})
		}
	}
	const rsa, rs, pause = "rsa1", "RS256", 11 * time.Second
	const rateLimited = "unknown keys are fetched at most every 10 s"
	return []keyStep{
		{name: "static key before any fetch", fresh: true, prepare: publishing(signers{"k1": keys[rsa]}, nil), signer: "ed", alg: "EdDSA", kid: "static", allowed: true},
		{name: "kid unknown: fetched (no CA given, nothing checked)", signer: rsa, alg: rs, kid: "k1", allowed: true, requests: 1},
		{name: "kid known now", signer: rsa, alg: rs, kid: "k1", allowed: true},
		{name: "static key after the fetch", signer: "ed", alg: "EdDSA", kid: "static", allowed: true, deviation: "static keys stay, as since RabbitMQ 4.0"},
		{name: "unknown kid, immediately", signer: "ec", alg: "ES256", kid: "k2"},
		{name: "unknown kid", delay: pause, signer: "ec", alg: "ES256", kid: "k2", requests: 1},
		{name: "unknown kid again", signer: "ec", alg: "ES256", kid: "k2", deviation: rateLimited},
		{name: "rotated: new kid", delay: pause, prepare: publishing(signers{"k2": keys["ec"]}, nil), signer: "ec", alg: "ES256", kid: "k2", allowed: true, requests: 1},
		{name: "rotated: old kid", delay: pause, signer: rsa, alg: rs, kid: "k1", requests: 1},
		{name: "rotated, no kid", delay: pause, signer: rsa, alg: rs, requests: 1},
		{name: "same kid, new key: signed by the new one", delay: pause, prepare: publishing(signers{"k2": keys[rsa]}, nil), signer: rsa, alg: rs, kid: "k2", allowed: true, requests: 1,
			deviation: "a key that fails verification may be stale"},
		{name: "wrong signature", signer: "other", alg: rs, kid: "k2"},
		{name: "http, set in advanced.config", fresh: true, prepare: publishing(one, nil), signer: rsa, alg: rs, kid: rsa, allowed: true, requests: 1},
		{name: "answer: 404", fresh: true, prepare: responding(http.StatusNotFound, ""), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "answer: 500", fresh: true, prepare: responding(http.StatusInternalServerError, "oops"), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "answer: not JSON", fresh: true, prepare: responding(http.StatusOK, "<html>"), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "answer: no keys", fresh: true, prepare: responding(http.StatusOK, `{"keys": []}`), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "keys of unknown kind", fresh: true, prepare: responding(http.StatusOK, `{"keys": [{"kty": "new", "kid": "rsa1"}, 7, null]}`), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "endless", fresh: true, prepare: responding(http.StatusOK, `{"keys": [`+strings.Repeat(`{"kty": "new"},`, 100_000)), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "answer: a key without kid", fresh: true, prepare: publishing(one, func(k *jose.JSONWebKey) { k.KeyID = "" }), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "answer: redirect loop", fresh: true, prepare: responding(http.StatusFound, ""), signer: rsa, alg: rs, kid: rsa, requests: 1 + maxProviderRedirects, deviation: "fewer redirects are followed"},
		{name: "answer: closed", fresh: true, prepare: func() { server.setHandler(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }) }, signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "three thousand keys", fresh: true, prepare: responding(http.StatusOK, keys.largeKeySet(t, 3000)), signer: rsa, alg: rs, kid: rsa, allowed: true, requests: 1},
		{name: "ten thousand keys", fresh: true, prepare: responding(http.StatusOK, keys.largeKeySet(t, 10_000)), signer: rsa, alg: rs, kid: rsa, requests: 1},
		{name: "key for signatures", fresh: true, prepare: publishing(one, func(k *jose.JSONWebKey) { k.Use, k.Algorithm = "sig", rs }), signer: rsa, alg: rs, kid: rsa, allowed: true, requests: 1},
		{name: "key for encryption", fresh: true, prepare: publishing(one, func(k *jose.JSONWebKey) { k.Use = "enc" }), signer: rsa, alg: rs, kid: rsa, requests: 1,
			deviation: "only signing keys are used"},
		{name: "key says RS512, token RS256", fresh: true, prepare: publishing(one, func(k *jose.JSONWebKey) { k.Algorithm = "RS512" }), signer: rsa, alg: rs, kid: rsa, requests: 1,
			deviation: "a key is valid only for its own algorithm"},
		{name: "dead server", fresh: true, prepare: server.Close, signer: rsa, alg: rs, kid: rsa},
	}
}

// largeKeySet returns a JWKS with n filler keys, followed by the signing key.
func (s signers) largeKeySet(t *testing.T, n int) string {
	t.Helper()
	key := func(name string) string {
		text, err := json.Marshal((&jose.JSONWebKey{Key: s[name], KeyID: name}).Public())
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	other, all := key("ec"), strings.Builder{}
	for i := range n {
		all.WriteString(strings.Replace(other, `"ec"`, fmt.Sprintf(`"ec%d"`, i), 1) + ",")
	}
	return `{"keys": [` + all.String() + key("rsa1") + "]}"
}

// A thousand tokens with unknown key IDs cause only one request.
func TestUnknownKeyIDsCauseOneFetch(t *testing.T) {
	keys, server := newSigners(t), newKeyServer(t)
	server.publishKeys(t, signers{"rsa1": keys["rsa1"]}, nil)
	b, err := newOAuth2(OAuth2{Resource: Resource{ID: "mq"}, Provider: Provider{KeysURL: server.URL}}, noTLS, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	var all sync.WaitGroup
	for i := range 1000 {
		token := keys.sign(t, "ed", "EdDSA", fmt.Sprint("made up ", i), map[string]any{"aud": "mq", "exp": time.Now().Unix() + 60})
		all.Go(func() {
			if _, err := b.Login(t.Context(), &Attempt{Password: token}); !errors.Is(err, ErrRefused) {
				t.Errorf("%v", err)
			}
		})
	}
	all.Wait()
	if n := server.requests.Load(); n != 1 {
		t.Errorf("%d requests", n)
	}
}

// Unknown keys are fetched at most once in 10 s, and fetched keys are valid while the server
// publishes them. Any invalid response causes a refusal and at most one request. TestKeysOverTLS
// covers TLS, and TestLoginIsCancelledWhileKeyServerHangs an unresponsive server.
func TestKeyServer(t *testing.T) {
	recorded := map[string]string{}
	for _, c := range testdata[struct {
		Cases []struct {
			Case, Login string
			Requests    int `json:"jwks_requests"`
		}
	}](t, "jwks.json").Cases {
		if c.Case != "silent server" && !strings.HasPrefix(c.Case, "TLS: ") {
			recorded[c.Case] = fmt.Sprint(c.Login == "allowed", c.Requests)
		}
	}
	keys, server := newSigners(t), newKeyServer(t)
	now := time.Now()
	var b *oauth2Backend
	for _, c := range keySteps(t, keys, server) {
		if c.prepare != nil {
			c.prepare()
		}
		if now = now.Add(c.delay); c.fresh {
			o := OAuth2{
				Resource: Resource{ID: "mq"},
				Provider: Provider{KeysURL: server.URL, Keys: map[string]string{"static": keys.pem(t, "ed")}},
			}
			var err error
			if b, err = newOAuth2(o, noTLS, func() time.Time { return now }); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(b.close)
		}
		before := server.requests.Load()
		token := keys.sign(t, c.signer, c.alg, c.kid, map[string]any{"aud": "mq", "sub": "ann", "exp": now.Unix() + 3600})
		for range 5 { // the four repeats must not fetch again
			_, err := b.Login(t.Context(), &Attempt{Password: token})
			if (err == nil) != c.allowed || err != nil && !errors.Is(err, ErrRefused) {
				t.Errorf("%s: %v", c.name, err)
			}
		}
		if n := server.requests.Load() - before; n != c.requests {
			t.Errorf("%s: %d requests, want %d", c.name, n, c.requests)
		}
		if was, isRecorded := recorded[c.name]; isRecorded &&
			(was == fmt.Sprint(c.allowed, c.requests)) != (c.deviation == "") {
			t.Errorf("%s: RabbitMQ gives %s; documented deviation: %q", c.name, was, c.deviation)
		}
		delete(recorded, c.name)
	}
	if len(recorded) > 0 {
		t.Errorf("these did not run: %v", recorded)
	}
}

// A login ends when its client disconnects, whereas RabbitMQ blocks for half a minute.
func TestLoginIsCancelledWhileKeyServerHangs(t *testing.T) {
	keys, server := newSigners(t), newKeyServer(t)
	b, err := newOAuth2(OAuth2{Resource: Resource{ID: "mq"}, Provider: Provider{KeysURL: server.URL}}, noTLS, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	server.setHandler(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done() // until b is closed
	})
	token := keys.sign(t, "rsa1", "RS256", "rsa1", map[string]any{"aud": "mq", "exp": time.Now().Unix() + 60})
	if _, err := b.Login(ctx, &Attempt{Password: token}); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
	b.close()
	if n := server.requests.Load(); n != 1 {
		t.Errorf("%d requests", n)
	}
}

// A token from another issuer is refused, even if it is signed with the same keys.
func TestWrongIssuerIsRefused(t *testing.T) {
	keys, server := newSigners(t), newKeyServer(t)
	server.publishKeys(t, signers{"rsa1": keys["rsa1"]}, nil)
	o := OAuth2{Resource: Resource{ID: "mq"}, Provider: Provider{Issuer: server.URL + "/"}}
	b, err := newOAuth2(o.withBrowserIssuers(&Page{PageClient: PageClient{Issuer: "http://localhost:8080/realms/farm"}}), noTLS, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	for issuer, allowed := range map[string]bool{
		server.URL: true, server.URL + "/": true, "http://localhost:8080/realms/farm": true,
		"https://other.example": false, "": false,
	} {
		token := keys.sign(t, "rsa1", "RS256", "rsa1", map[string]any{"aud": "mq", "iss": issuer, "exp": time.Now().Unix() + 60})
		if _, err := b.Login(t.Context(), &Attempt{Password: token}); (err == nil) != allowed {
			t.Errorf("%q: %v", issuer, err)
		}
	}
}

// The audience selects the resource server, which selects the provider.
func TestAudienceSelectsResourceServer(t *testing.T) {
	keys := newSigners(t)
	all := ""
	o := OAuth2{Resources: map[string]*Resource{"prod": {ProviderName: "one"}, "dev": {ID: "dev-mq", ProviderName: "two", Prefix: &all}},
		Providers: map[string]*Provider{
			"one": {Keys: map[string]string{"k": keys.pem(t, "rsa1")}},
			"two": {Keys: map[string]string{"k": keys.pem(t, "ec")}},
		}}
	b, err := newOAuth2(o, noTLS, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	for _, c := range []struct {
		by, alg, aud, scope string
		allowed             bool
	}{
		{"rsa1", "RS256", "prod", "prod.tag:administrator", true}, {"ec", "ES256", "dev-mq", "tag:administrator", true},
		{"ec", "ES256", "prod", "prod.tag:administrator", false}, {"rsa1", "RS256", "other", "tag:administrator", false},
	} {
		token := keys.sign(t, c.by, c.alg, "k", map[string]any{"aud": c.aud, "scope": c.scope, "exp": time.Now().Unix() + 60})
		e, err := b.Login(t.Context(), &Attempt{Password: token})
		if (err == nil) != c.allowed || err == nil && (len(e.Tags) != 1 || e.Tags[0] != "administrator") {
			t.Errorf("%s for %s: %+v, %v", c.by, c.aud, e, err)
		}
	}
}

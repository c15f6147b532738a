package login

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

func TestTokenWithoutKeyID(t *testing.T) {
	keys := newSigners(t)
	token := keys.sign(t, "rsa1", "RS256", "", map[string]any{"aud": "mq", "exp": time.Now().Unix() + 3600})
	key := func(name, kid, use string) jose.JSONWebKey {
		return (&jose.JSONWebKey{Key: keys[name], KeyID: kid, Use: use}).Public()
	}
	for _, c := range []struct {
		published []jose.JSONWebKey
		refusal   string
	}{
		{[]jose.JSONWebKey{key("rsa1", "", "")}, ""},
		{[]jose.JSONWebKey{key("rsa1", "k", "")}, ""},
		{[]jose.JSONWebKey{key("rsa1", "", "sig"), key("other", "", "enc")}, ""},
		{[]jose.JSONWebKey{key("other", "k", ""), key("rsa1", "", "")}, ""},
		{[]jose.JSONWebKey{key("other", "", "")}, "signature is invalid"},
		{[]jose.JSONWebKey{key("rsa1", "", "enc")}, "published for encryption"},
		{[]jose.JSONWebKey{key("rsa1", "k", ""), key("other", "l", "")}, "the token has no kid"},
	} {
		p := newMockProvider(t, keys, withKeysURL)
		p.serveKeys(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: c.published})
		})
		_, err := p.backend.Login(t.Context(), &Attempt{Password: token})
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%d keys: %v, want %q", len(c.published), err, c.refusal)
		}
	}
}

func signOnOptions(issuer, secret string) Options {
	return Options{
		Backends: []Step{{Authn: "oauth2"}},
		OAuth2:   OAuth2{Resource: Resource{ID: "mq"}, Provider: Provider{Issuer: issuer}},
		Page:     Page{On: true, PageClient: PageClient{ID: "ui:1", Secret: secret}},
	}
}

func TestClientSecretInFormOrHeader(t *testing.T) {
	const basic, post, secret = "client_secret_basic", "client_secret_post", "s3 cr+t:/%"
	for _, c := range []struct {
		accepts   string
		announces []string
		requests  int64 // for a login and a refresh
	}{
		{post, nil, 2}, {post, []string{basic, post}, 2}, {basic, []string{basic}, 2},
		{basic, nil, 3}, {basic, []string{basic, post}, 3}, {"neither", nil, 2},
	} {
		var requests atomic.Int64
		provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if self := "http://" + r.Host; r.Method == http.MethodGet {
				_ = json.NewEncoder(w).Encode(discovery{KeysURL: self, Authorization: self, Token: self,
					ClientAuthMethods: c.announces})
				return
			}
			requests.Add(1)
			id, password, inHeader := r.BasicAuth()
			if c.accepts == post && !inHeader && r.FormValue("client_id") == "ui:1" && r.FormValue("client_secret") == secret ||
				c.accepts == basic && id == "ui%3A1" && password == url.QueryEscape(secret) && r.FormValue("client_secret") == "" {
				_, _ = io.WriteString(w, `{"access_token": "a.b.c", "refresh_token": "again"}`)
			} else {
				http.Error(w, `{"error": "invalid_client"}`, http.StatusBadRequest)
			}
		}))
		web, err := NewWebLogin(signOnOptions(provider.URL, secret), noTLS)
		if err != nil {
			t.Fatal(err)
		}
		_, session, err := web.Finish(t.Context(), "mq", "http://localhost/back", "code", "verifier")
		if err == nil {
			_, err = session.Refresh(t.Context())
		}
		if (err != nil) != (c.accepts == "neither") || requests.Load() != c.requests {
			t.Errorf("%+v: %v after %d requests", c, err, requests.Load())
		}
		provider.Close()
	}
}

// net/http reads the proxy variables once, so the test repeats itself in a process of its own.
func TestProviderIsReachedThroughProxy(t *testing.T) {
	const marker = "LEVERET_TEST_PROXY"
	if os.Getenv(marker) == "" {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), marker+"=1", "NO_PROXY=", "no_proxy=")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	keys := newSigners(t)
	provider := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		self := "https://" + r.Host
		_ = json.NewEncoder(w).Encode(map[string]any{"jwks_uri": self, "authorization_endpoint": self, "token_endpoint": self,
			"keys": []any{(&jose.JSONWebKey{Key: keys["rsa1"], KeyID: "k"}).Public()}, "access_token": "a.b.c"})
	}))
	defer provider.Close()
	var tunnels atomic.Int64
	t.Setenv("HTTPS_PROXY", startTunnel(t, provider.Listener.Addr().String(), &tunnels))
	// Requests to a loopback address never use a proxy. This address is exempt, and still means this machine.
	o := signOnOptions(strings.Replace(provider.URL, "127.0.0.1", "0.0.0.0", 1), "")
	trust := func(TLS) (*tls.Config, error) {
		roots := x509.NewCertPool()
		roots.AddCert(provider.Certificate())
		return &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}, nil
	}
	chain, err := New(o, Dependencies{TLS: trust, Now: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	defer chain.Close()
	token := keys.sign(t, "rsa1", "RS256", "k", map[string]any{"aud": "mq", "iss": o.OAuth2.Issuer, "exp": time.Now().Unix() + 3600})
	if _, err := chain.Login(t.Context(), Attempt{Password: token}); err != nil || tunnels.Swap(0) == 0 {
		t.Errorf("the keys were not fetched through the proxy: %v", err)
	}
	web, err := NewWebLogin(o, trust)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := web.Finish(t.Context(), "mq", "http://localhost/back", "code", "verifier"); err != nil || tunnels.Load() != 2 {
		t.Errorf("%d requests of single sign-on used the proxy: %v", tunnels.Load(), err)
	}
}

// startTunnel starts a proxy that connects every request to target, and returns its URL.
func startTunnel(t *testing.T, target string, tunnels *atomic.Int64) string {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tunnels.Add(1)
		server, err := net.Dial("tcp", target)
		if err != nil {
			t.Error(err)
			return
		}
		client, _, _ := http.NewResponseController(w).Hijack() // HTTP/1 supports it
		context.AfterFunc(t.Context(), func() { _, _ = client.Close(), server.Close() })
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(server, client) }()
		_, _ = io.Copy(client, server)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

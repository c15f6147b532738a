package login_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// checkNoSecrets fails the test if text contains a secret, verbatim or encoded as in a URL or a
// basic auth header.
func checkNoSecrets(t *testing.T, where, text string, secrets ...string) {
	t.Helper()
	for _, secret := range secrets {
		for _, form := range []string{
			secret, url.QueryEscape(secret), base64.StdEncoding.EncodeToString([]byte("ann:" + secret)),
		} {
			if at := strings.Index(text, form); at >= 0 {
				t.Errorf("%s contains %.20s...: %.300s", where, form, text[max(0, at-200):])
			}
		}
	}
}

// No password or token appears in the log or in a client's error, whether the login succeeds or
// not, for any backend and any backend failure.
//
//tier:e2e
func TestNoSecretIsLogged(t *testing.T) {
	by, stranger, directory := newIssuer(t), newIssuer(t), startLDAP(t, "auth")
	web := newAuthService(t, func(path string, form url.Values) (int, string) {
		switch {
		case path == "user" && form.Get("password") != "web-s3cret":
			return http.StatusOK, "deny"
		case path == "resource":
			return http.StatusInternalServerError, form.Encode() // a service that echoes the request
		}
		return http.StatusOK, "allow management"
	})
	key := filepath.Join(t.TempDir(), "k.pem")
	if err := os.WriteFile(key, []byte(by.public), 0o600); err != nil {
		t.Fatal(err)
	}
	const dead, account = "127.0.0.1:1", "acc0unt-s3cret"
	service := func(of string) string {
		return fmt.Sprintf("\nauth_http.user_path = http://ann:%s@%s/user\nauth_http.vhost_path = http://%[2]s/vhost\nauth_http.resource_path = http://%[2]s/resource", account, of)
	}
	tokens := "auth_backends.1 = oauth2\nauth_oauth2.resource_server_id = mq\nauth_oauth2."
	files := map[string]string{
		"internal":                "auth_backends.1 = internal_loopback",
		"HTTP":                    "auth_backends.1 = http" + service(web.Listener.Addr().String()), // GET puts passwords in URLs
		"a dead HTTP service":     "auth_backends.1 = http" + service(dead),
		"a cache":                 "auth_backends.1 = cache\nauth_cache.cached_backend = http\nauth_cache.cache_refusals = true" + service(web.Listener.Addr().String()),
		"tokens":                  tokens + "signing_keys.k = " + key,
		"tokens without a server": tokens + "issuer = https://ann:" + account + "@" + dead + "/",
		"a dead directory":        "auth_backends.1 = ldap\nauth_ldap.servers.1 = 127.0.0.1\nauth_ldap.port = 1",
	}
	if directory != nil {
		people := fmt.Sprintf("auth_backends.1 = ldap\nauth_ldap.servers.1 = 127.0.0.1\nauth_ldap.port = %d\nauth_ldap.user_dn_pattern = uid=${username},ou=people,dc=example,dc=org", directory.port)
		files["LDAP"] = people
		files["LDAP with an account that is refused"] = people + "\nauth_ldap.queries.vhost_access = {exists, \"dc=example,dc=org\"}" +
			"\nauth_ldap.other_bind.user_dn = cn=reader,dc=example,dc=org\nauth_ldap.other_bind.password = " + account
		files["a lookup with an account that is refused"] = people + "\nauth_ldap.dn_lookup_attribute = uid\nauth_ldap.dn_lookup_base = dc=example,dc=org" +
			"\nauth_ldap.dn_lookup_bind.user_dn = cn=reader,dc=example,dc=org\nauth_ldap.dn_lookup_bind.password = " + account
	}
	secrets := []string{"web-s3cret", "ann-pw", "bad-s3cret", by.token("ann", time.Hour, allScopes...),
		by.token("ann", -time.Hour), stranger.token("ann", time.Hour),
		by.tokenFor("other", "ann", time.Hour)}
	for name, file := range files {
		log := &testkit.Log{}
		s := startNode(t, server.Options{Logins: mustParseConfig(t, "rabbitmq.conf", file), Logger: log.Logger()})
		for i, secret := range secrets {
			conn, err := dial(s, "ann", secret)
			if err == nil {
				var ch *client.Channel
				if ch, err = conn.Channel(); err == nil {
					err = declareQueue(ch)
				}
				_ = conn.UpdateSecret(secrets[(i+1)%len(secrets)], "test") // some are refused
				_ = conn.Close()
			}
			checkNoSecrets(t, name+": the client's error", fmt.Sprint(err), append(secrets, account)...)
			whoami(t, s, "ann", secret)
		}
		checkNoSecrets(t, name+": the log", log.String(), append(secrets, account)...)
		if !strings.Contains(log.String(), "login refused") || !strings.Contains(log.String(), "HTTP access denied") {
			t.Errorf("%s: the log does not report the refusals:\n%s", name, log.String())
		}
	}
}

// Neither the UI's client secret nor an authorization code is logged when the provider refuses them
// or returns an invalid token.
func TestNoClientSecretIsLogged(t *testing.T) {
	for _, wrong := range []string{"secret", "token"} {
		by, log := newProvider(t), &testkit.Log{}
		o := by.options()
		secrets := []string{"c0de", o.Page.Secret}
		if wrong == "secret" {
			o.Page.Secret = "an0ther-s3cret"
			secrets[1] = o.Page.Secret
		} else {
			by.tokenLifetime = -time.Hour
		}
		s := startNode(t, server.Options{Logins: o, Logger: log.Logger()})
		p := newUISession(t, s)
		browser := &http.Client{Jar: p.jar}
		resp, err := browser.Get("http://" + s.HTTPAddr() + "/sign-on?way=mq")
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		browser.CloseIdleConnections()
		checkNoSecrets(t, "the log", log.String(), append(secrets, "eyJ")...) // every JWT starts with eyJ
		if resp.Request.URL.RawQuery != "sign-on=failed" || !strings.Contains(log.String(), "single sign-on to the management UI failed") {
			t.Errorf("a wrong %s ends at %s:\n%s", wrong, resp.Request.URL, log.String())
		}
	}
}

// For a certificate login, the request to the service has no password.
func TestPreauthenticatedUserSendsNoPassword(t *testing.T) {
	web := newAuthService(t, allowAll)
	l, err := login.New(login.Options{
		Backends: onlyBackend("http"), HTTP: web.options(),
	}, login.Dependencies{Now: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	u, err := l.Login(t.Context(), login.Attempt{User: "CN=ann,O=Test", Preauthenticated: true})
	if asked := web.takeRequests(); err != nil || u.Name != "CN=ann,O=Test" || len(asked) != 1 || asked[0] != "user_path username=CN%3Dann%2CO%3DTest" {
		t.Errorf("%+v, %v, requests %q", u, err, asked)
	}
}

package migration

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// backendChains are the auth_backends settings to test. The rest of the configuration is shared.
var backendChains = []struct{ name, file string }{ // read-only
	{"HTTP", "auth_backends.1 = http"},
	{"LDAP, then internal", "auth_backends.1 = ldap\nauth_backends.2 = internal"},
	{"tokens, then internal", "auth_backends.1 = rabbit_auth_backend_oauth2\nauth_backends.2 = internal"},
	{"HTTP authentication, internal authorization", "auth_backends.1.authn = http\nauth_backends.1.authz = internal"},
}

// knownDifferences lists the cases in which Leveret responds differently from some versions of
// RabbitMQ. Keys have the form "chain: credential".
var knownDifferences = map[string]string{ // read-only
	"LDAP, then internal: special characters":     "accepted; RabbitMQ escapes LDAP user names since 4.2.6",
	"tokens, then internal: token without expiry": "refused, as in RabbitMQ since 4.2.9",
}

// normalizeWording removes the differences in error texts that RabbitMQ introduced in 4.0.
var normalizeWording = strings.NewReplacer("configure access", "access", "write access", "access", "read access", "access", "Not_Authorized", "Login failed") // read-only

// TestAuthMatchesRabbitMQ gives RabbitMQ and Leveret the same configuration. Both brokers must
// accept the same credentials, grant the same permissions and return the same errors.
func TestAuthMatchesRabbitMQ(t *testing.T) {
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	directory, _ := harness.StartLDAP(t, harness.Directory{File: "../login/testdata/ldap/directory.ldif", Anonymous: "auth"})
	service := httptest.NewServer(http.HandlerFunc(serveHTTPAuth))
	defer service.Close()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	s := authServices{t.TempDir(), service.URL, directory, key}
	for _, chain := range backendChains {
		t.Run(chain.name, func(t *testing.T) { // both brokers stop when the subtest ends
			rabbit, ours := s.startBrokers(t, chain.file)
			for _, v := range s.credentials(t) {
				compareResults(t, chain.name, v, rabbit, ours)
			}
		})
	}
}

// serveHTTPAuth implements the service behind the HTTP authentication backend.
func serveHTTPAuth(w http.ResponseWriter, r *http.Request) {
	text := "allow"
	switch r.URL.Path {
	case "/user":
		if text = "deny"; r.FormValue("password") == "web-pw" {
			text = "allow management"
		}
	case "/resource":
		if strings.HasPrefix(r.FormValue("name"), "other") {
			text = "deny"
		}
	case "/topic":
		if r.FormValue("routing_key") == "z" {
			text = "deny"
		}
	}
	_, _ = fmt.Fprint(w, text)
}

// authServices are the external authentication services that both brokers use.
type authServices struct {
	dir, httpURL, ldapPort string
	key                    *rsa.PrivateKey
}

// advancedConfig holds the LDAP queries, which RabbitMQ accepts in rabbitmq.conf only since 4.2.
const advancedConfig = `[{rabbitmq_auth_backend_ldap, [
	{resource_access_query, {for, [{permission, configure, {'or', [{in_group, "cn=admins,ou=groups,dc=example,dc=org"}, {match, {string, "${name}"}, {string, "^in"}}]}},
		{permission, write, {constant, true}}, {permission, read, {constant, true}}]}},
	{topic_access_query, {match, {string, "${routing_key}"}, {string, "^${username}[.]"}}},
	{tag_queries, [{administrator, {in_group, "cn=admins,ou=groups,dc=example,dc=org"}}, {management, {constant, true}}]}]}].`

const definitions = `{"vhosts": [{"name": "/"}],
	"users": [{"name": "ann", "password": "in-pw", "tags": "monitoring"}, {"name": "nop", "password": "in-pw", "tags": ""}, {"name": "guest", "password": "guest", "tags": "administrator"}],
	"permissions": [{"user": "ann", "vhost": "/", "configure": "^in", "write": ".*", "read": ".*"}, {"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
	"topic_permissions": [{"user": "ann", "vhost": "/", "exchange": "amq.topic", "write": "^ann", "read": ".*"}]}`

// startBrokers starts RabbitMQ and Leveret with one configuration.
func (s *authServices) startBrokers(t *testing.T, chain string) (rabbit, ours *endpoints) {
	t.Helper()
	der, err := x509.MarshalPKIXPublicKey(s.key.Public())
	if err != nil {
		t.Fatal(err)
	}
	api := "127.0.0.1:" + testkit.ReservePort(t)
	at := func(name string) string { return filepath.Join(s.dir, name) }
	lines := []string{chain, "loopback_users = none", "load_definitions = " + at("definitions.json"), "management.tcp.ip = 127.0.0.1", "management.tcp.port = " + api[len("127.0.0.1:"):],
		"auth_http.http_method = post", "auth_ldap.servers.1 = 127.0.0.1", "auth_ldap.port = " + s.ldapPort, "auth_ldap.user_dn_pattern = uid=${username},ou=people,dc=example,dc=org",
		"auth_oauth2.resource_server_id = mq", "auth_oauth2.default_key = k", "auth_oauth2.signing_keys.k = " + at("k.pem"), ""}
	for _, path := range []string{"user", "vhost", "resource", "topic"} {
		lines = append(lines, fmt.Sprintf("auth_http.%s_path = %s/%[1]s", path, s.httpURL))
	}
	for name, text := range map[string]string{"rabbitmq.conf": strings.Join(lines, "\n") + "\n", "advanced.config": advancedConfig, "definitions.json": definitions,
		"k.pem": string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))} {
		if err := os.WriteFile(at(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("RABBITMQ_ADVANCED_CONFIG_FILE", at("advanced.config"))
	r := harness.StartRabbitMQ(t, harness.RabbitOptions{ConfigFile: at("rabbitmq.conf"),
		Plugins: "rabbitmq_management,rabbitmq_auth_backend_http,rabbitmq_auth_backend_ldap,rabbitmq_auth_backend_oauth2"})
	web := "127.0.0.1:" + testkit.ReservePort(t)
	broker := harness.StartWith(t, harness.Options{Arguments: []string{"--config", at("rabbitmq.conf"), "--http", web}})
	return &endpoints{r.Address, api}, &endpoints{broker.Address(), web}
}

func (s *authServices) credentials(t *testing.T) []credential {
	t.Helper()
	now := time.Now().Unix()
	token := func(change map[string]any) string {
		claims := map[string]any{"sub": "ann", "aud": "mq", "exp": now + 3600, "scope": []string{"mq.configure:*/in*", "mq.write:*/*/ann*", "mq.read:*/*", "mq.tag:management"}}
		for name, value := range change {
			claims[name] = value
		}
		return s.sign(t, claims)
	}
	good := token(nil)
	return []credential{
		{"HTTP user", "web", "web-pw"},
		{"ann with the HTTP password", "ann", "web-pw"},
		{"ann with the internal password", "ann", "in-pw"},
		{"ann with the LDAP password", "ann", "ann-pw"},
		{"LDAP user", "cy", "cy-pw"},
		{"non-ASCII name", "jörg", "jörg-pw"},
		{"special characters", `smith, (a*b)\c`, "odd-pw"},
		{"unknown user", "nobody", "x"},
		{"no password", "ann", ""},
		{"no permissions", "nop", "in-pw"},
		{"guest", "guest", "guest"},
		{"valid token", "", good},
		{"read-only token", "x", token(map[string]any{"scope": "mq.read:*/*"})},
		{"token without scope", "x", token(map[string]any{"scope": []string{}})},
		{"expired token", "x", token(map[string]any{"exp": now - 60})},
		{"token for another audience", "x", token(map[string]any{"aud": "other"})},
		{"token with an invalid signature", "x", good[:len(good)-8] + "AAAAAAAA"},
		{"token without expiry", "x", token(map[string]any{"exp": nil})},
	}
}

// sign returns a signed JWT (RFC 7515) with the given claims.
func (s *authServices) sign(t *testing.T, claims map[string]any) string {
	t.Helper()
	if claims["exp"] == nil {
		delete(claims, "exp")
	}
	payload, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	signed := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"RS256","kid":"k","typ":"JWT"}`)) + "." + base64.RawURLEncoding.EncodeToString(payload)
	sum := sha256.Sum256([]byte(signed))
	signature, err := rsa.SignPKCS1v15(rand.Reader, s.key, crypto.SHA256, sum[:])
	if err != nil {
		t.Fatal(err)
	}
	return signed + "." + base64.RawURLEncoding.EncodeToString(signature)
}

// compareResults probes both brokers with one credential and compares the results.
func compareResults(t *testing.T, chain string, v credential, rabbit, ours *endpoints) {
	t.Helper()
	var want, got map[string]string
	var both sync.WaitGroup
	both.Go(func() { want = rabbit.probe(t, v) })
	got = ours.probe(t, v)
	both.Wait()
	for action, result := range want {
		if normalizeWording.Replace(got[action]) != normalizeWording.Replace(result) &&
			knownDifferences[chain+": "+v.name] == "" {
			t.Errorf("%s: %s: %s:\n%q from RabbitMQ,\n%q from Leveret", chain, v.name, action, result, got[action])
		}
	}
}

package config

import (
	"crypto/tls"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/login"
)

// knownDifferences lists, by first line, the cases in which Leveret differs from RabbitMQ 3.10.8.
// Each has the equivalent Erlang terms or the expected error.
var knownDifferences = map[string]struct{ settings, refused, because string }{
	"auth_backends.1 = uaa": {refused: "unsupported backend", because: "RabbitMQ starts but refuses every login"},
	"auth_http.ssl_options.verify = verify_peer": {because: "a key since 3.13.4",
		settings: `[{rabbitmq_auth_backend_http,[{ssl_options,[{verify,verify_peer}]}]}]`},
	"auth_ldap.servers.1 = a.example": {because: "RabbitMQ reverses the servers and tries the last one first",
		settings: `[{rabbitmq_auth_backend_ldap,[{dn_lookup_base,"dc=example,dc=org"},{dn_lookup_attribute,"uid"},{user_dn_pattern,"cn=${username},ou=people,dc=example,dc=org"},
			{timeout,2000},{port,389},{servers,["a.example","b.example"]},{dn_lookup_bind,{"cn=reader,dc=example,dc=org","x"}},{other_bind,anon},{log,network_unsafe}]}]`},
	"auth_ldap.log = yes": {settings: `[]`, because: "earlier releases started with any value"},
	"auth_ldap.queries.tags = [{administrator,{constant,true}}]": {because: "a key since 4.2.1",
		settings: `[{rabbitmq_auth_backend_ldap,[{tag_queries,[{administrator,{constant,true}}]}]}]`},
	"auth_oauth2.resource_server_id = mq": {because: "RabbitMQ reverses the algorithms and has already read the key file",
		settings: `[{rabbitmq_auth_backend_oauth2,[{resource_server_id,<<"mq">>},{extra_scopes_source,<<"roles">>},
			{key_config,[{default_key,<<"k1">>},{signing_keys,#{<<"k1">> => {pem,<<"rsa1.pub">>}}},{algorithms,[<<"RS256">>,<<"ES256">>]}]}]}]`},
	"auth_oauth2.signing_keys.k1 = /nonexistent.pem": {because: "the file is read when the backend is created, which then fails; see TestMissingKey",
		settings: `[{rabbitmq_auth_backend_oauth2,[{key_config,[{signing_keys,#{<<"k1">> => {pem,<<"/nonexistent.pem">>}}}]}]}]`},
	"auth_oauth2.issuer = https://a.example": {because: "a key since 3.13",
		settings: `[{rabbitmq_auth_backend_oauth2,[{issuer,"https://a.example"}]}]`},
	"auth_oauth2.verify_aud = false": {because: "a key since 3.11",
		settings: `[{rabbitmq_auth_backend_oauth2,[{verify_aud,false}]}]`},
}

// matchesDefault lists the lines that only restate the default.
var matchesDefault = map[string]bool{
	"auth_backends.1.authz = internal": true, "auth_ldap.other_bind = as_user": true, "auth_ldap.log = yes": true,
	"auth_http.ssl_options.verify = verify_peer": true,
}

// TestRecordedAuthSettings checks that auth settings are equivalent to the Erlang terms that
// RabbitMQ generates from them, or are rejected as in RabbitMQ.
func TestRecordedAuthSettings(t *testing.T) {
	text, err := os.ReadFile("testdata/logins.json")
	if err != nil {
		t.Fatal(err)
	}
	var recorded struct {
		Cases []struct {
			Conf              []string
			Settings, Refused string
		}
	}
	if err := json.Unmarshal(text, &recorded); err != nil {
		t.Fatal(err)
	}
	seen := 0
	for _, c := range recorded.Cases {
		if o, differs := knownDifferences[c.Conf[0]]; differs {
			c.Settings, c.Refused = o.settings, o.refused
			seen++
		}
		if c.Refused == "" {
			assertEquivalent(t, c.Conf, c.Settings)
			continue
		}
		key, _, _ := strings.Cut(c.Conf[0], " = ")
		if _, err := load(t, strings.Join(c.Conf, "\n")); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: %v, want an error about %s", c.Conf, err, key)
		}
	}
	if seen != len(knownDifferences) || len(recorded.Cases) < 36 {
		t.Errorf("%d of %d cases differ, and the table has %d", seen, len(recorded.Cases), len(knownDifferences))
	}
}

// assertEquivalent checks that the conf lines and the Erlang terms give the same options, and that
// these differ from the default unless matchesDefault lists them.
func assertEquivalent(t *testing.T, conf []string, settings string) {
	t.Helper()
	read := func(o Options, err error) []any {
		if err != nil {
			t.Errorf("%s: %v", conf, err)
		}
		for i := range o.Logins.LDAP.Tags {
			o.Logins.LDAP.Tags[i].If = nil // compiled queries cannot be compared
		}
		return []any{o.Logins, o.Protocol, o.LoopbackUsers, o.Rules}
	}
	dir := writeFiles(t, map[string]string{"advanced.config": settings + "."})
	got, want := read(load(t, strings.Join(conf,
		"\n"))), read(Load(Sources{File: filepath.Join(dir, "advanced.config"), Default: Default()}))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s:\n got %+v\nwant %+v", conf, got, want)
	}
	if same := reflect.DeepEqual(got, read(load(t, ""))); same != matchesDefault[conf[0]] {
		t.Errorf("%s: equal to the default: %t, want the opposite", conf, same)
	}
}

// TestMissingKey checks that a missing signing key file prevents startup.
func TestMissingKey(t *testing.T) {
	o, err := load(t, "auth_backends.1 = oauth2\nauth_oauth2.signing_keys.k1 = /nonexistent.pem")
	if err != nil {
		t.Fatal(err)
	}
	_, err = login.New(o.Logins,
		login.Dependencies{TLS: func(login.TLS) (*tls.Config, error) { return new(tls.Config), nil }})
	if err == nil || !strings.Contains(err.Error(), "signing key k1: open /nonexistent.pem") {
		t.Errorf("%v", err)
	}
}

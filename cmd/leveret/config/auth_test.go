package config

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
)

func TestAuthBackends(t *testing.T) {
	step := func(authn string, authz ...string) login.Step { return login.Step{Authn: authn, Authz: authz} }
	for text, want := range map[string]login.Options{
		"":                           {},
		"auth_backends.1 = internal": {},
		"auth_backends.1 = http\nauth_backends.2 = internal":                  {Backends: []login.Step{step("http", "http"), step("internal", "internal")}},
		"auth_backends.2 = internal\nauth_backends.1 = http":                  {Backends: []login.Step{step("http", "http"), step("internal", "internal")}},
		"auth_backends.10 = internal\nauth_backends.2 = http":                 {Backends: []login.Step{step("http", "http"), step("internal", "internal")}},
		"auth_backends.1.authn = http":                                        {Backends: []login.Step{step("http", "http")}},
		"auth_backends.1.authz = internal\nauth_backends.1.authn = http":      {Backends: []login.Step{step("http", "internal")}},
		"auth_backends.1 = rabbit_auth_backend_http":                          {Backends: []login.Step{step("http", "http")}},
		"http_dispatch.auth_backends.1 = http":                                {Web: []login.Step{step("http", "http")}},
		"auth_ldap.other_bind = as_user\nauth_ldap.other_bind.user_dn = cn=x": {}, // as_user wins
		"auth_backends.1 = cache\nauth_cache.cached_backend.authn = http\nauth_cache.cached_backend.authz = internal\nauth_cache.cache_ttl = 60000\nauth_cache.cache_refusals = true": {
			Backends: []login.Step{step("cache", "cache")},
			Cache:    login.Cache{Of: step("http", "internal"), TTL: time.Minute, Refusals: true}},
		"auth_http.http_method = post\nauth_http.user_path = http://a/u\nauth_http.request_timeout = 20000\nauth_http.ssl_options.verify = verify_none\nauth_http.ssl_options.cacertfile = ca.pem": {
			HTTP: login.HTTP{Post: true, UserPath: "http://a/u", RequestTimeout: 20 * time.Second,
				TLS: login.TLS{NoVerify: true, CAFile: "ca.pem"}}},
	} {
		if o, err := load(t, text); err != nil || !reflect.DeepEqual(o.Logins, want) {
			t.Errorf("%q: %+v, %v\nwant %+v", text, o.Logins, err, want)
		}
	}
	for text, want := range map[string]string{
		"auth_backends.1 = uaa": "rabbitmq.conf:1: auth_backends.1: unsupported backend; " + supportedBackends,
		"auth_backends.1 = http\nauth_backends.1.authz = internal": "rabbitmq.conf:1: auth_backends.1: cannot be combined with .authn or .authz for the same number",
		"auth_backends.first = http":                               "rabbitmq.conf:1: auth_backends.first: the key must contain a number that gives the backend's position, such as auth_backends.1",
		"auth_http.http_method = POST":                             "rabbitmq.conf:1: auth_http.http_method: must be post or get",
		"auth_ldap.bind_dn = cn=x":                                 "rabbitmq.conf:1: unknown key auth_ldap.bind_dn; the correct key is auth_ldap.dn_lookup_bind.user_dn",
		"auth_ldap.queries.tags = [{a, {in_grop, \"x\"}}]":         "rabbitmq.conf:1: auth_ldap.queries.tags: a: unknown query {in_grop, ...}, or invalid arguments",
		"auth_ldap.dn_lookup_bind.password = x":                    "auth_ldap.dn_lookup_bind.password requires auth_ldap.dn_lookup_bind.user_dn",
		"auth_http.user_url = http://a":                            "rabbitmq.conf:1: unknown key auth_http.user_url; did you mean auth_http.user_path?",
	} {
		if _, err := load(t, text); err == nil || err.Error() != want {
			t.Errorf("%q:\n got %v\nwant %s", text, err, want)
		}
	}
}

// TestErlangAuthBackends uses advanced.config examples from RabbitMQ's guides.
func TestErlangAuthBackends(t *testing.T) {
	dir := writeFiles(t, map[string]string{"advanced.config": `[
		{rabbit, [{auth_backends, [{rabbit_auth_backend_internal, [rabbit_auth_backend_http, rabbit_auth_backend_internal]}, rabbit_auth_backend_http]}]},
		{rabbitmq_auth_backend_http, [{http_method, post}, {user_path, "https://a/u"}, {ssl_options, [{cacertfile, "ca.pem"}, {verify, verify_peer}]}]},
		{rabbitmq_auth_backend_cache, [{cached_backend, {rabbit_auth_backend_http, rabbit_auth_backend_internal}}, {cache_ttl, 5000}]}
	].`})
	o, err := Load(Sources{Root: dir, Default: Default()})
	want := login.Options{Backends: []login.Step{{Authn: "internal", Authz: []string{"http", "internal"}},
		{Authn: "http", Authz: []string{"http"}}},
		HTTP:  login.HTTP{Post: true, UserPath: "https://a/u", TLS: login.TLS{CAFile: "ca.pem"}},
		Cache: login.Cache{Of: login.Step{Authn: "http", Authz: []string{"internal"}}, TTL: 5 * time.Second}}
	if err != nil || !reflect.DeepEqual(o.Logins, want) || len(o.Warnings) > 0 {
		t.Errorf("%+v, %v, %q\nwant %+v", o.Logins, err, o.Warnings, want)
	}
	dir = writeFiles(t,
		map[string]string{"advanced.config": "[{rabbit, [{auth_backends, [{rabbit_auth_backend_internal, [rabbit_auth_backend_http, other]}]}]}]."})
	if _, err := Load(Sources{Root: dir, Default: Default()}); err == nil ||
		!strings.Contains(err.Error(), "auth_backends.1.authz.2: unsupported backend") {
		t.Errorf("an unknown backend: %v", err)
	}
	dir = writeFiles(t, map[string]string{"advanced.config": "[{rabbit, [{auth_backends, []}]}]."})
	if _, err := Load(Sources{Root: dir, Default: Default()}); err == nil ||
		!strings.Contains(err.Error(), "auth_backends.1: unsupported backend") {
		t.Errorf("no backend: %v", err)
	}
}

func TestOAuth2(t *testing.T) {
	no, all := true, ""
	o, err := load(t, `auth_backends.1 = oauth2
auth_oauth2.resource_server_id = mq
auth_oauth2.scope_prefix = ''
auth_oauth2.verify_aud = false
auth_oauth2.preferred_username_claims.1 = name
auth_oauth2.issuer = https://a.example
auth_oauth2.signing_keys.k1 = k1.pem
auth_oauth2.algorithms.1 = RS256
auth_oauth2.https.cacertfile = ca.pem
auth_oauth2.scope_aliases.admin = tag:administrator read:*/*
auth_oauth2.scope_aliases.1.alias = api://x.y/z
auth_oauth2.scope_aliases.1.scope = write:*/*
auth_oauth2.resource_servers.prod.oauth_provider_id = p
auth_oauth2.oauth_providers.p.jwks_uri = https://p.example/keys
auth_oauth2.oauth_providers.p.https.peer_verification = verify_none`)
	want := login.OAuth2{
		Resource: login.Resource{ID: "mq", Prefix: &all, AnyAudience: &no, Names: []string{"name"},
			Aliases: map[string][]string{"admin": {"tag:administrator", "read:*/*"}, "api://x.y/z": {"write:*/*"}}},
		Resources: map[string]*login.Resource{"prod": {ProviderName: "p"}},
		Provider: login.Provider{Issuer: "https://a.example", Keys: map[string]string{"k1": "k1.pem"},
			Algorithms: []string{"RS256"}, TLS: login.TLS{CAFile: "ca.pem"}},
		Providers: map[string]*login.Provider{"p": {KeysURL: "https://p.example/keys", TLS: login.TLS{NoVerify: true}}},
	}
	if err != nil || !reflect.DeepEqual(o.Logins.OAuth2, want) {
		t.Errorf("%+v, %v\nwant %+v", o.Logins.OAuth2, err, want)
	}
	if _, err := load(t, "auth_oauth2.jwks_url = http://a.example/keys"); err == nil ||
		!strings.Contains(err.Error(), "must be an https:// URL") {
		t.Errorf("keys without TLS: %v", err)
	}
	dir := writeFiles(t, map[string]string{"advanced.config": `[{rabbitmq_auth_backend_oauth2, [{resource_server_id, <<"mq">>}, {extra_scopes_source, <<"roles">>},
		{key_config, [{default_key, <<"k.1">>}, {signing_keys, #{<<"k.1">> => {pem, <<"-----BEGIN">>}, <<"mac">> => {map, #{<<"alg">> => <<"HS256">>, <<"value">> => <<"tokenKey">>, <<"kty">> => <<"MAC">>}}}}, {jwks_url, "http://a/keys"}, {algorithms, [<<"ES256">>]}]},
		{scope_aliases, #{<<"a.b">> => [<<"mq.read:*/*">>, <<"mq.tag:management">>], <<"one">> => <<"mq.tag:administrator">>}}]}].`})
	o, err = Load(Sources{Root: dir, Default: Default()})
	want = login.OAuth2{
		Resource: login.Resource{ID: "mq", MoreScopes: "roles", Aliases: map[string][]string{"a.b": {"mq.read:*/*",
			"mq.tag:management"}, "one": {"mq.tag:administrator"}}},
		Provider: login.Provider{DefaultKey: "k.1", Keys: map[string]string{"k.1": "-----BEGIN",
			"mac": "secret:tokenKey"}, KeysURL: "http://a/keys", Algorithms: []string{"ES256"}},
	}
	if err != nil || !reflect.DeepEqual(o.Logins.OAuth2, want) || len(o.Warnings) > 0 {
		t.Errorf("%+v, %v, %q\nwant %+v", o.Logins.OAuth2, err, o.Warnings, want)
	}
}

// The key of a JWK is usually random bytes, which are not valid UTF-8.
func TestOAuth2BinarySecret(t *testing.T) {
	dir := writeFiles(t, map[string]string{"advanced.config": `[{rabbitmq_auth_backend_oauth2, [{key_config,
		[{signing_keys, #{<<"k1">> => {map, #{<<"kty">> => <<"oct">>, <<"k">> => <<"_wD-">>}}}}]}]}].`})
	o, err := Load(Sources{Root: dir, Default: Default()})
	if want := login.SharedSecret + "\xff\x00\xfe"; err != nil || o.Logins.OAuth2.Keys["k1"] != want {
		t.Errorf("keys = %q (error: %v), want %q", o.Logins.OAuth2.Keys, err, want)
	}
}

func TestAddressV1IsNotIgnored(t *testing.T) {
	o, err := load(t, "deprecated_features.permit.amqp_address_v1 = false")
	if want := []string{"amqp_address_v1"}; err != nil || !reflect.DeepEqual(o.Refused, want) ||
		len(o.Warnings) > 0 {
		t.Errorf("denied %q with the warnings %q (error: %v)", o.Refused, o.Warnings, err)
	}
}

func TestLDAP(t *testing.T) {
	o, err := load(t, `auth_ldap.servers.1 = a.example
auth_ldap.servers.2 = b.example
auth_ldap.user_dn_pattern = cn=${username},ou=people,dc=example,dc=org
auth_ldap.dn_lookup_bind.user_dn = cn=reader
auth_ldap.dn_lookup_bind.password = x
auth_ldap.other_bind = anon
auth_ldap.log = network_unsafe
auth_ldap.timeout = 2000
auth_ldap.idle_timeout = 0
auth_ldap.queries.vhost_access = {constant, true}
auth_ldap.queries.tags = '''
  [{administrator, {'and', [{constant, true}]}}]
'''`)
	l := o.Logins.LDAP
	if err != nil || l.VHost == nil || l.Resource != nil || len(l.Tags) != 1 || l.Tags[0].Tag != "administrator" {
		t.Fatalf("%+v, %v", l, err)
	}
	l.VHost, l.Tags = nil, nil
	want := login.LDAP{Servers: []string{"a.example", "b.example"},
		UserDN:     "cn=${username},ou=people,dc=example,dc=org",
		LookupBind: login.Bind{DN: "cn=reader", Password: "x"}, OtherBind: login.Bind{Anonymous: true},
		Timeout: 2 * time.Second, IdleTimeout: -1, Log: true}
	if !reflect.DeepEqual(l, want) {
		t.Errorf("%+v\nwant %+v", l, want)
	}
}

func TestUILogin(t *testing.T) {
	o, err := load(t, `management.oauth_enabled = true
management.oauth_client_id = page
management.oauth_disable_basic_auth = false
management.oauth_provider_url = http://localhost:8080/realms/test
management.oauth_authorization_endpoint_params.resource = x
management.oauth_resource_servers.prod.label = Production`)
	want := login.Page{On: true, Passwords: true,
		PageClient: login.PageClient{ID: "page", Issuer: "http://localhost:8080/realms/test",
			AuthorizationParameters: map[string]string{"resource": "x"}},
		Clients: map[string]*login.PageClient{"prod": {Label: "Production"}}}
	if err != nil || !reflect.DeepEqual(o.Logins.Page, want) {
		t.Errorf("%+v, %v\nwant %+v", o.Logins.Page, err, want)
	}
}

// Earlier releases ignored these keys, so an invalid value must not prevent a start.
func TestInvalidValuesOfFormerlyIgnoredAuthKeys(t *testing.T) {
	for _, line := range []string{
		"auth_ldap.log = yes", "auth_ldap.pool_size = 0", "auth_ldap.ssl_options.depth = -1",
		"auth_oauth2.oauth_providers.p.https.depth = deep", "auth_http.authorization_failure_disclosure = on",
		"auth_oauth2.end_session_endpoint = javascript:alert(1)",
		"management.oauth_resource_servers.1.oauth_initiated_logon_type = portal",
		"management.oauth_resource_servers.1.oauth_end_session_endpoint = /logout",
	} {
		key, _, _ := strings.Cut(line, " = ")
		o, err := load(t, line)
		if err != nil || len(o.Problems) != 1 || !strings.Contains(o.Problems[0].Text, key) {
			t.Errorf("%s: %v, problems %v", line, err, o.Problems)
		}
	}
}

package program

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// TestLoginCommand checks that the command prints each backend's response and never the password.
func TestLoginCommand(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := "deny"
		if r.FormValue("username") == "ann" {
			answer = map[string]string{"/user": "allow management", "/vhost": "allow"}[r.URL.Path]
		}
		_, _ = fmt.Fprint(w, answer)
	}))
	defer service.Close()
	file := filepath.Join(t.TempDir(), "rabbitmq.conf")
	text := fmt.Sprintf("auth_backends.1 = http\nauth_backends.2 = internal\nauth_http.user_path = %[1]s/user\nauth_http.vhost_path = %[1]s/vhost\n", service.URL)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ user, password, vhost, out, err string }{
		{"ann", "pw-1", "/", "http: login accepted\nuser: ann\ntags: management\nvirtual host /: allowed\n", ""},
		{"guest", "guest", "/", "http: refused by the HTTP service\ninternal: login accepted\nuser: guest\ntags: administrator\nvirtual host /: allowed\n", ""},
		{"guest", "guest", "v", "http: refused by the HTTP service\ninternal: login accepted\nuser: guest\ntags: administrator\n",
			"user guest is denied access to virtual host v: the user lacks the required permission"},
		{"eve", "pw-1", "/", "http: refused by the HTTP service\ninternal: invalid credentials\n", "login refused for user eve"},
	} {
		var out bytes.Buffer
		command := loginCommand()
		command.SetArgs([]string{"--config", file, "--vhost", c.vhost, c.user})
		command.SetIn(strings.NewReader(c.password + "\n"))
		command.SetOut(&out)
		command.SetErr(new(bytes.Buffer))
		command.SilenceUsage = true
		err := command.ExecuteContext(t.Context())
		if out.String() != c.out || (err == nil) != (c.err == "") || err != nil && err.Error() != c.err {
			t.Errorf("%s: %q, %v\nwant %q, %s", c.user, out.String(), err, c.out, c.err)
		}
	}
}

// assertStarts checks that a node would start with the configuration file, without warnings.
func assertStarts(t *testing.T, name, text string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := config.Load(config.Sources{File: file, Default: config.Default()})
	if err == nil {
		err = checkStartup(t.Context(), o)
	}
	if err != nil || len(o.Warnings) > 0 {
		t.Errorf("%v, %q, with\n%s", err, o.Warnings, text)
	}
}

// TestDocumentedAuthConfigs checks that the sample configurations in the documentation are valid.
func TestDocumentedAuthConfigs(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operate/authentication.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?ms)^```ini\n(.*?)^```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) < 6 {
		t.Fatalf("found only %d sample configurations", len(blocks))
	}
	for _, b := range blocks {
		assertStarts(t, "rabbitmq.conf", b[1])
	}
}

// TestCommonAuthConfigs checks the authentication settings that are most common in public RabbitMQ
// configuration files.
func TestCommonAuthConfigs(t *testing.T) {
	for _, text := range []string{
		`auth_backends.1 = internal
auth_backends.2 = http
auth_http.http_method   = post
auth_http.user_path     = http://auth:8080/auth/user
auth_http.vhost_path    = http://auth:8080/auth/vhost
auth_http.resource_path = http://auth:8080/auth/resource
auth_http.topic_path    = http://auth:8080/auth/topic`,
		`auth_backends.1 = cache
auth_cache.cached_backend = http
auth_cache.cache_ttl = 5000
auth_http.http_method = post
auth_http.user_path = https://auth.example.com/rabbitmq/user
auth_http.vhost_path = https://auth.example.com/rabbitmq/vhost
auth_http.resource_path = https://auth.example.com/rabbitmq/resource
auth_http.topic_path = https://auth.example.com/rabbitmq/topic
auth_http.request_timeout = 20000`,
		`auth_backends.1 = rabbit_auth_backend_oauth2
auth_backends.2 = rabbit_auth_backend_internal
auth_oauth2.resource_server_id = rabbitmq
auth_oauth2.jwks_url = https://keycloak:8443/realms/test/protocol/openid-connect/certs
auth_oauth2.additional_scopes_key = extra_scope
auth_oauth2.preferred_username_claims.1 = user_name
auth_oauth2.https.peer_verification = verify_none
auth_oauth2.https.hostname_verification = wildcard
auth_oauth2.algorithms.1 = RS256`,
		`auth_backends.1 = oauth2
management.oauth_enabled = true
management.oauth_client_id = 00000000-0000-0000-0000-000000000000
management.oauth_scopes = openid profile rabbitmq.tag:administrator
auth_oauth2.resource_server_id = rabbitmq
auth_oauth2.issuer = https://login.example.com/tenant/v2.0
auth_oauth2.additional_scopes_key = roles
auth_oauth2.scope_prefix = api://rabbitmq/
auth_oauth2.verify_aud = false
auth_oauth2.scope_aliases.admins = rabbitmq.tag:administrator rabbitmq.read:*/*`,
		`auth_backends.1.authn = ldap
auth_backends.1.authz = internal
auth_backends.2 = internal
auth_ldap.servers.1 = ldap.example.com
auth_ldap.servers.2 = ldap2.example.com
auth_ldap.port = 636
auth_ldap.use_ssl = true
auth_ldap.user_dn_pattern = cn=${username},ou=People,dc=example,dc=com`,
		`auth_backends.1 = ldap
auth_ldap.servers.1 = ad.example.com
auth_ldap.user_dn_pattern = ${username}@example.com
auth_ldap.dn_lookup_attribute = sAMAccountName
auth_ldap.dn_lookup_base = DC=example,DC=com
auth_ldap.dn_lookup_bind.user_dn = svc-rabbitmq@example.com
auth_ldap.dn_lookup_bind.password = secret
auth_ldap.group_lookup_base = OU=Groups,DC=example,DC=com
auth_ldap.timeout = 10000`,
		`auth_mechanisms.1 = EXTERNAL
auth_mechanisms.2 = PLAIN
ssl_cert_login_from = common_name`,
	} {
		assertStarts(t, "rabbitmq.conf", text)
	}
	assertStarts(t, "rabbitmq.config", `[
 {rabbit, [{auth_backends, [rabbit_auth_backend_internal, rabbit_auth_backend_ldap]}]},
 {rabbitmq_auth_backend_ldap, [
   {servers, ["ldap.example.com"]}, {user_dn_pattern, "cn=${username},ou=People,dc=example,dc=com"}, {use_ssl, false}, {port, 389},
   {vhost_access_query, {in_group, "ou=${vhost}-users,ou=vhosts,dc=example,dc=com"}},
   {resource_access_query, {for, [{permission, configure, {in_group, "cn=admin,dc=example,dc=com"}},
     {permission, write, {for, [{resource, queue, {in_group, "cn=admin,dc=example,dc=com"}}, {resource, exchange, {constant, true}}]}},
     {permission, read, {for, [{resource, exchange, {in_group, "cn=admin,dc=example,dc=com"}}, {resource, queue, {constant, true}}]}}]}},
   {tag_queries, [{administrator, {constant, false}}, {management, {constant, true}}]}]}].`)
}

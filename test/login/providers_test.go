package login_test

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// openIDProvider is a mock provider with HTTPS. Every path prefix is an issuer. In its claims and in
// configurations, IDP stands for its URL.
type openIDProvider struct {
	*httptest.Server
	t      *testing.T
	tokens *issuer
	claims string // JSON members of its tokens
	// origin is "required" or "forbidden" to imitate Entra ID's check of the Origin header.
	origin string
	secret string // the client secret, if any

	mu      sync.Mutex // guards the fields below
	origins []string   // of all token requests
	log     bytes.Buffer
}

func (p *openIDProvider) Write(line []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.Write(line)
}

func (p *openIDProvider) seen() (origins []string, log string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.origins), p.log.String()
}

func (p *openIDProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	respond := func(v any) { _ = json.NewEncoder(w).Encode(v) }
	switch prefix, _, isDiscovery := strings.Cut(r.URL.Path, "/.well-known/"); {
	case isDiscovery:
		respond(map[string]string{"issuer": p.URL + prefix, "jwks_uri": p.URL + "/keys", "token_endpoint": p.URL + "/token",
			"authorization_endpoint": p.URL + "/auth", "end_session_endpoint": p.URL + "/logout"})
	case r.URL.Path == "/keys":
		respond(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: p.tokens.key, KeyID: "k"}}})
	case r.URL.Path == "/auth":
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?code=c&state="+r.FormValue("state"), http.StatusSeeOther)
	default:
		origin, objection := r.Header.Get("Origin"), ""
		p.mu.Lock()
		p.origins = append(p.origins, origin)
		p.mu.Unlock()
		switch {
		case origin == "" && p.origin == "required":
			objection = "AADSTS9002327: only cross-origin requests"
		case origin != "" && p.origin == "forbidden":
			objection = "AADSTS9002326: no cross-origin requests"
		case r.FormValue("client_secret") != p.secret:
			objection = "the secret has expired"
		default:
			respond(map[string]string{"access_token": p.token(), "refresh_token": "r", "id_token": "the-id"})
			return
		}
		w.WriteHeader(http.StatusBadRequest)
		respond(map[string]string{"error": "invalid_request", "error_description": objection})
	}
}

// token returns a token that is valid for an hour.
func (p *openIDProvider) token() string {
	exp, _ := json.Marshal(time.Now().Add(time.Hour).Unix())
	signed, err := p.tokens.signer.Sign([]byte(`{"exp": ` + string(exp) + ", " + strings.ReplaceAll(p.claims, "IDP", p.URL) + "}"))
	if err != nil {
		p.t.Error(err)
		return ""
	}
	token, _ := signed.CompactSerialize() // cannot fail with one signature
	return token
}

// start starts the provider and a node that has the configuration and trusts the provider's
// certificate. KEYFILE in the configuration stands for a file with the signing key.
func (p *openIDProvider) start(t *testing.T, conf string, o server.Options) *server.Server {
	t.Helper()
	p.t, p.tokens, p.Server = t, newIssuer(t), httptest.NewUnstartedServer(p)
	p.StartTLS()
	t.Cleanup(p.Close)
	ca, key := filepath.Join(t.TempDir(), "ca.pem"), filepath.Join(t.TempDir(), "key.pem")
	for file, text := range map[string][]byte{
		ca: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw}), key: []byte(p.tokens.public),
	} {
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	conf = "auth_backends.1 = oauth2\nauth_backends.2 = internal\nmanagement.oauth_enabled = true\n" +
		"auth_oauth2.https.cacertfile = CAFILE\n" + conf
	o.Logins = mustParseConfig(t, "rabbitmq.conf", strings.NewReplacer("IDP", p.URL, "CAFILE", ca, "KEYFILE", key).Replace(conf))
	o.Logger = slog.New(slog.NewTextHandler(p, nil))
	return startNode(t, o)
}

// signOn follows the first login button, and returns the session and its user name.
func (p *openIDProvider) signOn(t *testing.T, s *server.Server) (*uiSession, any) {
	t.Helper()
	ui := newUISession(t, s)
	_, offered := ui.call("GET", "leveret/sign-on", "")
	way := offered["ways"].([]any)[0].(map[string]any)["name"].(string)
	browser := &http.Client{Jar: ui.jar, Transport: p.Client().Transport}
	defer browser.CloseIdleConnections()
	resp, err := browser.Get("http://" + s.HTTPAddr() + "/sign-on?way=" + url.QueryEscape(way))
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	_, session := ui.call("GET", "leveret/session", "")
	ui.csrf, _ = session["csrf"].(string)
	return ui, session["name"]
}

const (
	entraConf = `management.oauth_client_id = app
auth_oauth2.resource_server_id = app
auth_oauth2.additional_scopes_key = roles
auth_oauth2.issuer = IDP/tenant/v2.0
auth_oauth2.discovery_endpoint_params.appid = app
auth_oauth2.preferred_username_claims.1 = name
`
	entraClaims = `"iss": "https://sts.windows.net/tenant/", "aud": "app", "ver": "1.0", "name": "ann", "sub": "x",
		"scp": "User.Read", "roles": ["app.tag:management", "app.read:*/*"]`
)

// The configurations and tokens have the forms that RabbitMQ's guides for these providers describe.
func TestProviderGuides(t *testing.T) {
	const common = "management.oauth_client_id = ui\nauth_oauth2.resource_server_id = mq\n"
	for name, c := range map[string]struct{ conf, claims string }{
		"Entra ID": {entraConf, entraClaims},
		"Keycloak": {common + `auth_oauth2.issuer = IDP/realms/test
auth_oauth2.preferred_username_claims.1 = user_name
auth_oauth2.additional_scopes_key = realm_access.roles resource_access.account.roles`,
			`"iss": "IDP/realms/test", "aud": ["mq", "account"], "user_name": "ann", "scope": "profile",
			"realm_access": {"roles": ["mq.tag:management"]}, "resource_access": {"account": {"roles": ["mq.read:*/*"]}}`},
		"Auth0": {common + `auth_oauth2.issuer = IDP
auth_oauth2.additional_scopes_key = permissions
auth_oauth2.https.hostname_verification = wildcard
management.oauth_authorization_endpoint_params.audience = mq
management.oauth_token_endpoint_params.audience = mq`,
			`"iss": "IDP/", "aud": ["mq", "IDP/userinfo"], "sub": "ann", "permissions": ["mq.tag:management", "mq.read:*/*"]`},
		"Okta": {common + `auth_oauth2.issuer = IDP/oauth2/default
auth_oauth2.discovery_endpoint_path = .well-known/oauth-authorization-server
auth_oauth2.additional_scopes_key = role
auth_oauth2.verify_aud = false
auth_oauth2.scope_prefix = okta.
auth_oauth2.scope_aliases.monitoring = okta.tag:management okta.read:*/*`,
			`"iss": "IDP/oauth2/default", "aud": "api://default", "sub": "ann", "role": "monitoring"`},
		"UAA": {common + `auth_oauth2.issuer = IDP
auth_oauth2.default_key = k
auth_oauth2.signing_keys.k = KEYFILE
auth_oauth2.preferred_username_claims.1 = user_name`,
			`"iss": "IDP/oauth/token", "aud": ["mq"], "user_name": "ann", "scope": ["mq.tag:management", "mq.read:*/*"]`},
		"additional issuer": {common + "auth_oauth2.issuer = IDP\nauth_oauth2.additional_issuers.1 = urn:old",
			`"iss": "urn:old", "aud": "mq", "sub": "ann", "scope": "mq.tag:management mq.read:*/*"`},
		"numbered resource servers": {`auth_oauth2.resource_servers.1.id = apps
auth_oauth2.resource_servers.2.id = prod
auth_oauth2.resource_servers.2.oauth_provider_id = p
auth_oauth2.signing_keys.k = KEYFILE
auth_oauth2.oauth_providers.p.issuer = IDP/realms/prod
auth_oauth2.oauth_providers.p.https.cacertfile = CAFILE
management.oauth_resource_servers.1.id = prod
management.oauth_resource_servers.1.oauth_client_id = ui
management.oauth_resource_servers.2.id = apps
management.oauth_resource_servers.2.disabled = true`,
			`"iss": "IDP/realms/prod", "aud": "prod", "sub": "ann", "scope": "prod.tag:management prod.read:*/*"`},
	} {
		t.Run(name, func(t *testing.T) {
			p := &openIDProvider{claims: c.claims}
			s := p.start(t, c.conf, server.Options{})
			if _, user := p.signOn(t, s); user != "ann" {
				_, log := p.seen()
				t.Fatalf("the session's user is %v\n%s", user, log)
			}
			conn, err := dial(s, "", p.token())
			if err != nil {
				t.Fatal(err)
			}
			_ = conn.Close()
			if origins, _ := p.seen(); (origins[0] != "") != (name == "Entra ID") {
				t.Errorf("Origin headers: %q", origins)
			}
		})
	}
}

// Only a single-page application sends an Origin header, also when it refreshes its token. A wrong
// first guess costs one request.
func TestEntraClientTypes(t *testing.T) {
	for _, c := range []struct{ origin, secret, conf, want string }{
		{"required", "", entraConf, "yes yes"},
		{"forbidden", "", entraConf, "yes no no"},
		{"forbidden", "s", entraConf + "management.oauth_client_secret = s", "no no"},
		{"required", "", entraConf + "management.oauth_provider_url = IDP/tenant", "no yes yes"},
	} {
		p := &openIDProvider{claims: entraClaims, origin: c.origin, secret: c.secret}
		clock := servertest.NewClock(time.Now())
		s := p.start(t, c.conf, server.Options{Clock: clock})
		ui, _ := p.signOn(t, s)
		clock.Advance(59 * time.Minute)
		status, _ := ui.call("GET", "whoami", "")
		origins, _ := p.seen()
		for n, origin := range origins {
			origins[n] = map[string]string{"": "no", "http://" + s.HTTPAddr(): "yes"}[origin]
		}
		if got := strings.Join(origins, " "); status != http.StatusOK || got != c.want {
			t.Errorf("Origin %s: status %d, Origin sent: %s, want %s", c.origin, status, got, c.want)
		}
	}
}

func TestProviderErrorIsLogged(t *testing.T) {
	p := &openIDProvider{claims: entraClaims, secret: "other"}
	_, user := p.signOn(t, p.start(t, entraConf, server.Options{}))
	if _, log := p.seen(); user != nil || !strings.Contains(log, "the secret has expired") {
		t.Errorf("user %v, log:\n%s", user, log)
	}
}

func TestSingleSignOnWithoutBasicAuth(t *testing.T) {
	var o server.Options
	o.Web.API.NoPasswords = true
	p := &openIDProvider{claims: entraClaims}
	s := p.start(t, entraConf+"management.oauth_disable_basic_auth = false", o)
	if _, user := p.signOn(t, s); user != "ann" {
		t.Errorf("the session's user is %v", user)
	}
	ui := newUISession(t, s)
	if _, offered := ui.call("GET", "leveret/sign-on", ""); offered["passwords"] != false {
		t.Errorf("offered: %v", offered)
	}
	form, _ := ui.call("POST", "leveret/session", `{"username": "guest", "password": "guest"}`)
	if basic, _ := whoami(t, s, "guest", "guest"); form != http.StatusUnauthorized || basic != http.StatusUnauthorized {
		t.Errorf("a password gets %d in the form and %d with basic authentication", form, basic)
	}
}

func TestLogoutAtProvider(t *testing.T) {
	for conf, path := range map[string]string{"": "/logout", "auth_oauth2.end_session_endpoint = IDP/bye": "/bye"} {
		p := &openIDProvider{claims: entraClaims}
		s := p.start(t, entraConf+conf, server.Options{})
		ui, _ := p.signOn(t, s)
		want := p.URL + path + "?client_id=app&post_logout_redirect_uri=" + url.QueryEscape("http://"+s.HTTPAddr()+"/") +
			"&id_token_hint=the-id"
		if _, got := ui.call("DELETE", "leveret/session?provider=true", ""); got["logout_url"] != want {
			t.Errorf("logout: %v, want %s", got, want)
		}
		if status, _ := ui.call("GET", "leveret/session", ""); status != http.StatusUnauthorized {
			t.Errorf("after the logout: %d", status)
		}
		ui, _ = p.signOn(t, s)
		if status, _ := ui.call("DELETE", "leveret/session", ""); status != http.StatusNoContent {
			t.Errorf("a logout without the query: %d", status)
		}
	}
}

func TestIdPInitiatedLoginOfOneResourceServer(t *testing.T) {
	p := &openIDProvider{claims: entraClaims}
	s := p.start(t, entraConf+`management.oauth_resource_servers.app.oauth_initiated_logon_type = idp_initiated
management.oauth_resource_servers.app.oauth_provider_url = IDP/portal`, server.Options{})
	ui := newUISession(t, s)
	browser := &http.Client{Jar: ui.jar}
	defer browser.CloseIdleConnections()
	resp, err := browser.PostForm("http://"+s.HTTPAddr()+"/login", url.Values{"access_token": {p.token()}})
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	_, offered := ui.call("GET", "leveret/sign-on", "")
	if _, session := ui.call("GET", "leveret/session", ""); session["name"] != "ann" || offered["idp_initiated"] != true {
		t.Errorf("session %v, offered %v", session, offered)
	}
}

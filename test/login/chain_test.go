package login_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// orderCase is a login with several backends, from testdata/backends.json.
type orderCase struct {
	Backends []string       `json:"auth_backends"`
	Answers  map[string]any `json:"http_answers"`
	User     string
	Password string
	Login    string
	In       string `json:"configure in1"`
	Other    string `json:"configure other1"`
	Tags     []string
	Asked    []string `json:"http_asked"`
}

func (c *orderCase) name() string {
	return strings.Join(c.Backends, ", ") + " " + c.User + " " + c.Password
}

// backendOverrides translates the recorded backend lists that need another form in rabbitmq.conf.
var backendOverrides = map[string]string{
	"(advanced) {ldap, [internal, http]}": "1.authn = ldap\nauth_backends.1.authz.1 = internal\nauth_backends.1.authz.2 = http",
	"1 = ldap (server dead)":              "1 = ldap\nauth_ldap.port = 1",
}

// file returns the configuration file of the case.
func (c *orderCase) file(web *authService, directory *ldapServer, keys string) string {
	timeout := testkit.WaitLimit
	if c.Answers["user"] == "hang" {
		timeout = hangTimeout
	}
	lines := []string{"auth_http.http_method = post", fmt.Sprint("auth_http.request_timeout = ", timeout.Milliseconds()),
		"auth_oauth2.resource_server_id = mq", "auth_oauth2.signing_keys.k = " + keys,
		"auth_ldap.servers.1 = 127.0.0.1", "auth_ldap.user_dn_pattern = uid=${username},ou=people,dc=example,dc=org", fmt.Sprint("auth_ldap.port = ", directory.port)}
	for _, path := range []string{"user", "vhost", "resource", "topic"} {
		lines = append(lines, fmt.Sprintf("auth_http.%s_path = %s/%[1]s", path, web.URL))
	}
	for _, order := range c.Backends {
		if other := backendOverrides[order]; other != "" {
			order = other
		}
		lines = append(lines, "auth_backends."+order)
	}
	return strings.Join(lines, "\n")
}

// tokens returns the tokens that the recording calls "a token" for this case, in the recorded
// order.
func (c *orderCase) tokens(by *issuer) []string {
	unknown, ended := by.token("x", time.Hour, allScopes...), by.token("x", -time.Hour, allScopes...)
	return map[string][]string{
		"1 = oauth2, 2 = internal x a token":             {unknown, ended, newIssuer(by.t).token("x", time.Hour, allScopes...)},
		"1 = internal, 2 = oauth2 x a token":             {unknown},
		"1 = internal, 2 = oauth2 guest a token":         {unknown},
		"1.authn = oauth2, 1.authz = internal x a token": {by.token("ann", time.Hour), unknown},
		"1 = oauth2, 2 = http x a token without scope":   {by.token("x", time.Hour)},
	}[c.name()]
}

// orderDeviations adjusts the cases that differ from RabbitMQ 3.10.
var orderDeviations = map[string]func(*orderCase){
	// The user is authenticated but has no permissions, as in RabbitMQ since 3.11.18.
	"1 = oauth2, 2 = http x a token without scope": func(c *orderCase) { c.Login = "refused" },
	// RabbitMQ calls the last backend first. Leveret stops at the first refusal.
	"(advanced) {ldap, [internal, http]} cy cy-pw": func(c *orderCase) { c.Asked = []string{} },
}

// With several backends, the test checks which logins succeed, with which permissions, and which
// requests the service receives.
//
//tier:e2e
func TestBackendsInOrder(t *testing.T) {
	by, tokens := newIssuer(t), map[string][]string{}
	keys := filepath.Join(t.TempDir(), "k.pem")
	if err := os.WriteFile(keys, []byte(by.public), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range loadRecorded[struct{ Cases []orderCase }](t, "backends.json").Cases {
		name := c.name()
		if strings.HasPrefix(c.Password, "a token") {
			if tokens[name] == nil {
				tokens[name] = c.tokens(by)
			}
			c.Password, tokens[name] = tokens[name][0], tokens[name][1:]
		}
		if change := orderDeviations[name]; change != nil {
			change(&c)
		}
		test := func(t *testing.T) {
			directory := &ldapServer{port: 1}
			if strings.Contains(name, "ldap") {
				directory = startLDAP(t, "auth")
			}
			web := newAuthService(t, c.respond)
			o, err := parseConfig(t, "rabbitmq.conf", c.file(web, directory, keys))
			if len(c.Backends) == 0 {
				_, err = parseConfig(t, "advanced.config", "[{rabbit, [{auth_backends, []}]}].")
			}
			// RabbitMQ starts with these configurations, but refuses every login.
			if len(c.Backends) == 0 || strings.Contains(name, "nosuch_module") {
				if err == nil || !strings.Contains(err.Error(), "auth_backends.1: unsupported backend") {
					t.Errorf("%v", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			c.run(t, startNode(t, server.Options{Logins: o, Definitions: internalUsers(t)}), web)
		}
		if c.Answers["user"] == "hang" {
			t.Run(name, func(t *testing.T) { inVirtualTime(t, test) })
		} else {
			t.Run(name, test)
		}
	}
	for name, left := range tokens {
		if len(left) > 0 {
			t.Errorf("%s: not all tokens were tried", name)
		}
	}
}

// run logs in and performs the checks of the case.
func (c *orderCase) run(t *testing.T, s *server.Server, web *authService) {
	defer web.newRelease()()
	want := map[string]int{"allowed": 0, "login refused": client.AccessRefused, "refused": client.NotAllowed}[c.Login]
	conn, err := dial(s, c.User, c.Password)
	if codeOf(err) != want {
		t.Fatalf("login: %v, want code %d", err, want)
	}
	if err == nil {
		defer conn.Close()
		checkDeclare(t, conn, "in1", c.In)
		checkDeclare(t, conn, "other1", c.Other)
	}
	if asked := paths(web.takeRequests()); c.Answers["user"] != "close" && !slices.Equal(asked, c.Asked) {
		t.Errorf("requests %q, want %q", asked, c.Asked)
	}
	if _, tags := whoami(t, s, c.User, c.Password); !slices.Equal(tags, c.Tags) && c.Asked != nil && c.User != "stranger" {
		t.Errorf("tags are %q, want %q", tags, c.Tags)
	}
}

// checkDeclare declares a queue and checks that this is allowed or refused, as expected.
func checkDeclare(t *testing.T, conn *client.Connection, name, allowed string) {
	t.Helper()
	if allowed == "" {
		return
	}
	ch, err := conn.Channel()
	if err == nil {
		_, err = ch.QueueDeclare(name, false, true, true, false, nil)
	}
	if want := map[string]int{"allowed": 0, "refused": client.AccessRefused}[allowed]; codeOf(err) != want {
		t.Errorf("declare %s: %v, want code %d", name, err, want)
	}
}

// paths returns the path names of the service's requests.
func paths(asked []string) []string {
	all := []string{}
	for _, a := range asked {
		path, _, _ := strings.Cut(a, "_path")
		all = append(all, path)
	}
	return all
}

// respond imitates the recorded service, which accepts one password.
func (c *orderCase) respond(path string, form url.Values) (int, string) {
	switch a := c.Answers[path].(type) {
	case float64:
		return int(a), ""
	case string:
		switch a {
		case "hang":
			return -1, ""
		case "close":
			return 0, ""
		case "normal":
		default:
			return http.StatusOK, a
		}
	}
	if path == "user" && form.Get("password") != "web-pw" {
		return http.StatusOK, "deny"
	} else if path == "user" {
		return http.StatusOK, "allow management"
	}
	return http.StatusOK, "allow"
}

// internalUsers returns definitions with the users of testdata/backends.json.
func internalUsers(t *testing.T) (file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "definitions.json")
	const text = `{"vhosts": [{"name": "/"}],
		"users": [{"name": "ann", "password": "in-pw", "tags": "monitoring"}, {"name": "bob", "password_hash": "", "tags": "policymaker"},
			{"name": "nop", "password": "in-pw", "tags": ""}, {"name": "guest", "password": "guest", "tags": "administrator"}],
		"permissions": [{"user": "ann", "vhost": "/", "configure": "^in", "write": ".*", "read": ".*"}, {"user": "bob", "vhost": "/", "configure": "^in", "write": ".*", "read": ".*"},
			{"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]}`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// The log has each backend's reason for a refusal, and reports a failing backend even if the next
// one accepts the user.
func TestBackendErrorsAreLogged(t *testing.T) {
	web := newAuthService(t, func(string, url.Values) (int, string) { return http.StatusInternalServerError, "" })
	log := &testkit.Log{}
	o := login.Options{Backends: append(onlyBackend("http"), onlyBackend("internal")...), HTTP: web.options()}
	s := startNode(t, server.Options{Logins: o, Logger: log.Logger()})
	for _, password := range []string{"guest", "wrong"} {
		if err := withChannel(s, "guest", password, nil); (err == nil) != (password == "guest") {
			t.Errorf("%s: %v", password, err)
		}
	}
	for _, want := range []string{
		`msg="login succeeded, but an auth backend failed" user=guest err="http: the HTTP service returned 500`,
		`login refused: user 'guest' - http: the HTTP service returned 500 Internal Server Error; internal: invalid credentials`,
	} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, log.String())
		}
	}
}

// The management API can have its own backends. authenticate_user on the control socket uses the
// AMQP backends.
func TestManagementAPIHasOwnBackends(t *testing.T) {
	web := newAuthService(t, func(path string, form url.Values) (int, string) {
		if path == "user" && form.Get("username") != "ann" {
			return http.StatusOK, "deny"
		}
		return http.StatusOK, "allow"
	})
	socket := filepath.Join(testkit.SocketDir(t), "ctl.sock")
	s := startNode(t, server.Options{
		Logins:        login.Options{Backends: onlyBackend("http"), Web: onlyBackend("internal"), HTTP: web.options()},
		ControlSocket: socket,
	})
	dialSocket := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	operator := &http.Client{Transport: &http.Transport{DialContext: dialSocket}}
	for user, inAMQP := range map[string]bool{"ann": true, "guest": false} {
		if err := withChannel(s, user, user, nil); (err == nil) != inAMQP {
			t.Errorf("%s over AMQP: %v", user, err)
		}
		if status, _ := whoami(t, s, user, user); (status == http.StatusOK) == inAMQP {
			t.Errorf("%s over the HTTP API: %d", user, status)
		}
		web.takeRequests()
		whoamiBy(t, operator, "node", user, user)
		if asked := paths(web.takeRequests()); !slices.Equal(asked, []string{"user"}) {
			t.Errorf("%s over the control socket: requests %q", user, asked)
		}
	}
}

// acceptAllBackend accepts every login.
type acceptAllBackend struct{ login.Backend }

func (acceptAllBackend) Login(_ context.Context, a *login.Attempt) (*login.Identity, error) {
	return &login.Identity{Name: a.User}, nil
}

// internal_loopback accepts only clients on localhost.
func TestInternalLoopback(t *testing.T) {
	l, err := login.New(login.Options{Backends: onlyBackend("internal_loopback")}, login.Dependencies{
		Internal: acceptAllBackend{}, Now: time.Now,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, here := range []bool{true, false} {
		if _, err := l.Login(t.Context(), login.Attempt{User: "ann", Loopback: here}); (err == nil) != here {
			t.Errorf("loopback %t: %v", here, err)
		}
	}
}

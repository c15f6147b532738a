package login_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

// ldapServer is an OpenLDAP server loaded with testdata/ldap/directory.ldif.
type ldapServer struct {
	port, securePort int
	ca               *servertest.Authority
}

// startLDAP starts a server that stops with the test. anonymous is the access level of
// unauthenticated clients.
func startLDAP(t *testing.T, anonymous string) *ldapServer {
	t.Helper()
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("ldap", x509.Certificate{DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	port, secure := harness.StartLDAP(t, harness.Directory{
		File: "testdata/ldap/directory.ldif", Anonymous: anonymous, CertFile: cert, KeyFile: key,
	})
	return &ldapServer{portOf(t, "127.0.0.1:"+port), portOf(t, "127.0.0.1:"+secure), a}
}

func portOf(t *testing.T, address string) int {
	t.Helper()
	a, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	return a.Port
}

// mustChain builds a Chain from the LDAP settings of an advanced.config.
func (s *ldapServer) mustChain(t *testing.T, settings string) *login.Chain {
	t.Helper()
	l, err := s.newChain(t, settings)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Close)
	return l
}

func (s *ldapServer) newChain(t *testing.T, settings string) (*login.Chain, error) {
	t.Helper()
	o, err := parseConfig(t, "x.config", fmt.Sprintf(`[{rabbit, [{auth_backends, [rabbit_auth_backend_ldap]}]}, {rabbitmq_auth_backend_ldap, [%s]}].`, settings))
	if err != nil {
		return nil, err
	}
	return login.New(o, login.Dependencies{TLS: loadTLSConfig, Now: time.Now})
}

// loadTLSConfig builds a client TLS configuration from CAFile and NoVerify.
func loadTLSConfig(o login.TLS) (*tls.Config, error) {
	c := &tls.Config{InsecureSkipVerify: o.NoVerify}
	if o.CAFile != "" {
		text, err := os.ReadFile(o.CAFile)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		c.RootCAs.AppendCertsFromPEM(text)
	}
	return c, nil
}

const defaultDNPattern = `{user_dn_pattern, "uid=${username},ou=people,dc=example,dc=org"}`

// ldapLogin is a case of testdata/ldap/logins.json.
type ldapLogin struct {
	Setting, User, Password, Login string
	Keys                           map[string]string
}

// ldapDeviations lists the cases that differ from RabbitMQ 3.10, which fails to escape some names,
// interprets escapes that users type, and does not verify certificates.
var ldapDeviations = map[string]bool{
	`pattern smith, (a*b)\c`: true, `pattern smith\, (a*b)\\c`: false,
	"ldaps, CA checked ann":    true, // the test's certificate also covers the IP address
	"ldaps, no options ann":    false,
	"StartTLS, no options ann": false,
}

// TestLDAPLogins checks which logins succeed with which settings.
//
//tier:e2e
func TestLDAPLogins(t *testing.T) {
	s, open := startLDAP(t, "auth"), startLDAP(t, "read")
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	ports := map[string]int{"the ldaps port": s.securePort, "a closed port": portOf(t, testkit.ReserveAddresses(t, 1)[0]),
		"a silent server":                   portOf(t, silent.Addr().String()),
		"a server that lets anonymous read": open.port}
	other := servertest.NewAuthority(t, "other")
	for _, c := range loadRecorded[struct{ Cases []ldapLogin }](t, "ldap/logins.json").Cases {
		if c.Keys["servers"] == "undefined" || c.Setting == "silent server, no timeout" {
			continue // the first fails at startup; the second takes 15 s
		}
		keys := map[string]string{"servers": `["127.0.0.1"]`, "port": strconv.Itoa(s.port),
			"user_dn_pattern": `"uid=${username},ou=people,dc=example,dc=org"`,
			"timeout":         fmt.Sprint(testkit.WaitLimit.Milliseconds())}
		for name, value := range c.Keys {
			if port := ports[value]; port != 0 {
				value = strconv.Itoa(port)
			}
			keys[name] = strings.NewReplacer("ca.pem", s.ca.File, "bare.pem", other.File).Replace(value)
		}
		var settings []string
		for name, value := range keys {
			settings = append(settings, "{"+name+", "+value+"}")
		}
		want, differs := ldapDeviations[c.Setting+" "+c.User]
		if !differs {
			want = c.Login == "allowed"
		}
		u, err := s.mustChain(t, strings.Join(settings, ", ")).Login(t.Context(), login.Attempt{
			User: c.User, Password: c.Password,
		})
		if (err == nil) != want {
			t.Errorf("%s: %q %q: %v, want %t", c.Setting, c.User, c.Password, err, want)
		}
		if err == nil && u.Name != c.User {
			t.Errorf("%s: %q is %q", c.Setting, c.User, u.Name)
		}
		if err != nil && len(c.Password) > 2 && strings.Contains(err.Error(), c.Password) {
			t.Errorf("%s: the error contains the password: %v", c.Setting, err)
		}
	}
}

// ldapQuery is a query with its results.
type ldapQuery[T any] struct {
	Query   string
	Results map[string]T
}

// TestLDAPQueries checks what each query allows. Queries that are invalid, or that crash RabbitMQ's
// connections, are rejected at startup.
//
//tier:e2e
func TestLDAPQueries(t *testing.T) {
	s := startLDAP(t, "auth")
	common := fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, %s, {group_lookup_base, "ou=groups,dc=example,dc=org"}, `, s.port, defaultDNPattern)
	cases := loadRecorded[struct {
		VHosts    []ldapQuery[string]            `json:"vhost_access_query"`
		Resources []ldapQuery[map[string]string] `json:"resource_access_query"`
		Topics    []ldapQuery[map[string]string] `json:"topic_access_query"`
		Tags      []ldapQuery[any]               `json:"tag_queries"`
	}](t, "ldap/queries.json")
	check := func(kind, query string, results map[string]string,
		question func(what string) (user string, q login.AccessRequest)) {
		t.Helper()
		l, err := s.newChain(t, common+"{"+kind+", "+query+"}")
		if err != nil {
			for what, result := range results {
				if result == "allowed" {
					t.Errorf("%s: %v, but %s was allowed", query, err, what)
				}
			}
			return
		}
		defer l.Close()
		users := map[string]*login.User{}
		for what, result := range results {
			name, q := question(what)
			if users[name] == nil {
				if users[name], err = l.Login(t.Context(), login.Attempt{User: name, Password: name + "-pw"}); err != nil {
					t.Fatal(err)
				}
			}
			want := result == "allowed"
			if strings.Contains(query, "cn=OUTER") && name == "bob" || strings.Contains(query, `{vhost,"farm"`) && q.VHost == "farm" {
				want = true // DNs ignore case since 4.0.8, and a string equals a binary here
			}
			if strings.Contains(query, `"employeetype"`) && name == "ann" {
				want = true // attribute names ignore case
			}
			if strings.Contains(query, "'not',{in_group,\"cn=nosuch") {
				want = false // an unknown result denies access
			}
			if err := users[name].Authorize(t.Context(), q); (err == nil) != want {
				t.Errorf("%s: %s: %v, want %s", query, what, err, result)
			}
		}
	}
	for _, c := range cases.VHosts {
		check("vhost_access_query", c.Query, c.Results, func(what string) (string, login.AccessRequest) {
			user, vhost, _ := strings.Cut(what, " ")
			return user, login.AccessRequest{VHost: vhost}
		})
	}
	for _, c := range cases.Resources {
		for user, results := range c.Results {
			check("resource_access_query", c.Query, results, func(what string) (string, login.AccessRequest) {
				w := strings.Fields(what)
				return user, login.AccessRequest{VHost: "/", Permission: w[0], Kind: w[1], Name: w[2]}
			})
		}
	}
	for _, c := range cases.Topics {
		for user, results := range c.Results {
			check("topic_access_query", c.Query, results, func(what string) (string, login.AccessRequest) {
				w := strings.Fields(what)
				return user, login.AccessRequest{VHost: "/", Permission: w[0], Kind: "topic", Name: w[1], Key: w[2]}
			})
		}
	}
	for _, c := range cases.Tags {
		l, err := s.newChain(t, common+"{tag_queries, "+c.Query+"}")
		if err != nil {
			if c.Results["ann"] != "login refused" {
				t.Errorf("%s: %v", c.Query, err)
			}
			continue
		}
		for user, result := range c.Results {
			var want []string
			list, _ := result.([]any)
			for _, tag := range list {
				want = append(want, fmt.Sprint(tag))
			}
			if result == "login refused" { // in Leveret, a failed query only withholds its tag
				want = []string{"management"}
			}
			slices.Sort(want)
			u, err := l.Login(t.Context(), login.Attempt{User: user, Password: user + "-pw"})
			if err == nil && result == "no management tag" { // other tags were not recorded
				u.Tags = slices.DeleteFunc(u.Tags, func(tag string) bool { return tag == "shepherd" })
			}
			if err != nil || !slices.Equal(u.Tags, want) {
				t.Errorf("%s: %s has %+v, %v, want %q", c.Query, user, u, err, want)
			}
		}
		l.Close()
	}
}

// Under not, a search that finds nothing grants access only if the server could have found something.
//
//tier:e2e
func TestLDAPNegationNeedsAnAnswer(t *testing.T) {
	s := startLDAP(t, "auth")
	const bind = `{user_bind_pattern, "uid=${username},ou=people,dc=example,dc=org"}, `
	const groups = `, {group_lookup_base, "ou=groups,dc=example,dc=org"}`
	const lookup = `{dn_lookup_attribute, "mail"}, {dn_lookup_base, "dc=example,dc=org"}`
	const reader = `, {other_bind, {"cn=reader,dc=example,dc=org", "reader-pw"}}`
	names := strings.NewReplacer("GROUPS", "ou=groups,dc=example,dc=org", "PEOPLE", "ou=people,dc=example,dc=org")
	for _, c := range []struct {
		settings, user, query string
		allowed               bool
	}{
		{defaultDNPattern, "bob", `{in_group, "cn=admins,GROUPS"}`, true},
		{defaultDNPattern, "bob", `{in_group, "cn=inner,GROUPS", "membr"}`, false},
		{defaultDNPattern, "bob", `{equals, {attribute, "${user_dn}", "CN"}, "Bob"}`, false},
		{defaultDNPattern, "bob", `{equals, {attribute, "${user_dn}", "commonName"}, "Bob"}`, false},
		{defaultDNPattern, "bob", `{equals, {attribute, "${user_dn}", "description"}, "blocked"}`, true},
		{defaultDNPattern, "bob", `{equals, "${ad_domain}", "OTHER"}`, false},
		{defaultDNPattern + groups, "ann", `{in_group_nested, "cn=outer,GROUPS"}`, true},
		{defaultDNPattern + groups, "bob", `{in_group_nested, "cn=outr,GROUPS"}`, false},
		{defaultDNPattern + `, {group_lookup_base, "PEOPLE"}`, "bob", `{in_group_nested, "cn=outer,GROUPS"}`, false},
		{defaultDNPattern + `, {group_lookup_base, "dc=example,dc=org"}`, "bob",
			`{in_group_nested, "cn=outer,GROUPS", "member", one_level}`, false},
		{bind + lookup, "bob", `{in_group, "cn=inner,GROUPS"}`, false},
		{bind + lookup, "bob", `{equals, "${user_dn}", "uid=bob,PEOPLE"}`, false},
		{bind + lookup, "bob", `{constant, false}`, true},
		{bind + `{user_dn_pattern, "${username}"}`, "bob", `{in_group, "cn=inner,GROUPS"}`, false},
		{bind + `{user_dn_pattern, "uid=cy,PEOPLE"}`, "bob", `{in_group, "cn=inner,GROUPS"}`, false},
		{defaultDNPattern + reader, "certificate of bob", `{in_group, "cn=admins,GROUPS"}`, true},
		{defaultDNPattern + reader, "certificate of nobody", `{in_group, "cn=admins,GROUPS"}`, false},
	} {
		l := s.mustChain(t, names.Replace(fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, %s,
			{vhost_access_query, {'not', %s}}`, s.port, c.settings, c.query)))
		name, certified := strings.CutPrefix(c.user, "certificate of ")
		u, err := l.Login(t.Context(), login.Attempt{User: name, Password: name + "-pw", Preauthenticated: certified})
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		if err := u.Authorize(t.Context(), login.AccessRequest{VHost: "/"}); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// An invalid configuration is reported at startup.
func TestInvalidLDAPConfigFailsAtStartup(t *testing.T) {
	for settings, want := range map[string]string{
		"":                     "no server is configured",
		`{servers, undefined}`: "no server is configured",
		`{vhost_access_query, {match, {string, "x"}, {string, "("}}}`:       "missing )",
		`{vhost_access_query, {in_group_nested, "cn=x", "member", subtre}}`: "unknown scope subtre",
		`{vhost_access_query, {string, "true"}}`:                            "is a string, not a query",
		`{vhost_access_query, {in_grop, "cn=x"}}`:                           "unknown query {in_grop, ...}",
	} {
		_, err := new(ldapServer).newChain(t, settings)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", settings, err, want)
		}
	}
}

// Connections are reused, and replaced once the server has closed them.
//
//tier:e2e
func TestLDAPConnectionsAreReused(t *testing.T) {
	s := startLDAP(t, "auth")
	proxy := newProxy(t, s.port)
	l := s.mustChain(t, fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, %s`, portOf(t, proxy.listener.Addr().String()), defaultDNPattern))
	ann := login.Attempt{User: "ann", Password: "ann-pw"}
	for range 3 {
		if _, err := l.Login(t.Context(), ann); err != nil {
			t.Fatal(err)
		}
	}
	if n := proxy.cut(); n != 1 {
		t.Errorf("%d connections for sequential logins, want 1", n)
	}
	if _, err := l.Login(t.Context(), ann); err != nil {
		t.Errorf("after the server has closed the connection: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Login(ctx, ann); !errors.Is(err, context.Canceled) {
		t.Errorf("with a cancelled context: %v", err)
	}
}

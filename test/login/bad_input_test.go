package login_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// A malformed or endless HTTP response leads to a prompt refusal, with bounded memory.
func TestMalformedHTTPResponsesAreRefused(t *testing.T) {
	for name, answer := range map[string]http.HandlerFunc{
		"endless": func(w http.ResponseWriter, _ *http.Request) {
			for part := []byte("allow" + strings.Repeat(" administrator", 1000)); ; {
				if _, err := w.Write(part); err != nil {
					return
				}
			}
		},
		"truncated body": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			_, _ = io.WriteString(w, "allow")
		},
		"not HTTP": func(w http.ResponseWriter, _ *http.Request) {
			conn, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			_, _ = io.WriteString(conn, "allow\r\n\r\n")
			_ = conn.Close()
		},
	} {
		service := httptest.NewServer(answer)
		l, err := login.New(login.Options{
			Backends: onlyBackend("http"),
			HTTP:     login.HTTP{UserPath: service.URL, RequestTimeout: 10 * time.Second},
		}, login.Dependencies{Now: time.Now})
		if err != nil {
			t.Fatal(err)
		}
		const secret = "s3cret-word"
		if u, err := l.Login(t.Context(), login.Attempt{User: "ann", Password: secret}); err == nil ||
			strings.Contains(err.Error(), secret) {
			t.Errorf("%s: %+v, %v", name, u, err)
		}
		l.Close()
		service.Close()
	}
}

// A length that an LDAP server announces does not cause a large allocation.
func TestMalformedLDAPResponsesAreRefused(t *testing.T) {
	for name, answer := range map[string]string{
		"1 GiB length":        "\x30\x84\x40\x00\x00\x00\x02\x01\x01",
		"nested 1 GiB length": "\x30\x0c\x02\x01\x01\x61\x84\x40\x00\x00\x00\x0a\x01",
		"not LDAP":            "HTTP/1.1 400 Bad Request\r\n\r\n",
		"closed":              "",
		"wrong message ID":    "\x30\x0c\x02\x01\x63\x61\x07\x0a\x01\x00\x04\x00\x04\x00",
	} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		go func() { // until the listener is closed
			defer close(ended)
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				_, _ = conn.Read(make([]byte, 1024))
				_, _ = io.WriteString(conn, answer)
				_ = conn.Close()
			}
		}()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		l := new(ldapServer).mustChain(t, fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, {timeout, 5000}`, portOf(t, listener.Addr().String())))
		if u, err := l.Login(t.Context(), login.Attempt{User: "ann", Password: "ann-pw"}); err == nil {
			t.Errorf("%s: %+v", name, u)
		}
		runtime.ReadMemStats(&after)
		if taken := after.TotalAlloc - before.TotalAlloc; taken > 64<<20 {
			t.Errorf("%s: allocated %d bytes", name, taken)
		}
		_ = listener.Close()
		<-ended
	}
}

// Special characters in names are escaped in DNs, search filters and patterns.
//
//tier:e2e
func TestLDAPEscapesSpecialCharacters(t *testing.T) {
	s := startLDAP(t, "auth")
	common := fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, `, s.port)
	const lookup = `{dn_lookup_attribute, "uid"}, {dn_lookup_base, "dc=example,dc=org"}, {dn_lookup_bind, {"cn=reader,dc=example,dc=org", "reader-pw"}}`
	for _, settings := range []string{defaultDNPattern, lookup} {
		l := s.mustChain(t, common+settings)
		for _, name := range []string{"*", "ann*", "a?n", "ann)(uid=*", "*)(uid=ann", "(ann)", "ann\x00", "ann\x00b", "ann,ou=people", "ann+cn=Ann", "uid=ann", `\61nn`, `ann\`, "\"ann\"", "#616e6e",
			"🐇", "\xff\xfe", strings.Repeat("x", 255), strings.Repeat("🐇", 60)} {
			if u, err := l.Login(t.Context(), login.Attempt{
				User: name, Password: "ann-pw",
			}); !errors.Is(err, login.ErrRefused) {
				t.Errorf("%s: %q: %+v, %v", settings, name, u, err)
			}
		}
		if _, err := l.Login(t.Context(), login.Attempt{User: "ann", Password: "ann-pw"}); err != nil {
			t.Errorf("%s: afterwards: %v", settings, err)
		}
	}
	const smith = `smith, (a*b)\c`
	l := s.mustChain(t, common+defaultDNPattern+`, {resource_access_query, {match, {string, "${name}"}, {string, "^${username}[.]"}}}, {vhost_access_query, {exists, "cn=${vhost},ou=groups,dc=example,dc=org"}}`)
	u, err := l.Login(t.Context(), login.Attempt{User: smith, Password: "odd-pw"})
	if err != nil {
		t.Fatal(err)
	}
	for name, allowed := range map[string]bool{smith + ".q": true, "smith, ab\\c.q": false, "smith, (aab)c.q": false} {
		if err := u.Authorize(t.Context(), login.AccessRequest{
			VHost: "/", Kind: "queue", Name: name, Permission: "read",
		}); (err == nil) != allowed {
			t.Errorf("queue %q: %v", name, err)
		}
	}
	for vhost, allowed := range map[string]bool{"admins": true, "*": false, "admins+cn=admins": false, "x,cn=admins": false, "\x00": false, "🐇": false} {
		if err := u.Authorize(t.Context(), login.AccessRequest{VHost: vhost}); (err == nil) != allowed {
			t.Errorf("virtual host %q: %v", vhost, err)
		}
	}
}

// A user name cannot inject lines or escape sequences into the log.
func TestUserNamesAreSanitizedInLog(t *testing.T) {
	web, log := newAuthService(t, func(string, url.Values) (int, string) { return http.StatusOK, "deny" }), &testkit.Log{}
	s := startNode(t, server.Options{
		Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()}, Logger: log.Logger(),
	})
	for _, name := range []string{"eve\nguest has logged in", "eve\x1b[2J", "eve 🐇", strings.Repeat("e", 255)} {
		if err := withChannel(s, name, "x", nil); err == nil {
			t.Errorf("%q logs in", name)
		}
		whoami(t, s, name, "x")
	}
	for _, never := range []string{"\nguest has", `\nguest has`, "\x1b", `\x1b`} { // raw or quoted
		if strings.Contains(log.String(), never) {
			t.Errorf("the log has %q:\n%s", never, log.String())
		}
	}
	if !strings.Contains(log.String(), "eve?guest has") || !strings.Contains(log.String(), "eve 🐇") {
		t.Errorf("the log lacks names:\n%s", log.String())
	}
}

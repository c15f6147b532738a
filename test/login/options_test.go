package login_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// httpBackendConf returns the configuration of an HTTP backend at a base URL.
func httpBackendConf(base string) string {
	conf := "auth_backends.1 = http\n"
	for _, name := range []string{"user", "vhost", "resource", "topic"} {
		conf += fmt.Sprintf("auth_http.%s_path = %s/%[1]s\n", name, base)
	}
	return conf
}

func TestSessionCookieIsSecureBehindTLSProxy(t *testing.T) {
	s := startNode(t, server.Options{LoopbackUsers: []string{}})
	for header, secure := range map[string]bool{
		"X-Other: https": false, "X-Forwarded-Proto: http": false, "X-Forwarded-Proto: HTTPS": true,
		"X-Forwarded-Proto: https, http": true, "X-Forwarded-Proto: http, https": false,
		`Forwarded: for="[::1]";proto=https, proto=http`: true, `Forwarded: Proto="https"`: true,
		"Forwarded: host=https;proto=http": false,
	} {
		name, value, _ := strings.Cut(header, ": ")
		resp := apitest.Guest(s.HTTPAddr()).As("", "").With(name, value).
			Send(t, "POST", "leveret/session", `{"username": "guest", "password": "guest"}`)
		if cookies := resp.Cookies(); len(cookies) != 1 || cookies[0].Secure != secure {
			t.Errorf("%s: %v", header, cookies)
		}
	}
}

func TestAuthorizationFailureDisclosure(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/topic" || r.FormValue("resource") == "queue" {
			_, _ = io.WriteString(w, "deny ask the "+r.FormValue("resource")+" team")
			return
		}
		_, _ = io.WriteString(w, "allow")
	}))
	defer service.Close()
	for _, disclose := range []bool{true, false} {
		conf := httpBackendConf(service.URL) + fmt.Sprint("auth_http.authorization_failure_disclosure = ", disclose)
		conn, err := dial(startNode(t, server.Options{Logins: mustParseConfig(t, "rabbitmq.conf", conf)}), "ann", "pw")
		if err != nil {
			t.Fatal(err)
		}
		for _, kind := range []string{"queue", "topic"} {
			ch, err := conn.Channel()
			if err != nil {
				t.Fatal(err)
			}
			if kind == "queue" {
				_, err = ch.QueueDeclare("q", true, false, false, false, nil)
			} else {
				err = ch.ExchangeBind("amq.fanout", "key", "amq.topic", false, nil)
			}
			want := "refused for user 'ann' by backend rabbit_auth_backend_http: ask the " + kind + " team"
			if err == nil || strings.Contains(err.Error(), want) != disclose ||
				strings.Contains(err.Error(), "team") != disclose {
				t.Errorf("disclosure %t: %v", disclose, err)
			}
		}
		_ = conn.Close()
	}
}

func TestBackendCertificateDepth(t *testing.T) {
	root := servertest.NewAuthority(t, "root")
	cert, err := tls.LoadX509KeyPair(root.Intermediate("middle").Issue("service",
		x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}))
	if err != nil {
		t.Fatal(err)
	}
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "allow management")
	}))
	service.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	service.Config.ErrorLog = log.New(io.Discard, "", 0)
	service.StartTLS()
	defer service.Close()
	for depth, want := range []int{http.StatusUnauthorized, http.StatusOK} {
		conf := httpBackendConf(service.URL) +
			fmt.Sprintf("auth_http.ssl_options.cacertfile = %s\nauth_http.ssl_options.depth = %d", root.File, depth)
		s := startNode(t, server.Options{Logins: mustParseConfig(t, "rabbitmq.conf", conf)})
		if status, _ := whoami(t, s, "ann", "pw"); status != want {
			t.Errorf("depth %d: %d, want %d", depth, status, want)
		}
	}
}

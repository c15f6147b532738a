package login_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// keySet returns the issuer's public key as a JWKS.
func (i *issuer) keySet() []byte {
	i.t.Helper()
	text, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: i.key, KeyID: "k"}}})
	if err != nil {
		i.t.Fatal(err)
	}
	return text
}

// Keys are accepted only from a server with a valid certificate. The "TLS:" cases were recorded
// from RabbitMQ.
func TestKeysOverTLS(t *testing.T) {
	by, right, other := newIssuer(t), servertest.NewAuthority(t, "right"), servertest.NewAuthority(t, "other")
	cert, err := tls.LoadX509KeyPair(right.Issue("keys", x509.Certificate{DNSNames: []string{"localhost"}}))
	if err != nil {
		t.Fatal(err)
	}
	var asked atomic.Int64
	keys := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		_, _ = w.Write(by.keySet())
	}))
	keys.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	keys.Config.ErrorLog = log.New(io.Discard, "", 0) // silence aborted handshakes
	keys.StartTLS()
	defer keys.Close()
	port := keys.URL[strings.LastIndexByte(keys.URL, ':'):]

	const setting = "\nauth_oauth2.https."
	checked := setting + "peer_verification = verify_peer"
	settings := map[string][2]string{
		"TLS: localhost, the right CA":  {"localhost", checked + setting + "cacertfile = " + right.File},
		"TLS: localhost, another CA":    {"localhost", checked + setting + "cacertfile = " + other.File},
		"TLS: 127.0.0.1, the right CA":  {"127.0.0.1", checked + setting + "cacertfile = " + right.File},
		"TLS: 127.0.0.1, another CA":    {"127.0.0.1", checked + setting + "cacertfile = " + other.File},
		"TLS: verify_peer without a CA": {"localhost", checked},
		"verified by default":           {"localhost", ""},
		"verify_none":                   {"127.0.0.1", setting + "verify = verify_none"},
		"no hostname verification":      {"127.0.0.1", setting + "hostname_verification = none" + setting + "cacertfile = " + right.File},
		"any hostname, wrong CA":        {"127.0.0.1", setting + "hostname_verification = none" + setting + "cacertfile = " + other.File},
	}
	// want holds the expected number of requests. A login without a request is refused.
	want := map[string]int64{"verify_none": 1, "no hostname verification": 1}
	for _, c := range loadRecorded[struct {
		Cases []struct {
			Case, Login string
			Requests    int64 `json:"jwks_requests"`
		}
	}](t, "../../../broker/login/testdata/jwks.json").Cases {
		if strings.HasPrefix(c.Case, "TLS: ") {
			want[c.Case] = c.Requests
			if settings[c.Case][0] == "" || (c.Login == "allowed") != (c.Requests == 1) {
				t.Errorf("recorded case %s is not covered", c.Case)
			}
		}
	}
	for name, c := range settings {
		o := server.Options{Logins: mustParseConfig(t, "rabbitmq.conf", fmt.Sprintf("auth_backends.1 = oauth2\nauth_oauth2.resource_server_id = mq\nauth_oauth2.jwks_url = https://%s%s%s", c[0], port, c[1]))}
		before := asked.Load()
		_, _, err := server.TryLogin(t.Context(), o, server.LoginTrial{
			Password: by.token("ann", time.Hour, allScopes...), VHost: "/", Answered: func(string, error) {},
		})
		if n := asked.Load() - before; n != want[name] || (err == nil) != (n == 1) {
			t.Errorf("%s: %v after %d requests, want %d", name, err, n, want[name])
		}
	}
}

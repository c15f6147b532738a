package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// TestRevocation checks that the modes behave like Erlang's crl_check, which RabbitMQ uses.
func TestRevocation(t *testing.T) {
	root := servertest.NewAuthority(t, "root")
	middle := root.Intermediate("middle")
	good, goodKey := middle.Issue("good", x509.Certificate{})
	bad, badKey := middle.Issue("bad", x509.Certificate{})
	now := time.Now().Add(-time.Minute)
	bundle := filepath.Join(t.TempDir(), "bundle.pem")
	rootText, _ := os.ReadFile(root.File)
	middleText, _ := os.ReadFile(middle.File)
	if err := os.WriteFile(bundle, append(rootText, middleText...), 0o600); err != nil {
		t.Fatal(err)
	}
	lists := map[string]func(dir string){
		"none": func(string) {},
		"both": func(dir string) {
			root.Revoke(filepath.Join(dir, "root.pem"), now)
			middle.Revoke(filepath.Join(dir, "middle.pem"), now, bad)
		},
		"only the last": func(dir string) { middle.Revoke(filepath.Join(dir, "middle.pem"), now, bad) },
		"old": func(dir string) {
			root.Revoke(filepath.Join(dir, "root.pem"), now)
			middle.Revoke(filepath.Join(dir, "middle.pem"), now.Add(-2*time.Hour), bad)
		},
		"same name, other CA": func(dir string) {
			root.Revoke(filepath.Join(dir, "root.pem"), now)
			servertest.NewAuthority(t, "middle").Revoke(filepath.Join(dir, "middle.pem"), now, good, bad)
		},
		"middle revoked": func(dir string) {
			root.Revoke(filepath.Join(dir, "root.pem"), now, middle.File)
			middle.Revoke(filepath.Join(dir, "middle.pem"), now, bad)
		},
	}
	for _, c := range []struct {
		mode, lists string
		good, bad   bool // whether each certificate is accepted
	}{
		{"false", "both", true, true},
		{"true", "both", true, false},
		{"peer", "both", true, false},
		{"best_effort", "both", true, false},
		{"true", "only the last", false, false},
		{"peer", "only the last", true, false},
		{"best_effort", "only the last", true, false},
		{"true", "none", false, false},
		{"best_effort", "none", true, true},
		{"peer", "old", false, false},
		{"best_effort", "old", true, false},
		{"peer", "same name, other CA", false, false},
		{"best_effort", "same name, other CA", true, true},
		{"true", "middle revoked", false, false},
		{"peer", "middle revoked", true, false},
	} {
		dir := t.TempDir()
		lists[c.lists](dir)
		for _, trusted := range []string{root.File, bundle} { // listing an intermediate CA does not exempt it
			o := server.TLS{VerifyPeer: true, RequirePeer: true, Depth: 1, Revocation: c.mode,
				RevocationDirs: []string{dir}, CAFile: trusted}
			o.CertFile, o.KeyFile = root.Issue("server", x509.Certificate{})
			s := start(t, server.Options{TLS: o, Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}}})
			for _, who := range []struct {
				cert, key string
				in        bool
			}{{good, goodKey, c.good}, {bad, badKey, c.bad}} {
				if err := roundTrip(s.URL(), clientConfigWithCert(t, root, who.cert, who.key),
					false); (err == nil) != who.in {
					t.Errorf("%s, lists: %s, CAs: %s: %s: %v, want success %t", c.mode, c.lists,
						filepath.Base(trusted), filepath.Base(who.cert), err, who.in)
				}
			}
		}
	}
}

// TestNewCRLTakesEffect checks that a new CRL file applies to new connections without a reload.
func TestNewCRLTakesEffect(t *testing.T) {
	a, dir := servertest.NewAuthority(t, "root"), t.TempDir()
	cert, key := a.Issue("client", x509.Certificate{})
	s := startWithTLS(t, a, server.Options{TLS: server.TLS{VerifyPeer: true, Revocation: "best_effort",
		RevocationDirs: []string{dir}}})
	if err := roundTrip(s.URL(), clientConfigWithCert(t, a, cert, key), false); err != nil {
		t.Error(err)
	}
	a.Revoke(filepath.Join(dir, "list.pem"), time.Now().Add(-time.Minute), cert)
	if err := roundTrip(s.URL(), clientConfigWithCert(t, a, cert, key), false); err == nil {
		t.Error("a revoked certificate was accepted")
	}
}

// TestCRLIsFetchedOnce checks that a CRL is fetched from the certificate's distribution point and
// cached for later clients.
func TestCRLIsFetchedOnce(t *testing.T) {
	a := servertest.NewAuthority(t, "root")
	list := filepath.Join(t.TempDir(), "list.pem")
	var asked atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		http.ServeFile(w, r, list)
	}))
	t.Cleanup(web.Close)
	template := x509.Certificate{CRLDistributionPoints: []string{"ldap://nowhere/", web.URL + "/list"}}
	good, goodKey := a.Issue("good", template)
	bad, badKey := a.Issue("bad", template)
	a.Revoke(list, time.Now().Add(-time.Minute), bad)
	o := server.TLS{VerifyPeer: true, RequirePeer: true, Revocation: "true", RevocationFetch: time.Minute}
	s := startWithTLS(t, a, server.Options{TLS: o})
	for range 2 {
		if err := roundTrip(s.URL(), clientConfigWithCert(t, a, good, goodKey), false); err != nil {
			t.Error(err)
		}
		if err := roundTrip(s.URL(), clientConfigWithCert(t, a, bad, badKey), false); err == nil {
			t.Error("a revoked certificate was accepted")
		}
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("the list was fetched %d times", n)
	}
	o.RevocationFetch = 0
	if err := roundTrip(startWithTLS(t, a, server.Options{TLS: o}).URL(), clientConfigWithCert(t, a, good, goodKey),
		false); err == nil {
		t.Error("a certificate was accepted without a CRL")
	}
}

// clientConfigWithCert returns a client configuration that presents the given certificate.
func clientConfigWithCert(t *testing.T, a *servertest.Authority, certFile, keyFile string) *tls.Config {
	t.Helper()
	cert, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{RootCAs: a.Pool(), Certificates: []tls.Certificate{cert}}
}

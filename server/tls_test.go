package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// startWithTLS starts a node with a TLS listener whose certificate is signed by a.
func startWithTLS(t *testing.T, a *servertest.Authority, o server.Options) *server.Server {
	t.Helper()
	o.Listeners = append(o.Listeners, server.Listener{Addr: "127.0.0.1:0", TLS: true})
	o.TLS.CertFile, o.TLS.KeyFile = a.Issue("server", x509.Certificate{})
	o.TLS.CAFile = a.File
	return start(t, o)
}

// clientTLSConfig returns a client configuration that trusts a. If issuer is not nil, the client
// presents a certificate from issuer.
func clientTLSConfig(t *testing.T, a, issuer *servertest.Authority, c x509.Certificate) *tls.Config {
	t.Helper()
	o := &tls.Config{RootCAs: a.Pool()}
	if issuer != nil {
		cert, err := tls.LoadX509KeyPair(issuer.Issue("client", c))
		if err != nil {
			t.Fatal(err)
		}
		// By default the client would withhold a certificate from a CA that the server does not
		// list.
		o.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	}
	return o
}

// roundTrip logs in and declares a queue.
func roundTrip(url string, o *tls.Config, external bool) error {
	config := amqp091.Config{TLSClientConfig: o, Heartbeat: time.Minute}
	if external {
		config.SASL = []amqp091.Authentication{&amqp091.ExternalAuth{}}
	}
	c, err := amqp091.DialConfig(url, config)
	if err != nil {
		return err
	}
	defer c.Close()
	ch, err := c.Channel()
	if err != nil {
		return err
	}
	if _, err = ch.QueueDeclare("", false, true, true, false, nil); err != nil {
		return err
	}
	return c.Close()
}

func TestTLS(t *testing.T) {
	a, untrusted := servertest.NewAuthority(t, "ca"), servertest.NewAuthority(t, "stranger")
	middle := a.Intermediate("middle")
	deep := middle.Intermediate("deep")
	old := x509.Certificate{NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(-time.Hour)}
	verify := server.TLS{VerifyPeer: true, Depth: 1}
	require := server.TLS{VerifyPeer: true, RequirePeer: true, Depth: 1}
	cases := []struct {
		name   string
		o      server.TLS
		client *tls.Config
		ok     bool
	}{
		{"no certificate requested", server.TLS{}, clientTLSConfig(t, a, nil, x509.Certificate{}), true},
		{"unrequested certificate", server.TLS{}, clientTLSConfig(t, a, untrusted, x509.Certificate{}), true},
		{"optional certificate missing", verify, clientTLSConfig(t, a, nil, x509.Certificate{}), true},
		{"optional certificate untrusted", verify, clientTLSConfig(t, a, untrusted, x509.Certificate{}), false},
		{"required certificate missing", require, clientTLSConfig(t, a, nil, x509.Certificate{}), false},
		{"valid certificate", require, clientTLSConfig(t, a, a, x509.Certificate{}), true},
		{"untrusted certificate", require, clientTLSConfig(t, a, untrusted, x509.Certificate{}), false},
		{"expired certificate", require, clientTLSConfig(t, a, a, old), false},
		{"one intermediate", require, clientTLSConfig(t, a, middle, x509.Certificate{}), true},
		{"one intermediate too many", server.TLS{VerifyPeer: true, RequirePeer: true},
			clientTLSConfig(t, a, middle, x509.Certificate{}), false},
		{"two intermediates", server.TLS{VerifyPeer: true, RequirePeer: true, Depth: 2},
			clientTLSConfig(t, a, deep, x509.Certificate{}), true},
		{"two intermediates too many", require, clientTLSConfig(t, a, deep, x509.Certificate{}), false},
		{"untrusted server", server.TLS{}, clientTLSConfig(t, untrusted, nil, x509.Certificate{}), false},
		{"TLS 1.2 with one suite", server.TLS{MaxVersion: tls.VersionTLS12,
			Ciphers: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}},
			&tls.Config{RootCAs: a.Pool(), CipherSuites: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}}, true},
		{"another suite", server.TLS{MaxVersion: tls.VersionTLS12,
			Ciphers: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}},
			&tls.Config{RootCAs: a.Pool(), CipherSuites: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256}}, false},
		{"TLS 1.2 where 1.3 is needed", server.TLS{MinVersion: tls.VersionTLS13},
			&tls.Config{RootCAs: a.Pool(), MaxVersion: tls.VersionTLS12}, false},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := startWithTLS(t, a, server.Options{TLS: c.o})
			if !strings.HasPrefix(s.URL(), "amqps://") {
				t.Errorf("the URL is %s", s.URL())
			}
			if err := roundTrip(s.URL(), c.client, false); (err == nil) != c.ok {
				t.Errorf("%v, want success %t", err, c.ok)
			}
		})
	}
}

// TestIntermediatesAreSent checks RabbitMQ's usual three files: a leaf certificate, its key, and a
// CA bundle with the intermediates. They must suffice for clients that have only the root.
func TestIntermediatesAreSent(t *testing.T) {
	root := servertest.NewAuthority(t, "root")
	deep := root.Intermediate("middle").Intermediate("deep")
	read := func(name string) []byte {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	write := func(name string, text []byte) string {
		name = filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	cert, key := deep.Issue("server", x509.Certificate{})
	leaf, _ := pem.Decode(read(cert))
	alone := write("leaf.pem", pem.EncodeToMemory(leaf))
	bundle := write("bundle.pem", slices.Concat(read(servertest.NewAuthority(t, "stranger").File), read(root.File),
		read(deep.File)))
	for _, c := range []struct {
		cert, authorities string
		sent              int // certificates sent; 0 means that the client rejects the chain
	}{{alone, bundle, 3}, {cert, bundle, 3}, {cert, "", 3}, {alone, root.File, 0}, {alone, "", 0}} {
		s := start(t, server.Options{Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}},
			TLS: server.TLS{CertFile: c.cert, KeyFile: key, CAFile: c.authorities}})
		sent := 0
		err := roundTrip(s.URL(), &tls.Config{RootCAs: root.Pool(),
			VerifyConnection: func(s tls.ConnectionState) error { sent = len(s.PeerCertificates); return nil }}, false)
		if sent != c.sent || (err == nil) != (c.sent > 0) {
			t.Errorf("%s with %q: %d certificates, %v, want %d", c.cert, c.authorities, sent, err, c.sent)
		}
	}
}

// TestExternalLogin checks that SASL EXTERNAL logs in the user named in the client certificate.
func TestExternalLogin(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	uri, err := url.Parse("spiffe://x/alice")
	if err != nil {
		t.Fatal(err)
	}
	alice := x509.Certificate{Subject: pkix.Name{CommonName: "alice", Organization: []string{"Test, Inc"},
		Country: []string{"DE"}},
		DNSNames: []string{"one", "two"}, EmailAddresses: []string{"alice@x"}, URIs: []*url.URL{uri},
		IPAddresses: []net.IP{net.IPv4(10, 0, 0, 1)}}
	for _, c := range []struct {
		name   string
		how    frontend.CertificateName
		user   string
		client x509.Certificate
		code   int
	}{
		{"distinguished name", frontend.CertificateName{}, `CN=alice,O=Test\, Inc,C=DE`, alice, 0},
		{"common name", frontend.CertificateName{From: "common_name"}, "alice", alice, 0},
		{"first DNS name", frontend.CertificateName{From: "subject_alternative_name"}, "one", alice, 0},
		{"second DNS name", frontend.CertificateName{From: "subject_alternative_name", SANIndex: 1}, "two", alice, 0},
		{"no third DNS name", frontend.CertificateName{From: "subject_alternative_name", SANIndex: 2}, "two", alice,
			amqp091.AccessRefused},
		{"mail address", frontend.CertificateName{From: "subject_alternative_name", SANType: "email"}, "alice@x", alice, 0},
		{"URI", frontend.CertificateName{From: "subject_alternative_name", SANType: "uri"}, "spiffe://x/alice", alice, 0},
		{"IP address", frontend.CertificateName{From: "subject_alternative_name", SANType: "ip"}, "10.0.0.1", alice, 0},
		{"no such user", frontend.CertificateName{From: "common_name"}, "bob", alice, amqp091.AccessRefused},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := startWithTLS(t, a, server.Options{
				TLS:      server.TLS{VerifyPeer: true, Depth: 1},
				Protocol: amqp.Options{Mechanisms: []string{"PLAIN", "EXTERNAL"}, CertificateName: c.how},
				FirstBoot: broker.FirstBoot{Users: []broker.FirstUser{{Name: c.user, Password: "x", Configure: ".*",
					Write: ".*", Read: ".*"}}},
			})
			if err := roundTrip(s.URL(), clientTLSConfig(t, a, a, c.client), true); client.ReplyCode(err) != c.code ||
				c.code == 0 && err != nil {
				t.Errorf("%v, want code %d", err, c.code)
			}
			if err := roundTrip(s.URL(), clientTLSConfig(t, a, nil, x509.Certificate{}),
				true); client.ReplyCode(err) != amqp091.AccessRefused {
				t.Errorf("without a certificate: %v, want 403", err)
			}
		})
	}
}

func TestExternalIsNotOfferedWithoutTLS(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	s := startWithTLS(t, a, server.Options{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}},
		Protocol: amqp.Options{Mechanisms: []string{"EXTERNAL", "PLAIN"}}})
	if err := roundTrip(s.URL(), nil, true); !errors.Is(err, amqp091.ErrSASL) {
		t.Errorf("EXTERNAL without TLS: %v, want %v", err, amqp091.ErrSASL)
	}
	if err := roundTrip(s.URL(), nil, false); err != nil {
		t.Errorf("PLAIN without TLS: %v", err)
	}
	if err := roundTrip("amqps://guest:guest@"+s.Addrs("amqp")[1]+"/", clientTLSConfig(t, a, nil, x509.Certificate{}),
		false); err != nil {
		t.Errorf("PLAIN over TLS: %v", err)
	}
}

// TestRenewedCertificate checks that a renewed certificate is used without a call of Reload.
func TestRenewedCertificate(t *testing.T) {
	first, second := servertest.NewAuthority(t, "first"), servertest.NewAuthority(t, "second")
	cert, key := first.Issue("server", x509.Certificate{})
	s := start(t, server.Options{Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}},
		TLS: server.TLS{CertFile: cert, KeyFile: key}})
	newCert, newKey := second.Issue("server", x509.Certificate{})
	for _, step := range []struct {
		file, by string
		shown    *servertest.Authority
	}{{"", "", first}, {cert, newCert, first}, {key, newKey, second}, {cert, key, second}} {
		// The new certificate is used only once both files have been replaced.
		if step.file != "" {
			text, err := os.ReadFile(step.by)
			if err == nil {
				err = os.WriteFile(step.file, text, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := roundTrip(s.URL(), &tls.Config{RootCAs: step.shown.Pool()}, false); err != nil {
			t.Errorf("after %s: %v", step.file, err)
		}
	}
}

// TestReload checks that new handshakes use the new certificate, that existing connections stay
// open, and that invalid files change nothing.
func TestReload(t *testing.T) {
	first, second := servertest.NewAuthority(t, "first"), servertest.NewAuthority(t, "second")
	cert, key := first.Issue("server", x509.Certificate{})
	s := start(t, server.Options{Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}},
		TLS: server.TLS{CertFile: cert, KeyFile: key}})
	open, err := amqp091.DialTLS(s.URL(), &tls.Config{RootCAs: first.Pool()})
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	replace := func(file, by string) {
		t.Helper()
		text, err := os.ReadFile(by)
		if err == nil {
			err = os.WriteFile(file, text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	newCert, newKey := second.Issue("server", x509.Certificate{})
	replace(cert, newCert)
	if err := s.Reload(t.Context()); err == nil {
		t.Error("Reload accepted a certificate that does not match the key")
	}
	if err := roundTrip(s.URL(), &tls.Config{RootCAs: first.Pool()}, false); err != nil {
		t.Errorf("after a reload that failed: %v", err)
	}
	replace(key, newKey)
	if err := s.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := roundTrip(s.URL(), &tls.Config{RootCAs: second.Pool()}, false); err != nil {
		t.Errorf("with the new certificate: %v", err)
	}
	if err := roundTrip(s.URL(), &tls.Config{RootCAs: first.Pool()}, false); err == nil {
		t.Error("the old certificate is still served")
	}
	if _, err := open.Channel(); err != nil {
		t.Errorf("existing connection: %v", err)
	}
}

func TestInvalidTLSFilesFailStartup(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("server", x509.Certificate{})
	for name, o := range map[string]server.TLS{
		"no certificate":  {CertFile: cert + ".none", KeyFile: key},
		"no key":          {CertFile: cert, KeyFile: key + ".none"},
		"invalid key":     {CertFile: cert, KeyFile: cert},
		"no CA file":      {CertFile: cert, KeyFile: key, VerifyPeer: true, CAFile: cert + ".none"},
		"invalid CA file": {CertFile: cert, KeyFile: key, VerifyPeer: true, CAFile: key},
	} {
		if s, err := server.Start(t.Context(),
			server.Options{TLS: o, Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}}}); err == nil {
			s.Shutdown(t.Context())
			t.Errorf("%s: started", name)
		}
	}
	if err := start(t, server.Options{}).Reload(t.Context()); err != nil {
		t.Errorf("a reload without TLS: %v", err)
	}
}

// TestBadClientsDoNotBlockTLSListener checks that silent and plaintext clients are disconnected and
// do not delay others.
func TestBadClientsDoNotBlockTLSListener(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	send := func(s *server.Server, text string) net.Conn {
		c, err := net.Dial("tcp", s.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		if _, err := io.WriteString(c, text); err != nil {
			t.Fatal(err)
		}
		return c
	}
	// The timeout has a node of its own, so that it cannot end the valid client's handshake on a busy machine.
	s := startWithTLS(t, a, server.Options{Protocol: amqp.Options{TLSTimeout: time.Hour}})
	impatient := startWithTLS(t, a, server.Options{Protocol: amqp.Options{TLSTimeout: 10 * time.Millisecond},
		Sockets: server.Sockets{Linger: -1}}) // a reset could make the dial fail
	send(s, "")
	plaintext := send(s, "AMQP\x00\x00\x09\x01")
	if err := roundTrip(s.URL(), clientTLSConfig(t, a, nil, x509.Certificate{}), false); err != nil {
		t.Error(err)
	}
	for _, c := range []net.Conn{plaintext, send(impatient, "")} {
		c.SetDeadline(time.Now().Add(testkit.WaitLimit))
		if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the socket stays open")
		}
	}
}

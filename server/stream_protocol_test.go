package server_test

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

var anyLoopbackPort = []server.Listener{{Addr: "127.0.0.1:0"}}

// openStream connects to addr and logs in as guest. If config is not nil, it uses TLS and logs in with
// the client certificate.
func openStream(t *testing.T, addr string, config *tls.Config) (*streamtest.Client, error) {
	t.Helper()
	nc, err := testkit.Dial(addr)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = nc.Close() })
	c, user := &streamtest.Client{Conn: nc}, "guest"
	if config != nil {
		config.ServerName = "localhost"
		c.Conn, user = tls.Client(nc, config), ""
	}
	return c, c.Open(user, user, "/")
}

func mustOpenStream(t *testing.T, addr string) *streamtest.Client {
	t.Helper()
	c, err := openStream(t, addr, nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func healthStatus(t *testing.T, s *server.Server, check string) int {
	t.Helper()
	resp, _ := fetch(t, http.DefaultClient, "GET", "http://"+s.HTTPAddr()+"/api/health/checks/"+check, true, nil)
	return resp.StatusCode
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

func TestServertestServesStreams(t *testing.T) {
	if s := servertest.Start(t); s.StreamAddr()+s.StreamURL() != "" {
		t.Errorf("a stream listener without the option: %s", s.StreamURL())
	}
	s := servertest.Start(t, servertest.Options{Stream: "127.0.0.1:0"})
	c := mustOpenStream(t, s.StreamAddr())
	defer c.Close()
	if want := "rabbitmq-stream://guest:guest@" + c.Advertised + "/%2f"; s.StreamURL() != want {
		t.Errorf("StreamURL is %s, want %s", s.StreamURL(), want)
	}
	err := cmp.Or(c.Call(streamtest.Create, "s", uint32(0)), c.Call(streamtest.DeclarePublisher, uint8(0), "", "s"),
		c.Publish("hello"), c.Subscribe("s"))
	if err != nil {
		t.Fatal(err)
	}
	if chunk, err := c.Chunk(); !strings.HasSuffix(chunk, "hello") {
		t.Errorf("received %q, %v", chunk, err)
	}
}

func TestStreamOptionsReachClients(t *testing.T) {
	for want, o := range map[string]server.Stream{
		"host:1":  {Listeners: []server.Listener{{Addr: ":0"}}, AdvertisedPort: 1},
		"lb:5552": {Listeners: anyLoopbackPort, AdvertisedHost: "lb", AdvertisedPort: 5552, AdvertisedTLSHost: "tls"},
	} {
		o.FrameMax, o.Heartbeat = 65536, 7*time.Second
		s := start(t, server.Options{NodeName: "n@host", Stream: o})
		c := mustOpenStream(t, "127.0.0.1:"+portOf(s.StreamAddr()))
		if c.Advertised != want || c.FrameMax != 65536 || c.Heartbeat != 7 {
			t.Errorf("address %s, frame size %d, heartbeat %d; want %s", c.Advertised, c.FrameMax, c.Heartbeat, want)
		}
		_ = c.Close()
	}
}

// TestStreamPortInUse also checks that an optional stream listener does not take the port of another
// listener of the same node.
func TestStreamPortInUse(t *testing.T) {
	addr := testkit.ReserveAddresses(t, 1)[0]
	o := server.Options{HTTP: addr, Stream: server.Stream{Listeners: []server.Listener{{Addr: addr}}}}
	_, err := server.Start(t.Context(), o)
	if e, ok := errors.AsType[*server.ListenError](err); !ok || e.Protocol != "stream" {
		t.Fatalf("got %v, want a ListenError for the stream listener", err)
	}
	o.Stream.Optional = true
	s := start(t, o)
	if status := healthStatus(t, s, "protocol-listener/stream"); s.StreamAddr() != "" || status != http.StatusServiceUnavailable {
		t.Errorf("listener %q, health status %d", s.StreamAddr(), status)
	}
	_, live := fetch(t, http.DefaultClient, "GET", "http://"+addr+"/api/leveret/watch?once=true", true, nil)
	if !strings.Contains(live, "stream clients cannot connect") {
		t.Errorf("no finding in %s", live)
	}
}

func TestStreamCanBeSwitched(t *testing.T) {
	addr := testkit.ReserveAddresses(t, 1)[0]
	s := start(t, server.Options{HTTP: "127.0.0.1:0",
		Stream: server.Stream{Listeners: []server.Listener{{Addr: addr}}, Disabled: true}})
	requireClosed := func(when string) {
		t.Helper()
		if _, err := openStream(t, addr, nil); err == nil {
			t.Fatalf("a client connects %s", when)
		}
	}
	requireClosed("before EnableStream")
	for name, c := range map[string]struct {
		stop  func()
		start func() error
	}{
		"disabled": {func() { testkit.Check(t, s.SwitchListeners(t.Context(), "rabbitmq_stream", false)) },
			func() error { return s.SwitchListeners(t.Context(), "rabbitmq_stream", true) }},
		"drained": {s.Drain, func() error { return s.Revive(t.Context()) }},
	} {
		if err := s.SwitchListeners(t.Context(), "rabbitmq_stream", true); err != nil {
			t.Fatal(err)
		}
		for _, check := range []string{"protocol-listener/stream", "port-listener/" + portOf(addr)} {
			if status := healthStatus(t, s, check); status != http.StatusOK {
				t.Errorf("%s: status %d", check, status)
			}
		}
		client := mustOpenStream(t, addr)
		c.stop()
		if !client.AwaitClose() {
			t.Errorf("%s: the connection stays open", name)
		}
		_ = client.Close()
		requireClosed("while the node is " + name)
		if err := c.start(); err != nil {
			t.Fatal(err)
		}
		_ = mustOpenStream(t, addr).Close()
	}

	testkit.Check(t, s.SwitchListeners(t.Context(), "rabbitmq_stream", false))
	s.Drain()
	if err := s.SwitchListeners(t.Context(), "rabbitmq_stream", true); err != nil {
		t.Fatal(err)
	}
	requireClosed("after EnableStream in maintenance mode")
	if err := s.Revive(t.Context()); err != nil {
		t.Fatal(err)
	}
	_ = mustOpenStream(t, addr).Close()
	if err := s.Shutdown(t.Context()); err != nil || s.SwitchListeners(t.Context(), "rabbitmq_stream", true) == nil {
		t.Errorf("EnableStream succeeds after Shutdown (%v)", err)
	}
}

// TestStreamOverTLS covers client certificates, revocation, the expiry check and a renewed certificate.
func TestStreamOverTLS(t *testing.T) {
	a, lists := servertest.NewAuthority(t, "ca"), t.TempDir()
	o := server.Options{HTTP: "127.0.0.1:0", Stream: server.Stream{Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}},
		TLS: server.TLS{CertFile: "missing.pem"}}}
	if err := server.Check(t.Context(), o); err == nil || !strings.Contains(err.Error(), "missing.pem") {
		t.Errorf("Check: %v, want an error about the certificate", err)
	}
	o.Stream.TLS = server.TLS{}
	o.TLS = server.TLS{CAFile: a.File, VerifyPeer: true, RequirePeer: true,
		Revocation: "peer", RevocationDirs: []string{lists}}
	o.TLS.CertFile, o.TLS.KeyFile = a.Issue("server", x509.Certificate{})
	o.Protocol.Mechanisms, o.Protocol.CertificateName.From = []string{"EXTERNAL"}, "common_name"
	guest := x509.Certificate{Subject: pkix.Name{CommonName: "guest"}}
	revoked, revokedKey := a.Issue("revoked", guest)
	a.Revoke(filepath.Join(lists, "ca.pem"), time.Now().Add(-time.Minute), revoked)
	s := start(t, o)

	for name, config := range map[string]*tls.Config{
		"no certificate": clientTLSConfig(t, a, nil, guest),
		"another CA":     clientTLSConfig(t, a, servertest.NewAuthority(t, "other"), guest),
		"unknown user":   clientTLSConfig(t, a, a, x509.Certificate{Subject: pkix.Name{CommonName: "unknown"}}),
		"revoked":        clientConfigWithCert(t, a, revoked, revokedKey),
	} {
		c, err := openStream(t, s.StreamAddr(), config)
		if _ = c.Close(); err == nil {
			t.Errorf("%s: the client has logged in", name)
		}
	}
	if status := healthStatus(t, s, "certificate-expiration/1/days"); status != http.StatusServiceUnavailable {
		t.Errorf("a certificate for one hour: status %d", status)
	}
	a.Issue("server", x509.Certificate{NotAfter: time.Now().AddDate(1, 0, 0)})
	if err := s.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	c, err := openStream(t, s.StreamAddr(), clientTLSConfig(t, a, a, guest))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	expiry := c.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].NotAfter
	if time.Until(expiry) < 24*time.Hour || c.Advertised != "localhost:"+portOf(s.StreamAddr()) ||
		!strings.HasPrefix(s.StreamURL(), "rabbitmq-stream+tls://") {
		t.Errorf("expiry %v, advertised address %s, URL %s", expiry, c.Advertised, s.StreamURL())
	}
	for _, check := range []string{"certificate-expiration/1/days", "protocol-listener/stream%2Fssl"} {
		if status := healthStatus(t, s, check); status != http.StatusOK {
			t.Errorf("%s: status %d", check, status)
		}
	}
}

// TestStreamConnectionLimit runs behind the PROXY protocol, whose address must survive the counting.
func TestStreamConnectionLimit(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0", LoopbackUsers: []string{},
		Proxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")},
		Stream:  server.Stream{Listeners: anyLoopbackPort, MaxConnections: 1, Sockets: server.Sockets{Proxy: true}}})
	open := func() (net.Conn, error) {
		nc, err := net.Dial("tcp", s.StreamAddr())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(nc, "PROXY TCP4 192.0.2.7 192.0.2.1 4000 5552\r\n") // an error fails Open too
		if err = (&streamtest.Client{Conn: nc}).Open("guest", "guest", "/"); err != nil {
			_ = nc.Close()
		}
		return nc, err
	}
	first, err := open()
	if err != nil {
		t.Fatal(err)
	}
	type row struct{ Name string }
	if rows := getJSON[[]row](t, s, "/api/connections"); !slices.Equal(rows, []row{{"192.0.2.7:4000 -> 192.0.2.1:5552"}}) {
		t.Errorf("connections: %v", rows)
	}
	if _, err := open(); err == nil {
		t.Fatal("a second connection was accepted")
	}
	_ = first.Close()
	await(t, "a new connection is accepted", func() bool {
		nc, err := open()
		return err == nil && nc.Close() == nil
	})
}

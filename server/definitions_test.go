package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

const definitions = `{"vhosts":[{"name":"shop"}],
	"users":[{"name":"alice","password":"s3cret","tags":"administrator"}],
	"permissions":[{"user":"alice","vhost":"shop","configure":".*","write":".*","read":".*"}],
	"queues":[{"name":"orders","vhost":"shop","durable":true,"auto_delete":false,"arguments":{}}]}`

// TestDefinitions checks that definitions are imported before the first client connects, that they
// replace the default user and virtual host, and that Reload imports new files.
func TestDefinitions(t *testing.T) {
	dir := t.TempDir()
	put := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put("10-shop", "\ufeff"+definitions) // no extension and a byte order mark, as some tools write
	put("README", "not a definition")
	// The leveret command always sets FirstBoot, so the definitions must override it.
	guest := broker.FirstUser{Name: "guest", Password: "guest", Tags: []string{"administrator"}, Configure: ".*",
		Write: ".*", Read: ".*"}
	s := start(t, server.Options{DataDir: t.TempDir(), Definitions: dir, LoopbackUsers: []string{},
		FirstBoot: broker.FirstBoot{VHost: "/", Users: []broker.FirstUser{guest}}})
	shop := "amqp://alice:s3cret@" + s.Addr() + "/shop"
	ch := client.Open(t, shop)
	if _, err := ch.QueueDeclarePassive("orders", true, false, false, false, nil); err != nil {
		t.Error(err)
	}
	if err := login(s.URL()); client.ReplyCode(err) != amqp091.AccessRefused {
		t.Errorf("guest: %v, want 403", err)
	}
	put("20.json", `{"users":[{"name":"bob","password":"b","tags":""}],"permissions":[{"user":"bob","vhost":"shop","configure":"","write":"","read":""}]}`)
	if err := s.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := login("amqp://bob:b@" + s.Addr() + "/shop"); err != nil {
		t.Errorf("after the reload: %v", err)
	}
	put("30.json", `{"users":[{}]}`)
	if err := s.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "30.json") {
		t.Errorf("a reload of a bad file: %v", err)
	}
}

func TestInvalidDefinitionsFailStartup(t *testing.T) {
	file := filepath.Join(t.TempDir(), "x.json")
	if err := os.WriteFile(file, []byte("[}"), 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		file:           "x.json",
		file + ".none": "load_definitions invalid, file does not exist or cannot be read by the node",
	} {
		if s, err := server.Start(t.Context(), server.Options{Definitions: path}); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", path, err, want)
			if s != nil {
				s.Shutdown(t.Context())
			}
		}
	}
}

// TestRemoteDefinitions fetches definitions from a server that requires a client certificate.
func TestRemoteDefinitions(t *testing.T) {
	a := servertest.NewAuthority(t, "root")
	var asked atomic.Int32
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asked.Add(1); r.URL.Path != "/shop" || len(r.TLS.PeerCertificates) == 0 {
			http.NotFound(w, r)
			return
		}
		_, _ = io.WriteString(w, "\ufeff"+definitions)
	}))
	cert, err := tls.LoadX509KeyPair(a.Issue("web", x509.Certificate{}))
	if err != nil {
		t.Fatal(err)
	}
	web.TLS = &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.VerifyClientCertIfGiven,
		ClientCAs: a.Pool()}
	web.Config.ErrorLog = log.New(io.Discard, "", 0) // some handshakes are meant to fail
	web.StartTLS()
	t.Cleanup(web.Close)

	good := server.RemoteDefinitions{URL: web.URL + "/shop?token=s3cret", CAFile: a.File}
	good.CertFile, good.KeyFile = a.Issue("node", x509.Certificate{})
	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { logFile.Close() })
	s := start(t, server.Options{Web: server.Web{Definitions: good},
		Logger: slog.New(slog.NewTextHandler(logFile, nil))})
	if text, _ := os.ReadFile(logFile.Name()); strings.Contains(string(text), "s3cret") ||
		!strings.Contains(string(text), "/shop?token=") {
		t.Errorf("the log must name the URL without its token:\n%s", text)
	}
	if err := login("amqp://alice:s3cret@" + s.Addr() + "/shop"); err != nil {
		t.Error(err)
	}
	if err := login(s.URL()); client.ReplyCode(err) != amqp091.AccessRefused {
		t.Errorf("guest: %v, want 403", err)
	}

	unknown, absent, anonymous, outdated := good, good, good, good
	outdated.Limits = &server.TLS{MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}
	unknown.CAFile = ""
	absent.URL = "https://alice:s3cret@" + strings.TrimPrefix(web.URL, "https://") + "/none"
	anonymous.CertFile = ""
	for want, r := range map[string]server.RemoteDefinitions{
		"definitions.tls.cacertfile":          unknown,
		"/none returned 404":                  absent,
		"/shop?token=[redacted] returned 404": anonymous,
		"protocol version":                    outdated,
	} {
		o := server.Options{Web: server.Web{Definitions: r}}
		if s, err := server.Start(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "s3cret") {
			t.Errorf("got %v, want %s", err, want)
			if err == nil {
				_ = s.Shutdown(t.Context())
			}
		}
	}
	unknown.Unverified = true
	start(t, server.Options{Web: server.Web{Definitions: unknown}})

	before := asked.Load()
	if err := server.Check(t.Context(), server.Options{Web: server.Web{Definitions: good}}); err != nil ||
		asked.Load() != before {
		t.Errorf("Check returned %v and sent %d requests, want nil and 0", err, asked.Load()-before)
	}
	good.CAFile = "/none"
	if err := server.Check(t.Context(), server.Options{Web: server.Web{Definitions: good}}); err == nil {
		t.Error("Check accepted a missing CA file")
	}
}

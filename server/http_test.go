package server_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// fetch sends an HTTP request, as guest if login is set.
func fetch(t *testing.T, c *http.Client, method, url string, login bool, headers map[string]string) (*http.Response,
	string) {
	t.Helper()
	api := apitest.Client{HTTP: c}
	if login {
		api = api.As("guest", "guest")
	}
	for name, value := range headers {
		api = api.With(name, value)
	}
	r := api.Send(t, method, url, "")
	return r.Response, r.Text
}

// TestHTTPS checks that the API is served over TLS, lists its listener, reports the certificate's
// expiry and can be reloaded.
func TestHTTPS(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("web", x509.Certificate{NotAfter: time.Now().Add(20 * 24 * time.Hour)})
	s := start(t, server.Options{Web: server.Web{HTTPS: "127.0.0.1:0",
		HTTPSCertificate: server.TLS{CertFile: cert, KeyFile: key}}})
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: a.Pool()}}}
	t.Cleanup(c.CloseIdleConnections)
	url := "https://" + s.HTTPSAddr()
	resp, body := fetch(t, c, "GET", url+"/api/overview", true, nil)
	var o struct {
		Listeners []struct{ Protocol string }
	}
	if err := json.Unmarshal([]byte(body), &o); err != nil || resp.StatusCode != 200 || len(o.Listeners) != 2 ||
		o.Listeners[1].Protocol != "https" {
		t.Errorf("status %d, %v, listeners %+v", resp.StatusCode, err, o.Listeners)
	}
	for path, want := range map[string]int{"1/weeks": 200, "1/months": 503} {
		if resp, body := fetch(t, c, "GET", url+"/api/health/checks/certificate-expiration/"+path, true,
			nil); resp.StatusCode != want {
			t.Errorf("%s: status %d, want %d: %s", path, resp.StatusCode, want, body)
		}
	}
	if err := s.Reload(t.Context()); err != nil {
		t.Error(err)
	}
	if s.HTTPAddr() != "" || s.MetricsAddr() != "" {
		t.Error("plain HTTP listeners are open but were not configured")
	}
}

// TestSessionCookieIsSecureAndScoped checks that the UI's session cookie is limited to TLS and to
// the API's path.
func TestSessionCookieIsSecureAndScoped(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("web", x509.Certificate{})
	s := start(t, server.Options{Web: server.Web{HTTPS: "127.0.0.1:0",
		HTTPSCertificate: server.TLS{CertFile: cert, KeyFile: key}, API: mgmt.Settings{PathPrefix: "/p/"}}})
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: a.Pool()}}}
	t.Cleanup(c.CloseIdleConnections)
	resp, err := c.Post("https://"+s.HTTPSAddr()+"/p/api/leveret/session", "application/json",
		strings.NewReader(`{"username":"guest","password":"guest"}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if k := resp.Cookies(); resp.StatusCode != 200 || len(k) != 1 || k[0].Path != "/p/api" || !k[0].Secure {
		t.Errorf("status %d, cookies %v", resp.StatusCode, k)
	}
}

// TestWebSettings checks the path prefix, custom headers, CORS and authentication for metrics.
func TestWebSettings(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0", Metrics: "127.0.0.1:0", Web: server.Web{
		API: mgmt.Settings{PathPrefix: "/rabbit/",
			Headers:     map[string]string{"x-frame-options": "DENY", "x-content-type-options": ""},
			CORSOrigins: []string{"https://ok.example"}, CORSMaxAge: time.Minute, MaxBody: 10},
		Metrics: mgmt.MetricsSettings{Path: "/m", PerObject: true, Login: true},
	}})
	c := http.DefaultClient
	api := "http://" + s.HTTPAddr()
	if resp, _ := fetch(t, c, "GET", api+"/api/whoami", true, nil); resp.StatusCode != 404 {
		t.Errorf("without the prefix: status %d", resp.StatusCode)
	}
	resp, _ := fetch(t, c, "GET", api+"/rabbit/api/vhosts/%2F", true, map[string]string{"Origin": "https://ok.example"})
	if resp.StatusCode != 200 || resp.Header.Get("X-Frame-Options") != "DENY" ||
		resp.Header.Get("X-Content-Type-Options") != "" ||
		resp.Header.Get("Access-Control-Allow-Origin") != "https://ok.example" {
		t.Errorf("status %d, headers %v", resp.StatusCode, resp.Header)
	}
	resp, _ = fetch(t, c, "GET", api+"/rabbit/api/whoami", true, map[string]string{"Origin": "https://bad.example"})
	if got := resp.Header.Get("Access-Control-Allow-Origin"); got != "" {
		t.Errorf("CORS allows an unlisted origin: %q", got)
	}
	resp, _ = fetch(t, c, "OPTIONS", api+"/rabbit/api/whoami", false,
		map[string]string{"Origin": "https://ok.example", "Access-Control-Request-Headers": "authorization"})
	if resp.StatusCode != 200 || resp.Header.Get("Access-Control-Allow-Headers") != "authorization" ||
		resp.Header.Get("Access-Control-Allow-Methods") != "HEAD, GET, OPTIONS" ||
		resp.Header.Get("Access-Control-Max-Age") != "60" {
		t.Errorf("preflight: status %d, %v", resp.StatusCode, resp.Header)
	}
	metrics := "http://" + s.MetricsAddr()
	if resp, _ := fetch(t, c, "GET", metrics+"/m", false, nil); resp.StatusCode != 401 {
		t.Errorf("metrics without login: status %d", resp.StatusCode)
	}
	conn, err := amqp091.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if resp, body := fetch(t, c, "GET", metrics+"/m", true, nil); resp.StatusCode != 200 ||
		!strings.Contains(body, "rabbitmq_connection_channels{") {
		t.Errorf("metrics per object: status %d, %.200s", resp.StatusCode, body)
	}
	if resp, _ := fetch(t, c, "GET", metrics+"/m/detailed", true, nil); resp.StatusCode != 200 {
		t.Errorf("detailed metrics: status %d", resp.StatusCode)
	}
}

// TestSecureConnectionIsShown checks that the API reports the negotiated TLS parameters and the
// client certificate.
func TestSecureConnectionIsShown(t *testing.T) {
	a := servertest.NewAuthority(t, "ca")
	s := startWithTLS(t, a, server.Options{HTTP: "127.0.0.1:0",
		TLS: server.TLS{VerifyPeer: true, Depth: 1, MinVersion: tls.VersionTLS13}})
	c, err := amqp091.DialTLS(s.URL(), clientTLSConfig(t, a, a, x509.Certificate{}))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_, body := fetch(t, http.DefaultClient, "GET", "http://"+s.HTTPAddr()+"/api/connections", true, nil)
	var all []map[string]any
	if err := json.Unmarshal([]byte(body), &all); err != nil || len(all) != 1 {
		t.Fatal(err, body)
	}
	v := all[0]
	if v["ssl"] != true || v["ssl_protocol"] != "tlsv1.3" || v["ssl_cipher"] == "" || v["ssl_hash"] == "" ||
		v["peer_cert_subject"] == nil || v["peer_cert_validity"] == nil {
		t.Errorf("%v", v)
	}
}

// TestRabbitmqadminDownload checks that the configured binary can be downloaded without a login,
// whole or by range. A program that embeds the broker must not serve its own binary by default.
func TestRabbitmqadminDownload(t *testing.T) {
	file := filepath.Join(t.TempDir(), "leveret")
	if err := os.WriteFile(file, []byte("\x7fELF and more"), 0o700); err != nil {
		t.Fatal(err)
	}
	s := start(t, server.Options{HTTP: "127.0.0.1:0",
		Web: server.Web{API: mgmt.Settings{PathPrefix: "/p", Program: file}}})
	for _, c := range []struct {
		method, path, part string
		status             int
		kind, body         string
	}{
		{"GET", "/p/cli", "", 200, "text/html; charset=utf-8", cliDownloadLink},
		{"GET", "/p/cli/", "", 200, "text/html; charset=utf-8", cliDownloadLink},
		{"GET", "/p/cli/index.html", "", 200, "text/html; charset=utf-8", cliDownloadLink},
		{"GET", "/p/cli/rabbitmqadmin", "", 200, "application/octet-stream", "\x7fELF and more"},
		{"GET", "/p/cli/rabbitmqadmin", "bytes=5-7", 206, "application/octet-stream", "and"},
		{"HEAD", "/p/cli/rabbitmqadmin", "", 200, "application/octet-stream", ""},
		{"POST", "/p/cli/rabbitmqadmin", "", 405, "", ""},
		{"OPTIONS", "/p/cli/", "", 200, "", ""},
		{"GET", "/p/cli/leveret", "", 404, "application/json", "Not Found"},
		{"GET", "/p/client", "", 404, "application/json", "Not Found"},
		{"GET", "/p/cli/../cli/rabbitmqadmin/x", "", 404, "application/json", "Not Found"},
	} {
		headers := map[string]string{"Accept": "text/html", "Accept-Encoding": "identity"}
		if c.part != "" {
			headers["Range"] = c.part
		}
		resp, body := fetch(t, http.DefaultClient, c.method, "http://"+s.HTTPAddr()+c.path, false, headers)
		if resp.StatusCode != c.status || resp.Header.Get("Content-Type") != c.kind || !strings.Contains(body, c.body) {
			t.Errorf("%s %s: status %d, %v, %.100q", c.method, c.path, resp.StatusCode, resp.Header, body)
		}
		if strings.HasSuffix(c.path, "/rabbitmqadmin") && c.status == 200 && resp.ContentLength != 13 {
			t.Errorf("%s %s: length %d", c.method, c.path, resp.ContentLength)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if resp, body := fetch(t, http.DefaultClient, "GET", "http://"+s.HTTPAddr()+"/p/cli/rabbitmqadmin", false,
		nil); resp.StatusCode != 404 || strings.Contains(body, "leveret") {
		t.Errorf("deleted binary: status %d, %s", resp.StatusCode, body)
	}
	s = start(t, server.Options{HTTP: "127.0.0.1:0"})
	if resp, _ := fetch(t, http.DefaultClient, "GET", "http://"+s.HTTPAddr()+"/cli/rabbitmqadmin", false,
		nil); resp.StatusCode != 404 {
		t.Errorf("no binary configured: status %d", resp.StatusCode)
	}
}

// cliDownloadLink is the link that the download page must contain.
const cliDownloadLink = `<a href="rabbitmqadmin" download>`

// TestRetentionIsShown checks that the overview reports the sample retention policies.
func TestRetentionIsShown(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0",
		Web: server.Web{API: mgmt.Settings{SampleEvery: time.Second, Retention: mgmt.Retention{
			Global: []mgmt.Span{{Age: time.Minute, Every: 5 * time.Second},
				{Age: time.Hour, Every: time.Minute}}, Detailed: []mgmt.Span{{Age: 10 * time.Minute,
				Every: time.Second}}}}}})
	_, body := fetch(t, http.DefaultClient, "GET", "http://"+s.HTTPAddr()+"/api/overview", true, nil)
	if want := `"sample_retention_policies":{"global":[60,3600],"basic":[60],"detailed":[600]}`; !strings.Contains(body, want) {
		t.Errorf("lacks %s: %s", want, body)
	}
}

// TestEffectiveConfig checks that the API returns the configured settings, and requires a login for
// them.
func TestEffectiveConfig(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0",
		Web: server.Web{API: mgmt.Settings{Effective: []mgmt.Configured{{Key: "heartbeat", Value: "5",
			Origin: "f:1"}}}}})
	url := "http://" + s.HTTPAddr() + "/api/config/effective"
	if _, body := fetch(t, http.DefaultClient, "GET", url, true,
		nil); body != `[{"key":"heartbeat","value":"5","origin":"f:1"}]` {
		t.Error(body)
	}
	if resp, _ := fetch(t, http.DefaultClient, "GET", url, false, nil); resp.StatusCode != 401 {
		t.Errorf("without login: status %d", resp.StatusCode)
	}
}

// TestMechanismsAreShown checks that the API lists the SASL mechanisms that AMQP clients are
// offered.
func TestMechanismsAreShown(t *testing.T) {
	off := amqp.Anonymous{Off: true}
	for want, o := range map[string]server.Options{
		"AMQPLAIN PLAIN":           {Compatibility: "3.13"},
		"AMQPLAIN PLAIN ANONYMOUS": {Compatibility: "4.3"},
		"PLAIN AMQPLAIN": {Compatibility: "4.3",
			Protocol: amqp.Options{Mechanisms: []string{"PLAIN", "ANONYMOUS", "AMQPLAIN"}, Anonymous: off}},
	} {
		o.HTTP = "127.0.0.1:0"
		s := start(t, o)
		_, body := fetch(t, http.DefaultClient, "GET", "http://"+s.HTTPAddr()+"/api/nodes", true, nil)
		var nodes []struct {
			Mechanisms []struct{ Name string } `json:"auth_mechanisms"`
		}
		if err := json.Unmarshal([]byte(body), &nodes); err != nil || len(nodes) != 1 {
			t.Fatalf("%v: %s", err, body)
		}
		var got []string
		for _, m := range nodes[0].Mechanisms {
			got = append(got, m.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%v, want %s", got, want)
		}
	}
}

// TestUIAddressIsLogged checks that the log contains a working URL of the management UI.
func TestUIAddressIsLogged(t *testing.T) {
	var log strings.Builder // written only before Start returns
	logger := slog.New(slog.NewTextHandler(&log, nil))
	start(t, server.Options{HTTP: "127.0.0.1:0", Logger: logger,
		Web: server.Web{API: mgmt.Settings{PathPrefix: "broker"}}})
	_, rest, ok := strings.Cut(log.String(), "Management UI is available at ")
	address, _, _ := strings.Cut(rest, `"`)
	if !ok || !strings.HasSuffix(address, "/broker/") {
		t.Fatalf("log: %s", log.String())
	}
	if r, body := fetch(t, http.DefaultClient, "GET", address, false, nil); r.StatusCode != http.StatusOK ||
		!strings.Contains(body, "<title>") {
		t.Errorf("%s returned %s: %s", address, r.Status, body)
	}
}

func TestAPIServesStartupLog(t *testing.T) {
	s := start(t, server.Options{HTTP: "127.0.0.1:0", Logger: slog.New(slog.NewTextHandler(io.Discard, nil))})
	resp := apitest.Guest(s.HTTPAddr()).Open(t, "GET", "leveret/logs", "")
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if strings.Contains(lines.Text(), `"text":"Ready to start client connection listeners"`) {
			return
		}
	}
	t.Error("the log ended without the startup line:", lines.Err())
}

package browser

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"

	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// webClients holds MQTT.js, stomp.js and their scenarios, which test/clients runs in Node.js.
const webClients = "../clients/node-messaging"

const webClientsPage = `<!doctype html><link rel="icon" href="data:,">
<script src="node_modules/mqtt/dist/mqtt.min.js"></script>
<script src="node_modules/@stomp/stompjs/bundles/stomp.umd.min.js"></script>`

// serveWebClients starts a web application that has both clients, and returns its origin.
func serveWebClients(t *testing.T) string {
	if _, err := os.Stat(webClients + "/node_modules/mqtt"); err != nil {
		t.Fatalf("%v; run test/setup.sh", err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", http.FileServer(http.Dir(webClients)))
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, webClientsPage) })
	app := httptest.NewServer(mux)
	t.Cleanup(app.Close)
	return app.URL
}

// runScript runs the body of an async function, and returns its result as a string.
func (p *page) runScript(format string, args ...any) string {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	result, err := chromedp.Run(ctx, chromedp.Evaluate[string](
		"(async () => {"+fmt.Sprintf(format, args...)+"})().then(String)", chromedp.EvalAwaitPromise))
	if err != nil {
		p.t.Fatalf("%v\nbrowser errors: %q", err, p.unexpectedErrors())
	}
	return result
}

// TestWebSocketClients runs MQTT.js and stomp.js in a page of an allowed origin, with and without TLS, and checks that
// a page of another origin cannot connect, although it knows the password.
//
//tier:full
func TestWebSocketClients(t *testing.T) {
	t.Parallel()
	allowed, other := serveWebClients(t), serveWebClients(t)
	w := server.WebSocket{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}, {Addr: "127.0.0.1:0", TLS: true}},
		Sockets: server.Sockets{Linger: -1}, AllowOrigins: []string{allowed}}
	w.TLS.CertFile, w.TLS.KeyFile = servertest.NewAuthority(t, "ca").Issue("server", x509.Certificate{})
	n := &node{t: t, options: server.Options{WebMQTT: w, WebSTOMP: w}}
	n.options.Protocol.SilentClose = -1 // do not delay the refused logins
	var err error
	if n.server, err = server.Start(t.Context(), n.options); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.stop)

	p, foreign := openTab(t, allowed), openTab(t, other)
	if _, err := chromedp.Call(p.ctx, security.SetIgnoreCertificateErrors, // the browser does not know the test's CA
		security.SetIgnoreCertificateErrorsParams{Ignore: true}); err != nil {
		t.Fatal(err)
	}
	foreign.allowError("Unexpected response code: 403")
	for _, c := range []struct {
		protocol, library, scenarios string
		addrs                        []string
	}{{"mqtt", "mqtt", "8", n.server.Addrs("http/web-mqtt")}, {"stomp", "StompJs", "6", n.server.Addrs("http/web-stomp")}} {
		prelude := func(url string) string {
			return fmt.Sprintf(`const { connect, scenarios } = await import("./%s-scenarios.js")
				const dial = options => connect(%s, %q, options)`, c.protocol, c.library, url)
		}
		plain := "ws://" + c.addrs[0] + "/ws"
		for _, url := range []string{plain, "wss://" + c.addrs[1] + "/ws"} {
			if passed := p.runScript(`%s
				for (const scenario of Object.values(scenarios)) await scenario(dial)
				return Object.keys(scenarios).length`, prelude(url)); passed != c.scenarios {
				t.Errorf("%s at %s: %s scenarios passed, want %s", c.protocol, url, passed, c.scenarios)
			}
		}
		if got := foreign.runScript(`%s
			return dial().then(() => "connected", () => "refused")`, prelude(plain)); got != "refused" {
			t.Errorf("%s from another origin: %s", c.protocol, got)
		}
	}
}

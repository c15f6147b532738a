package browser

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// TestBrowserExample chats between two tabs of examples/browser, with the default origin check.
func TestBrowserExample(t *testing.T) {
	t.Parallel()
	dir, err := filepath.Abs("../../examples/browser")
	if err != nil {
		t.Fatal(err)
	}
	app := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(app.Close)
	port := testkit.ReservePort(t)
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--enable", "web-stomp"}, Environ: []string{
		"LEVERET_WEB_STOMP__TCP__IP=127.0.0.1", "LEVERET_WEB_STOMP__TCP__PORT=" + port, "LEVERET_STOMP__LISTENERS__TCP=none"}})

	reader := openTab(t, app.URL+"?port="+port)
	reader.see("Connected.")
	for _, text := range []string{"grüße", "<b>text</b>"} {
		writer := openTab(t, app.URL+"?port="+port)
		writer.see("Connected.")
		writer.fill("Message", text)
		writer.click("Send")
		reader.see(text)
		if out, err := harness.Command(t, "doctor", "--data-dir", b.Dir()).CombinedOutput(); err != nil {
			t.Errorf("doctor: %v\n%s", err, out)
		}
	}
	b.Stop()
	reader.see("Disconnected.")
	openTab(t, "file://"+dir+"/index.html").see("Serve this page from localhost")
}

package mgmt

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

// TestUIIsServed checks that the UI is served without a login, compressed on request, and
// cacheable.
func TestUIIsServed(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	do := func(method, path string, header ...string) *httptest.ResponseRecorder {
		r := httptest.NewRequestWithContext(t.Context(), method, path, nil)
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		return w
	}
	page := do("GET", "/")
	script := regexp.MustCompile(`src="(ui/[0-9a-f]+)(/js/main.js)"`).FindStringSubmatch(page.Body.String())
	if page.Code != http.StatusOK || len(script) != 3 ||
		page.Header().Get("Content-Type") != "text/html; charset=utf-8" {
		t.Fatalf("GET /: %d %v\n%s", page.Code, page.Header(), page.Body)
	}
	if csp := page.Header().Get("Content-Security-Policy"); !strings.HasPrefix(csp,
		"default-src 'none'; script-src 'self'") {
		t.Errorf("Content-Security-Policy: %s", csp)
	}
	for path, cacheControl := range map[string]string{"/": "no-cache", "/ui/js/main.js": "no-cache",
		"/" + script[1] + script[2]: "max-age=31536000, immutable", "/ui/0123456789abcdef/js/main.js": "no-cache"} {
		if w := do("GET", path); w.Code != http.StatusOK || w.Header().Get("Cache-Control") != cacheControl {
			t.Errorf("GET %s: %d, Cache-Control %q, want %q", path, w.Code,
				w.Header().Get("Cache-Control"), cacheControl)
		}
	}
	gzipped := do("GET", "/ui/js/main.js", "Accept-Encoding", "gzip")
	z, err := gzip.NewReader(gzipped.Body)
	if err != nil {
		t.Fatal(err)
	}
	if plain, err := io.ReadAll(z); err != nil || !bytes.Equal(plain, do("GET", "/ui/js/main.js").Body.Bytes()) {
		t.Errorf("the gzipped file differs from the plain one: %v", err)
	}
	for name, want := range map[string]struct {
		method, path string
		header       []string
		status       int
	}{
		"matching ETag":            {"GET", "/ui/js/main.js", []string{"If-None-Match", gzipped.Header().Get("ETag")}, http.StatusNotModified},
		"HEAD":                     {"HEAD", "/", nil, http.StatusOK},
		"a write":                  {"POST", "/", nil, http.StatusMethodNotAllowed},
		"no such file":             {"GET", "/ui/js/none.js", nil, http.StatusNotFound},
		"a Go source file":         {"GET", "/ui/ui.go", nil, http.StatusNotFound},
		"a directory":              {"GET", "/ui/js", nil, http.StatusNotFound},
		"path traversal":           {"GET", "/ui/../server.go", nil, http.StatusNotFound},
		"the API takes precedence": {"GET", "/api/whoami", nil, http.StatusUnauthorized},
	} {
		if w := do(want.method, want.path, want.header...); w.Code != want.status ||
			w.Code != http.StatusOK && strings.Contains(w.Body.String(), "<script") {
			t.Errorf("%s: %d, want %d: %s", name, w.Code, want.status, w.Body)
		}
	}
}

// TestUIBelowPrefix checks the redirect to the trailing slash that the UI's relative URLs need.
func TestUIBelowPrefix(t *testing.T) {
	h := (&Settings{PathPrefix: "/tools/mq"}).withPrefix(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.URL.Path)
	}))
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "/tools/mq", nil))
	if w.Code != http.StatusMovedPermanently || w.Header().Get("Location") != "mq/" {
		t.Errorf("%d %v", w.Code, w.Header())
	}
	w = httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "/tools/mq/", nil))
	if w.Body.String() != "/" {
		t.Errorf("path below the prefix is %q, want /", w.Body)
	}
}

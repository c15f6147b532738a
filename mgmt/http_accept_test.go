package mgmt

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestGetNeedsAClientThatAcceptsJSON(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	for accept, want := range map[string]int{"": http.StatusOK, "text/html, */*;q=0.8": http.StatusOK,
		"application/bigint": http.StatusOK, "text/html": http.StatusNotAcceptable} {
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), controlKey{}, true), "GET", "/api/vhosts", nil)
		r.Header.Set("Accept", accept)
		w := httptest.NewRecorder()
		if s.control.Handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("%q: status %d, want %d", accept, w.Code, want)
		}
	}
}

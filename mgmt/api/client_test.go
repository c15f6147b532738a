package api

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

func serveClient(t *testing.T, handler http.HandlerFunc) *Client {
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	return NewClient(s.URL+"/prefix", url.UserPassword("u", "p"), s.Client().Transport, 0)
}

func TestClientSendsPathLoginAndBody(t *testing.T) {
	c := serveClient(t, func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s:%s [%s] %s", r.RequestURI, user, password, r.Header.Get("Content-Type"), body)
	})
	const start = "/prefix/api/queues/%2F/%2E%2E u:p "
	for want, body := range map[string]any{
		"[] ":                             nil,
		"[application/json] {":            []byte("{"),
		`[application/json] {"name":"n"}`: Named{"n"},
	} {
		got, err := c.Call(t.Context(), http.MethodPut, Path("queues", "/", ".."), body)
		if err != nil || string(got) != start+want {
			t.Errorf("got %q, %v; want %q", got, err, start+want)
		}
	}
}

func TestClientReportsRefusals(t *testing.T) {
	for _, c := range []struct {
		status     int
		body, want string
	}{
		{http.StatusFound, "", "the node responded with HTTP status 302"}, // and does not follow it
		{http.StatusBadGateway, "<html>", "the node responded with HTTP status 502"},
		{http.StatusBadRequest, `{"error":[],"reason":["a"]}`, `["a"]`},
		{http.StatusServiceUnavailable, `{"reason":"` + ReasonStopped + `"}`, "the broker is stopped; start it with start_app"},
	} {
		client := serveClient(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		})
		_, callErr := client.Call(t.Context(), http.MethodGet, "overview", nil)
		_, openErr := client.Open(t.Context(), http.MethodGet, "overview", nil)
		for _, err := range []error{callErr, openErr} {
			if !HasStatus(errors.Join(err), c.status) || err.Error() != c.want {
				t.Errorf("%d %s: got %v, want %s", c.status, c.body, err, c.want)
			}
		}
	}
}

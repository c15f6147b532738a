package nodecall

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
)

// oneNode serves the requests for the node "n@host", and records the body of its last response.
type oneNode struct {
	http.Handler
	sent string
}

func (n *oneNode) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Host != "n@host" {
		return nil, errors.New("unreachable")
	}
	w := httptest.NewRecorder()
	n.ServeHTTP(w, r)
	n.sent = w.Body.String()
	return w.Result(), nil
}

func TestCallsAndRefusals(t *testing.T) {
	n := &oneNode{Handler: HandleBody(10, func(_ context.Context, word string) (int, error) {
		switch word {
		case "busy":
			return 0, WithStatus(http.StatusServiceUnavailable, errors.New("try later"))
		case "fail":
			return 0, errors.New("it failed")
		}
		return len(word), nil
	})}
	for _, c := range []struct {
		node         string
		request      any
		want, status int
		text         string
	}{
		{"n@host", "abc", 3, 0, ""},
		{"n@host", "busy", 0, 503, "try later"},
		{"n@host", "fail", 0, 409, "it failed"},
		{"n@host", nil, 0, 400, "EOF"},
		{"n@host", "beyond the limit", 0, 400, "http: request body too large"},
		{"other@host", "abc", 0, 0, "unreachable"},
	} {
		got, err := Call[int](t.Context(), n, http.MethodPost, c.node, "/length", c.request)
		if got != c.want || StatusOf(err) != c.status || (err == nil) != (c.text == "") ||
			err != nil && err.Error() != c.text {
			t.Errorf("%+v: got %d, status %d, error %v", c, got, StatusOf(err), err)
		}
	}
}

func TestRawBodiesAreUnchanged(t *testing.T) {
	n := &oneNode{Handler: Handle(func(r *http.Request) (json.RawMessage, error) {
		return json.RawMessage(r.URL.Query().Get("echo")), nil
	})}
	for _, body := range []string{"", "{}"} {
		got, err := Call[json.RawMessage](t.Context(), n, http.MethodGet, "n@host", "/?echo="+body, nil)
		if err != nil || string(got) != body || n.sent != body {
			t.Errorf("%q: the handler sent %q, and the caller got %q, %v", body, n.sent, got, err)
		}
	}
	if _, err := Call[int](t.Context(), n, http.MethodGet, "n@host", "/", nil); err == nil {
		t.Error("an empty body is accepted as a number")
	}
}

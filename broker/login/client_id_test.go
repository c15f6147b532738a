package login

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// The cache must not apply the decisions for one client ID to another.
func TestHTTPBackendGetsClientID(t *testing.T) {
	requests := make(chan string, 10)
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests <- r.URL.RawQuery
		_, _ = io.WriteString(w, "allow")
	}))
	defer service.Close()
	l, err := New(Options{Backends: []Step{{Authn: "cache"}}, Cache: Cache{Of: Step{Authn: "http"}},
		HTTP: HTTP{UserPath: service.URL, VHostPath: service.URL, ResourcePath: service.URL, TopicPath: service.URL},
	}, Dependencies{Now: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for id, encoded := range map[string]string{"a": "a", "b&tags=x": "b%26tags%3Dx"} {
		u, err := l.Login(t.Context(), Attempt{User: "u", Password: "p", VHost: "v", ClientID: id})
		if err != nil {
			t.Fatal(err)
		}
		for _, kind := range []string{"", "queue", "topic"} {
			q := AccessRequest{VHost: "v", Kind: kind, Name: "n", Permission: "read", ClientID: id}
			if err := u.Authorize(t.Context(), q); err != nil {
				t.Fatal(err)
			}
		}
		if len(requests) != 4 {
			t.Fatalf("client ID %q: %d requests, want 4", id, len(requests))
		}
		for _, name := range []string{"vhost=v&client_id", "client_id", "client_id", "variable_map.client_id"} {
			if got, want := <-requests, "&"+name+"="+encoded; !strings.HasSuffix(got, want) {
				t.Errorf("request %s, want the suffix %s", got, want)
			}
		}
	}
}

// A client chooses its client ID, so it must not select the resources of a token's scope.
func TestScopeIgnoresClientID(t *testing.T) {
	s, _ := parseScope("write:*/{client_id}", func(string) (string, bool) { return "", false })
	if s.allows(&AccessRequest{VHost: "v", Kind: "queue", Name: "a", Permission: "write", ClientID: "a"}) {
		t.Error("the MQTT client ID has replaced the token's claim")
	}
}

package testcluster

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"testing"
)

// StartAuthService starts an HTTP backend whose response to the parameters of a request is decide's result. It returns
// the configuration with which that backend decides the permissions of a node's own users.
func StartAuthService(t testing.TB, decide func(url.Values) string) (config string) {
	l := Listen(t)
	web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, decide(r.URL.Query())) // the node may have been killed
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = web.Serve(l) }) // it always returns an error
	t.Cleanup(func() { _ = web.Close(); serving.Wait() })
	config = "auth_backends.1.authn = internal\nauth_backends.1.authz = http\n"
	for _, path := range []string{"user", "vhost", "resource", "topic"} {
		config += fmt.Sprintf("auth_http.%s_path = http://%s/%[1]s\n", path, l.Addr())
	}
	return config
}

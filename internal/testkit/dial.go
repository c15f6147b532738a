package testkit

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/hostnet"
)

var simulated atomic.Pointer[hostnet.Network]

// UseNetwork makes all clients of this process use n until the test ends. The test must not be parallel.
func UseNetwork(t testing.TB, n hostnet.Network) {
	if !simulated.CompareAndSwap(nil, &n) {
		t.Fatal("another test is using a simulated network; do not call t.Parallel around a scenario")
	}
	t.Cleanup(func() { simulated.Store(nil) })
}

// WithNetwork returns a context with the clients' network, for code that uses package hostnet.
func WithNetwork(ctx context.Context) context.Context {
	if n := simulated.Load(); n != nil {
		return hostnet.With(ctx, *n)
	}
	return ctx
}

// dialTimeout is exceeded only if the server is unreachable.
const dialTimeout = 10 * time.Second

// DialContext is like [net.Dialer.DialContext]. It uses the operating system's network, except while a test runs in
// virtual time, so the same client code works in both cases.
func DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return hostnet.Dial(WithNetwork(ctx), network, address)
}

// Dial opens a TCP connection.
func Dial(address string) (net.Conn, error) { return DialContext(context.Background(), "tcp", address) }

// HTTPClient returns a client that keeps no connection open. A timeout of 0 means no limit.
func HTTPClient(timeout time.Duration) *http.Client {
	return &http.Client{Timeout: timeout,
		Transport: &http.Transport{DialContext: DialContext, DisableKeepAlives: true, DisableCompression: true}}
}

package seaweed

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync/atomic"
	"testing"
	"time"
)

// Fault is the way in which a Proxy fails.
type Fault int32

// The faults of a Proxy.
const (
	None         Fault = iota
	Outage             // close the connection without a response
	Throttle           // answer 503 SlowDown
	Truncate           // break off each download in the middle
	LoseResponse       // complete each upload, but close the connection without a response
)

// Proxy forwards requests to a Server, or fails them. Its methods are safe for concurrent use.
type Proxy struct {
	// URL is the endpoint to use instead of the server's.
	URL string

	fault atomic.Int32
}

// Proxy starts a proxy on loopback, which stops when the test ends.
func (s *Server) Proxy(t testing.TB) *Proxy {
	p := &Proxy{}
	transport := &http.Transport{DisableCompression: true, IdleConnTimeout: time.Second}
	forward := &httputil.ReverseProxy{
		Transport: transport, FlushInterval: -1, ErrorLog: log.New(io.Discard, "", 0),
		// The Host header stays as it is, because it is signed.
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", s.Address() },
		ModifyResponse: func(r *http.Response) error {
			if r.Request.Method == http.MethodPut && Fault(p.fault.Load()) == LoseResponse {
				return io.ErrUnexpectedEOF
			}
			isDownload := r.Request.Method == http.MethodGet && r.Request.URL.RawQuery == "" && r.StatusCode < 300
			if isDownload && Fault(p.fault.Load()) == Truncate {
				r.Body = struct {
					io.Reader
					io.Closer
				}{io.LimitReader(r.Body, r.ContentLength/2), r.Body}
			}
			return nil
		},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch Fault(p.fault.Load()) {
		case Outage:
			panic(http.ErrAbortHandler)
		case Throttle:
			_, _ = io.Copy(io.Discard, r.Body) // an error means that the client has left
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, "<Error><Code>SlowDown</Code><Message>Reduce your request rate.</Message></Error>")
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		transport.CloseIdleConnections()
	})
	p.URL = server.URL
	return p
}

// Set applies a fault to all further requests.
func (p *Proxy) Set(f Fault) { p.fault.Store(int32(f)) }

package seaweed

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Fault is the way in which a Proxy fails.
type Fault int32

// The faults of a Proxy.
const (
	None             Fault = iota
	Outage                 // close the connection without a response
	Throttle               // answer 503 SlowDown
	Truncate               // break off each download in the middle
	WrongCredentials       // change the request's signature, so that the server refuses it
)

// Proxy forwards requests to a Server, or fails them. Its methods are safe for concurrent use.
type Proxy struct {
	// URL is the endpoint to use instead of the server's.
	URL string

	fault    atomic.Int32
	requests atomic.Int64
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
		p.requests.Add(1)
		switch Fault(p.fault.Load()) {
		case Outage:
			panic(http.ErrAbortHandler)
		case Throttle:
			_, _ = io.Copy(io.Discard, r.Body) // an error means that the client has left
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, "<Error><Code>SlowDown</Code><Message>Reduce your request rate.</Message></Error>")
			return
		case WrongCredentials:
			signed, _, _ := strings.Cut(r.Header.Get("Authorization"), "Signature=")
			r.Header.Set("Authorization", signed+"Signature="+strings.Repeat("0", 64))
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

// Requests returns the number of requests so far, including the failed ones.
func (p *Proxy) Requests() int64 { return p.requests.Load() }

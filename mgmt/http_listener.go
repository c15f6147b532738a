package mgmt

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// ListenerSettings tune one HTTP listener. A zero field selects the default.
type ListenerSettings struct {
	// RequestTimeout limits the wait for the headers of a request, also on a kept-alive connection.
	RequestTimeout time.Duration
	// IdleTimeout limits a pause in the body of a request. By default, the whole request must arrive
	// within a minute.
	IdleTimeout time.Duration
	// InactivityTimeout limits the time from the headers of a request to the end of its response.
	InactivityTimeout time.Duration
	MaxRequests       int // per connection
	NoCompression     bool
}

// requestCountKey is the context key for the number of requests on a connection.
type requestCountKey struct{}

// newTunedServer is newHTTPServer for a listener with settings.
func (s *Server) newTunedServer(next http.Handler, o ListenerSettings) *http.Server {
	h := s.newHTTPServer(next)
	if o == (ListenerSettings{}) {
		return h
	}
	h.ReadHeaderTimeout = cmp.Or(o.RequestTimeout, h.ReadHeaderTimeout)
	h.IdleTimeout = cmp.Or(o.RequestTimeout, h.IdleTimeout)
	h.ReadTimeout = cmp.Or(o.IdleTimeout, h.ReadTimeout)
	h.WriteTimeout = cmp.Or(o.InactivityTimeout, h.WriteTimeout)
	h.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		return context.WithValue(ctx, requestCountKey{}, new(atomic.Int64))
	}
	h.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if count, ok := r.Context().Value(requestCountKey{}).(*atomic.Int64); ok && o.MaxRequests > 0 &&
			count.Add(1) >= int64(o.MaxRequests) {
			w.Header().Set("Connection", "close")
		}
		if o.NoCompression {
			r.Header.Del("Accept-Encoding")
		}
		if o.IdleTimeout > 0 && r.Body != http.NoBody {
			r = r.WithContext(r.Context()) // package http inspects the body of the original request
			r.Body = &idleBody{r.Body, http.NewResponseController(w), o.IdleTimeout, false}
		}
		next.ServeHTTP(w, r)
	})
	return h
}

// idleBody is a request body that extends the read deadline whenever the handler reads.
type idleBody struct {
	io.ReadCloser
	conn    *http.ResponseController
	timeout time.Duration
	done    bool // a deadline after the end of the body would cancel the request
}

// Read implements io.Reader.
func (b *idleBody) Read(p []byte) (int, error) {
	if !b.done {
		_ = b.conn.SetReadDeadline(time.Now().Add(b.timeout)) // if this fails, so does the read
	}
	n, err := b.ReadCloser.Read(p)
	b.done = b.done || err != nil
	return n, err
}

// loggedResponse records a response for the access log.
type loggedResponse struct {
	http.ResponseWriter
	user   string
	status int
	length int64
}

// WriteHeader implements http.ResponseWriter.
func (w *loggedResponse) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *loggedResponse) Write(b []byte) (int, error) {
	n, err := w.ResponseWriter.Write(b)
	w.length += int64(n)
	return n, err
}

// Unwrap lets an http.ResponseController reach the connection.
func (w *loggedResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// logUser names the authenticated user in the access log. user may be nil.
func logUser(w http.ResponseWriter, user *broker.User) {
	if logged, ok := w.(*loggedResponse); ok && user != nil {
		logged.user = user.Name()
	}
}

// withAccessLog writes a line in the combined log format for each request. As in RabbitMQ, the line
// omits the query, which may contain a token.
func (s *Settings) withAccessLog(next http.Handler) http.Handler {
	if s.AccessLog == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		logged := &loggedResponse{ResponseWriter: w, user: "-", status: http.StatusOK}
		request := r.Method + " " + r.URL.EscapedPath() + " " + r.Proto
		defer func() { // also if the handler aborts the response
			host, _, _ := net.SplitHostPort(r.RemoteAddr)
			user := strconv.Quote(logged.user)
			fmt.Fprintf(s.AccessLog, "%s - %s [%s] %q %d %d %q %q\n", host,
				strings.ReplaceAll(user[1:len(user)-1], " ", `\x20`), time.Now().Format("02/Jan/2006:15:04:05 -0700"),
				request, logged.status, logged.length, r.Referer(), r.UserAgent())
		}()
		next.ServeHTTP(logged, r)
	})
}

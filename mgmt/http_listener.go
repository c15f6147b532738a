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
	// InactivityTimeout limits a pause in a response. By default, the whole response must be sent
	// within five minutes.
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
	h.WriteTimeout = max(o.InactivityTimeout, h.WriteTimeout) // applies until the first write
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
		if o.InactivityTimeout > 0 {
			w = &idleResponse{ResponseWriter: w, conn: http.NewResponseController(w), timeout: o.InactivityTimeout}
		}
		next.ServeHTTP(w, r)
	})
	return h
}

// idleResponse is a response that extends the write deadline whenever the handler writes.
type idleResponse struct {
	http.ResponseWriter
	conn        *http.ResponseController
	timeout     time.Duration
	ownDeadline atomic.Bool // the handler sets the deadlines, as for event streams and backups
}

// Write implements http.ResponseWriter.
func (w *idleResponse) Write(b []byte) (int, error) {
	if !w.ownDeadline.Load() {
		_ = w.conn.SetWriteDeadline(time.Now().Add(w.timeout)) // if this fails, so does the write
	}
	return w.ResponseWriter.Write(b)
}

// SetWriteDeadline is called by an http.ResponseController.
func (w *idleResponse) SetWriteDeadline(t time.Time) error {
	w.ownDeadline.Store(true)
	return w.conn.SetWriteDeadline(t)
}

// Unwrap lets an http.ResponseController reach the connection.
func (w *idleResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }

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

// withoutSecrets returns a path or URL without the parts that may hold a password or a token.
func withoutSecrets(address string) string {
	const passwordFollows = "/hash_password/"
	address, _, _ = strings.Cut(address, "?")
	if before, _, found := strings.Cut(address, passwordFollows); found {
		return before + passwordFollows + "..."
	}
	return address
}

// withAccessLog writes a line in the combined log format for each request.
func (s *Settings) withAccessLog(next http.Handler) http.Handler {
	if s.AccessLog == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		logged := &loggedResponse{ResponseWriter: w, user: "-", status: http.StatusOK}
		request := r.Method + " " + withoutSecrets(r.URL.EscapedPath()) + " " + r.Proto
		defer func() { // also if the handler aborts the response
			host, _, _ := net.SplitHostPort(r.RemoteAddr)
			user := strconv.Quote(logged.user)
			fmt.Fprintf(s.AccessLog, "%s - %s [%s] %q %d %d %q %q\n", host,
				strings.ReplaceAll(user[1:len(user)-1], " ", `\x20`), time.Now().Format("02/Jan/2006:15:04:05 -0700"),
				request, logged.status, logged.length, withoutSecrets(r.Referer()), r.UserAgent())
		}()
		next.ServeHTTP(logged, r)
	})
}

package mgmt

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// oneConnListener accepts one connection, and then blocks until it is closed.
type oneConnListener chan net.Conn

func (l oneConnListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l oneConnListener) Close() error   { close(l); return nil }
func (l oneConnListener) Addr() net.Addr { return &net.TCPAddr{} }

// TestInactivityTimeout checks that the timeout limits a pause and not the whole response.
func TestInactivityTimeout(t *testing.T) {
	const chunks, chunk = 20, 64 << 10
	for _, c := range []struct {
		name               string
		pause, ownDeadline time.Duration
		complete           bool
	}{
		{"steady client", 30 * time.Second, 0, true},
		{"stalled client", 2 * time.Minute, 0, false},
		{"handler with its own deadline", 2 * time.Minute, time.Hour, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &Server{requestCtx: t.Context(), opt: Options{Logger: slog.New(slog.DiscardHandler)}}
			h := s.newTunedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if c.ownDeadline > 0 {
					_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(c.ownDeadline))
				}
				for range chunks {
					_, _ = io.WriteString(w, strings.Repeat("x", chunk)) // the client sees a failure
				}
			}), ListenerSettings{InactivityTimeout: time.Minute})
			client, conn := net.Pipe()
			l := make(oneConnListener, 1)
			l <- conn
			go func() { _ = h.Serve(l) }() // ends at Close
			defer h.Close()
			_, _ = io.WriteString(client, "GET / HTTP/1.1\r\nHost: h\r\n\r\n") // if this fails, so does the read
			resp, err := http.ReadResponse(bufio.NewReader(client), nil)
			for n := 0; n < chunks && err == nil; n++ {
				time.Sleep(c.pause)
				_, err = io.CopyN(io.Discard, resp.Body, chunk)
			}
			if (err == nil) != c.complete {
				t.Errorf("%s: %v", c.name, err)
			}
		})
	}
}

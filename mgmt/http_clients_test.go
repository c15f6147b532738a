package mgmt

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/service/schedule"
)

// pipeListener accepts in-memory connections, which follow the fake time of a synctest bubble.
type pipeListener struct {
	conns chan net.Conn
	end   context.Context
	close context.CancelFunc
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.end.Done():
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error   { l.close(); return nil }
func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// testServer is a Server that runs in a synctest bubble.
type testServer struct {
	*Server
	t *testing.T
	l *pipeListener

	settler *queue.Consumer // the consumer that settle uses
	settled uint64          // number of deliveries that it has settled
}

// withTestServer runs test in a synctest bubble with a new server.
func withTestServer(t *testing.T, test func(ts *testServer)) {
	synctest.Test(t, func(t *testing.T) {
		s, stop := newMemoryServer(t)
		ts := &testServer{Server: s, t: t, l: &pipeListener{conns: make(chan net.Conn)}}
		ts.l.end, ts.l.close = context.WithCancel(t.Context())
		go func() { _ = ts.Serve(ts.l) }()
		synctest.Wait() // let the sampler take its first sample
		test(ts)
		stop()
	})
}

// newMemoryServer returns a Server for an in-memory broker.
func newMemoryServer(t *testing.T, change ...func(*broker.Options)) (s *Server, stop func()) {
	o := broker.Options{Clock: testkit.SystemClock{}, Logger: slog.New(slog.DiscardHandler),
		LoopbackUsers: []string{"nobody"}}
	for _, f := range change {
		f(&o)
	}
	k := brokertest.Open(t, o)
	schedules := schedule.New(schedule.Options{Broker: k, Logger: o.Logger, Clock: o.Clock,
		Zones: schedule.NewZones("")})
	s = New(Options{Broker: k, Clients: new(frontend.Registry), Logger: o.Logger, Schedules: schedules, Node: Node{
		Listeners: func() []Listener { return nil }, Resources: func() Resources { return Resources{} }}})
	return s, func() {
		stopping, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		defer k.Close()
		defer schedules.Close()
		if err := s.Shutdown(stopping); err != nil {
			t.Error(err)
		}
	}
}

// dial connects a client.
func (ts *testServer) dial() net.Conn {
	local, remote := net.Pipe()
	ts.l.conns <- remote
	ts.t.Cleanup(func() { _ = local.Close() })
	return local
}

const asGuest = " HTTP/1.1\r\nHost: x\r\nAuthorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n"

// send writes text and ignores errors, because the server may close the connection early.
func send(c net.Conn, text string) { _, _ = io.WriteString(c, text) }

// checkResponsive checks that another client gets a response immediately.
func (ts *testServer) checkResponsive() {
	ts.t.Helper()
	c := ts.dial()
	defer c.Close()
	before := time.Now()
	go send(c, "GET /api/whoami"+asGuest+"Connection: close\r\n\r\n")
	if all, err := io.ReadAll(c); err != nil || !bytes.HasPrefix(all, []byte("HTTP/1.1 200 ")) ||
		time.Since(before) > 0 {
		ts.t.Errorf("another client: %s, %v, after %v", all, err, time.Since(before))
	}
}

// TestSlowClientsTimeOut checks that a slow client is disconnected after the expected timeout, and
// that other clients are still served.
func TestSlowClientsTimeOut(t *testing.T) {
	for _, c := range []struct {
		name, begin string
		each        string // sent every second after begin
		reads       bool
		after       time.Duration
		status      string
	}{
		{"nothing", "", "", true, readHeaderTimeout, ""},
		{"half of a line", "GET /api/whoa", "", true, readHeaderTimeout, ""},
		{"endless headers", "GET /api/whoami" + asGuest, "X: y\r\n", true, readHeaderTimeout, ""},
		{"slow body", "PUT /api/vhosts/v" + asGuest + "Content-Length: 1000\r\n\r\n", " ", true, readTimeout, "400"},
		{"slow body without login", "PUT /api/vhosts/v HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n", " ", true, readTimeout, "401"},
		{"slow chunks", "POST /api/definitions" + asGuest + "Transfer-Encoding: chunked\r\n\r\n", "1\r\n \r\n", true, readTimeout, "400"},
		{"idle after a response", "GET /api/whoami" + asGuest + "\r\n", "", true, idleTimeout, "200"},
		{"response that is not read", "GET /api/definitions" + asGuest + "\r\n", "", false, writeTimeout, ""},
		{"stream that is not read", "GET /api/leveret/live" + asGuest + "\r\n", "", false, eventWriteTimeout, ""},
		{"watch that is not read", "GET /api/leveret/watch" + asGuest + "\r\n", "", false, eventWriteTimeout, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			withTestServer(t, func(ts *testServer) {
				ts.runSlowClient(c.begin, c.each, c.reads, c.after, c.status)
			})
		})
	}
}

// runSlowClient runs one case of TestSlowClientsTimeOut.
func (ts *testServer) runSlowClient(begin, each string, reads bool, after time.Duration, status string) {
	c := ts.dial()
	started := time.Now()
	done := make(chan struct{})
	var all []byte
	go func() {
		defer close(done)
		send(c, begin)
		for each != "" {
			time.Sleep(time.Second)
			if _, err := io.WriteString(c, each); err != nil {
				return
			}
		}
	}()
	if reads {
		all, _ = io.ReadAll(c)
	} else {
		time.Sleep(after)
	}
	synctest.Wait()
	if took := time.Since(started); took > after+2*time.Second || took < after-time.Second {
		ts.t.Errorf("disconnected after %v, want %v", took, after)
	}
	if _, err := c.Write([]byte("x")); err == nil {
		ts.t.Error("the connection is still open")
	}
	<-done
	if !strings.Contains(string(all[:min(len(all), 20)]), status) {
		ts.t.Errorf("response %q, want %s", all, status)
	}
	ts.checkResponsive()
}

// TestShutdownEndsStreams checks that Shutdown ends event streams promptly, whether or not their
// clients read them.
func TestShutdownEndsStreams(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		for n := range 4 {
			c := ts.dial()
			send(c, "GET /api/leveret/live"+asGuest+"\r\n")
			if n%2 == 0 {
				go func() { _, _ = io.Copy(io.Discard, c) }()
			}
		}
		time.Sleep(2500 * time.Millisecond)
		before := time.Now()
		// net/http polls for idle connections
		if err := ts.Shutdown(ts.t.Context()); err != nil || time.Since(before) > time.Second {
			ts.t.Errorf("%v after %v", err, time.Since(before))
		}
	})
}

// A request may finish during a shutdown. One that does not must leave the rest of the deadline to links and clients.
func TestShutdownAbortsSlowRequests(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		quick, slow := ts.dial(), ts.dial()
		for _, c := range []net.Conn{quick, slow} {
			send(c, "PUT /api/queues/%2f/q"+asGuest+"Content-Length: 2\r\n\r\n{")
		}
		synctest.Wait()
		response := make(chan []byte, 1)
		time.AfterFunc(2*time.Second, func() {
			send(quick, "}")
			all, _ := io.ReadAll(quick)
			response <- all
		})
		ctx, cancel := context.WithTimeout(ts.t.Context(), 4*time.Second)
		defer cancel()
		if err := ts.Shutdown(ctx); err != nil {
			ts.t.Error(err)
		}
		if got := string(<-response); !strings.HasPrefix(got, "HTTP/1.1 201") {
			ts.t.Errorf("the quick request got %q, want status 201", got)
		}
		if got, _ := io.ReadAll(slow); len(got) > 0 {
			ts.t.Errorf("the slow request got %q, want a closed connection", got)
		}
	})
}

// A handler that has not read the request's body does not learn from package http that the connection is closed.
func TestWaitOutlastsAbortedRequests(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		finished := false
		ts.http.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			time.Sleep(time.Second)
			finished = true
		})
		send(ts.dial(), "POST /"+asGuest+"Content-Length: 2\r\n\r\n{}")
		synctest.Wait()
		if err := ts.Shutdown(ts.t.Context()); err != nil {
			ts.t.Error(err)
		}
		if ts.Wait(); !finished {
			ts.t.Error("the handler is still running")
		}
	})
}

// TestEventStreamsAreLimited checks the limit on event streams, and that a stream frees its slot
// when the client disconnects or the user is deleted.
func TestEventStreamsAreLimited(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		_, err := ts.opt.Broker.Users.Put(ts.t.Context(),
			broker.UserOptions{Name: "guest2", Password: new("guest2"), Tags: []string{"monitoring"}})
		if err != nil {
			ts.t.Fatal(err)
		}
		status := func(user string) (string, net.Conn) {
			c := ts.dial()
			r, _ := http.NewRequest("GET", "/api/leveret/live", nil) // cannot fail
			r.SetBasicAuth(user, user)
			go func() { _ = r.Write(c) }()
			in := bufio.NewReader(c)
			line, err := in.ReadString('\n')
			if err != nil {
				ts.t.Fatal(err)
			}
			if strings.Contains(line, "503") {
				all, _ := io.ReadAll(io.LimitReader(in, 600))
				line += string(all)
			} else {
				go func() { _, _ = io.Copy(io.Discard, in) }()
			}
			return line, c
		}
		var conns []net.Conn
		for n := range maxEventStreams {
			line, c := status([]string{"guest", "guest2"}[n/(maxEventStreams/2)])
			if conns = append(conns, c); !strings.Contains(line, " 200 ") {
				ts.t.Fatal(n, line)
			}
		}
		full := fmt.Sprintf("limit of %d concurrent event streams", maxEventStreams)
		if line, c := status("guest"); !strings.Contains(line, " 503 ") || !strings.Contains(line, full) {
			ts.t.Errorf("stream beyond the limit: %s", line)
		} else {
			_ = c.Close()
		}
		_ = conns[0].Close()
		if err := ts.opt.Broker.Users.Delete(ts.t.Context(), "guest2"); err != nil {
			ts.t.Fatal(err)
		}
		time.Sleep(1100 * time.Millisecond)
		if n := ts.feed.subscribers.Load(); n != maxEventStreams/2-1 {
			ts.t.Errorf("%d subscribers remain", n)
		}
	})
}

// TestOversizedRequestsAreRejected checks that a client that never stops sending is disconnected at
// the size limit, with the right status.
func TestOversizedRequestsAreRejected(t *testing.T) {
	const part = "--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n"
	const slack = 1 << 20 // net/http reads a little beyond the limit
	for _, c := range []struct {
		name, begin, each string
		limit             int
		status            string
	}{
		{"a header", "GET /api/whoami" + asGuest + "X: ", "y", maxHeaderBytes, "431"},
		{"headers", "GET /api/whoami" + asGuest, "X: y\r\n", maxHeaderBytes, "431"},
		{"a query", "GET /api/queues?name=", "y", maxHeaderBytes, "431"},
		{"a body", "PUT /api/queues/%2F/q" + asGuest + "Transfer-Encoding: chunked\r\n\r\n", "400\r\n" + strings.Repeat(" ", 1024) + "\r\n", defaultMaxBodyBytes, "413"},
		{"a body without login", "PUT /api/queues/%2F/q HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n", "400\r\n" + strings.Repeat(" ", 1024) + "\r\n", 1 << 19, "401"},
		{"a form", "POST /api/definitions" + asGuest + "Content-Type: multipart/form-data; boundary=b\r\nTransfer-Encoding: chunked\r\n\r\n" +
			fmt.Sprintf("%x\r\n%s\r\n", len(part), part), "400\r\n" + strings.Repeat("[", 1024) + "\r\n",
			defaultMaxBodyBytes, "413"},
		{"parts of a form", "POST /api/definitions" + asGuest + "Content-Type: multipart/form-data; boundary=b\r\nTransfer-Encoding: chunked\r\n\r\n",
			"8\r\n--b\r\n\r\n\r\n\r\n", defaultMaxBodyBytes, "4"},
		{"the request line", "", "y", maxHeaderBytes, "431"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withTestServer(t, func(ts *testServer) {
				conn := ts.dial()
				sent := make(chan int)
				go func() {
					send(conn, c.begin)
					block, all := []byte(strings.Repeat(c.each, 1+8192/len(c.each))), 0
					for all < c.limit+2*slack {
						n, err := conn.Write(block)
						if all += n; err != nil {
							break
						}
					}
					sent <- all
				}()
				status := make([]byte, 12)
				_, _ = io.ReadFull(conn, status)
				go func() { _, _ = io.Copy(io.Discard, conn) }()
				if n := <-sent; n > c.limit+slack {
					t.Errorf("server read %d bytes, limit is %d", n, c.limit)
				}
				if !bytes.HasPrefix(status, []byte("HTTP/1.1 "+c.status)) {
					t.Errorf("response %q, want %s", status, c.status)
				}
				ts.checkResponsive()
			})
		})
	}
}

// TestIdleConnectionsUseLittleMemory checks that idle connections are cheap, and that they time
// out.
func TestIdleConnectionsUseLittleMemory(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const many = 2000
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		conns := make([]net.Conn, many)
		for n := range conns {
			conns[n] = ts.dial()
			if n%2 == 0 {
				send(conns[n], "GET /api/wh")
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		if each := int64(after.HeapAlloc-before.HeapAlloc) / many; each > 16<<10 {
			ts.t.Errorf("a connection uses %d bytes", each)
		}
		ts.checkResponsive()
		time.Sleep(readHeaderTimeout + time.Second)
		for _, c := range conns {
			if _, err := c.Write([]byte("o")); err == nil {
				ts.t.Fatal("a connection is still open")
			}
		}
	})
}

// TestPipelining checks that pipelined requests get their responses in order.
func TestPipelining(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		c := ts.dial()
		const many = 200
		go func() {
			var all strings.Builder
			for n := range many {
				fmt.Fprintf(&all, "PUT /api/queues/%%2F/q%d%sContent-Length: 2\r\n\r\n{}GET /api/queues/%%2F/q%d?columns=name%s\r\n", n, asGuest, n, asGuest)
			}
			send(c, all.String())
		}()
		in := bufio.NewReader(c)
		for n := range many {
			for _, want := range []string{"", fmt.Sprintf(`{"name":"q%d"}`, n)} {
				resp, err := http.ReadResponse(in, nil)
				if err != nil {
					ts.t.Fatal(n, err)
				}
				if body, err := io.ReadAll(resp.Body); err != nil || string(body) != want || resp.StatusCode > 201 {
					ts.t.Fatal(n, resp.Status, string(body), err)
				}
			}
		}
	})
}

// TestHEADOfStreamReturnsHeadersOnly checks that a HEAD request for an event stream completes.
func TestHEADOfStreamReturnsHeadersOnly(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		c := ts.dial()
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(time.Minute)) // cannot fail for a pipe
		go send(c, "HEAD /api/leveret/live"+asGuest+"\r\nGET /api/whoami"+asGuest+"Connection: close\r\n\r\n")
		if all, err := io.ReadAll(c); err != nil || bytes.Count(all, []byte("HTTP/1.1 200 ")) != 2 {
			t.Errorf("%q, %v", all, err)
		}
	})
}

// TestClientDisconnectIsNotLogged checks that a cancelled request is not logged as a server error.
func TestClientDisconnectIsNotLogged(t *testing.T) {
	s, stop := newMemoryServer(t)
	defer stop()
	var log bytes.Buffer
	s.opt.Logger = slog.New(slog.NewTextHandler(&log, nil))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
	c := &request{srv: s, w: httptest.NewRecorder(), r: r}
	c.fail(ctx.Err())
	if log.Len() > 0 {
		t.Errorf("logged: %s", &log)
	}
}

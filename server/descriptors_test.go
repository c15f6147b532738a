//go:build unix

package server

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestConnectionsLeaveDescriptors checks that clients cannot use up the file descriptors that the
// log needs, and that health checks and metrics report the shortage.
func TestConnectionsLeaveDescriptors(t *testing.T) {
	s, err := Start(t.Context(), Options{DataDir: t.TempDir(), HTTP: "127.0.0.1:0", Metrics: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(t.Context())
	conn, err := amqp091.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	few := old
	few.Cur = 200
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &few); err != nil {
		t.Fatal(err)
	}
	connected := 0
	for ; connected < 200; connected++ {
		c, err := amqp091.Dial(s.URL())
		if err != nil {
			break
		}
		defer c.Close()
	}
	if connected == 0 || connected > 75 { // each uses two descriptors in this process
		t.Errorf("%d connections with 200 descriptors", connected)
	}
	get := func(url string) string {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+url, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("guest", "guest")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Errorf("while AMQP clients are refused: %v", err)
			return ""
		}
		defer res.Body.Close()
		response, err := io.ReadAll(res.Body)
		if err != nil {
			t.Error(err)
		}
		return string(response)
	}
	if response := get(s.HTTPAddr() + "/api/health/checks/alarms"); !strings.Contains(response,
		`"resource":"file descriptors"`) {
		t.Errorf("the health check returned %s", response)
	}
	if response := get(s.MetricsAddr() + "/metrics"); !strings.Contains(response,
		"\nrabbitmq_alarms_file_descriptor_limit 1\n") {
		t.Error("the file descriptor alarm is missing from the metrics")
	}
	http.DefaultClient.CloseIdleConnections()

	ch := client.OpenOn(t, conn)
	ch.Declare("q", true, nil)
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	for range 40 { // several segments
		ch.PublishTo("", "q", false,
			amqp091.Publishing{DeliveryMode: 2, Body: make([]byte, 1<<20)})
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	last, err := amqp091.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()
	if response := get(s.HTTPAddr() + "/api/health/checks/alarms"); response != `{"status":"ok"}` {
		t.Errorf("after raising the limit, the health check returned %s", response)
	}
}

// TestRefusalWithoutDescriptorsIsImmediate checks that the listener closes refused connections
// itself. Returning an error from Accept would make the clients wait.
func TestRefusalWithoutDescriptorsIsImmediate(t *testing.T) {
	s := &Server{opt: Options{Logger: slog.New(slog.DiscardHandler)}}
	l, err := s.listenForClients(t.Context(), "127.0.0.1:0", Sockets{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dial := func() net.Conn {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	accepted := make(chan string)
	go func() { // exits when the fourth client is accepted
		c, err := l.Accept()
		if err != nil {
			accepted <- err.Error()
			return
		}
		defer c.Close()
		accepted <- c.RemoteAddr().String()
	}()
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	var highest *os.File
	for range 100 {
		if highest, err = os.Open("/"); err != nil {
			t.Fatal(err)
		}
		defer highest.Close()
	}
	few := old
	few.Cur = uint64(highest.Fd()) + 20 // of which a quarter is reserved
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &few); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		c := dial()
		if _, err := c.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("a refused client got %v, want EOF", err)
		}
		c.Close()
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	last := dial()
	if got := <-accepted; got != last.LocalAddr().String() {
		t.Errorf("accepted: %s", got)
	}
}

func TestReservedConnsEvictOldest(t *testing.T) {
	var g reservedConns
	open := func(c net.Conn) bool { return c.SetDeadline(time.Time{}) == nil }
	var all []net.Conn
	for range 4 {
		here, there := net.Pipe()
		defer there.Close()
		all = append(all, g.admit(here, 3))
	}
	if open(all[0]) || !open(all[1]) || !open(all[3]) {
		t.Error("the connection over the limit did not evict exactly the oldest one")
	}
	if err := all[2].Close(); err != nil {
		t.Fatal(err)
	}
	here, there := net.Pipe()
	defer there.Close()
	if last := g.admit(here, 3); !open(last) || !open(all[1]) {
		t.Error("a connection was evicted although a slot was free")
	}
}

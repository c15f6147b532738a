package server

import (
	"net"
	"net/http"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
)

// TestSuspendListeners checks that suspended listeners refuse new clients on all ports, while
// existing connections stay open. RabbitMQ 3.10.8 refuses HTTP clients too.
func TestSuspendListeners(t *testing.T) {
	s, err := Start(t.Context(), Options{HTTP: "127.0.0.1:0", Metrics: "127.0.0.1:0",
		Sockets: Sockets{NoKeepAlive: true}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(t.Context())
	before, err := amqp091.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer before.Close()
	ports := []string{s.Addr(), s.HTTPAddr(), s.MetricsAddr()}
	for range 2 { // the second time changes nothing
		s.SuspendListeners()
	}
	for _, addr := range ports {
		if c, err := net.Dial("tcp", addr); err == nil {
			c.Close()
			t.Errorf("%s accepts a connection", addr)
		}
	}
	if ch, err := before.Channel(); err != nil {
		t.Errorf("existing connection: %v", err)
	} else if _, err := ch.QueueDeclare("q", false, false, false, false, nil); err != nil {
		t.Error(err)
	}
	for range 2 {
		if err := s.ResumeListeners(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	after, err := amqp091.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer after.Close()
	apitest.Fetch(t, "http://"+s.MetricsAddr()+"/metrics")
}

// TestResumeListenersWithPortInUse checks that the other ports are reopened, and that a later call
// opens the port that was in use.
func TestResumeListenersWithPortInUse(t *testing.T) {
	s, err := Start(t.Context(), Options{HTTP: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(t.Context())
	s.SuspendListeners()
	taken, err := net.Listen("tcp", s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	if err := s.ResumeListeners(t.Context()); err == nil {
		t.Error("ResumeListeners succeeded although a port is in use")
	}
	if c, err := net.Dial("tcp", s.HTTPAddr()); err != nil {
		t.Error(err)
	} else {
		c.Close()
	}
	taken.Close()
	if err := s.ResumeListeners(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestDrain checks that maintenance mode closes connections with RabbitMQ's reason and fails the
// is-in-service health check. A drained node can be revived or shut down.
func TestDrain(t *testing.T) {
	s, err := Start(t.Context(), Options{HTTP: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(t.Context()) // while it is drained
	conn, err := amqp091.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	closed := conn.NotifyClose(make(chan *amqp091.Error, 1))
	s.Drain()
	if err := <-closed; err == nil || err.Code != 320 ||
		err.Reason != "CONNECTION_FORCED - Node was put into maintenance mode" {
		t.Errorf("the connection was closed with %v", err)
	}
	if _, err := amqp091.Dial(s.URL()); err == nil {
		t.Error("a drained node accepts a connection")
	}
	inService := func(want int) {
		t.Helper()
		apitest.Guest(s.HTTPAddr()).As("", "").Expect(t, want, "GET", "health/checks/is-in-service", "")
	}
	if err := s.ResumeListeners(t.Context()); err != nil {
		t.Fatal(err)
	}
	inService(http.StatusServiceUnavailable)
	if err := s.Revive(t.Context()); err != nil {
		t.Fatal(err)
	}
	inService(http.StatusOK)
	if _, err = amqp091.Dial(s.URL()); err != nil {
		t.Fatal(err)
	}
	s.Drain()
}

package server

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestDeletingVHostRemovesItsMessages checks that deleting a virtual host closes its connections
// and removes its messages from the log, and that a new virtual host of the same name is empty.
func TestDeletingVHostRemovesItsMessages(t *testing.T) {
	dir := t.TempDir()
	s := start(t, dir)
	createVHost(t, s, "v")
	conn, err := amqp.Dial(s.URL() + "v")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	ch := client.OpenOn(t, conn)
	confirms := ch.NotifyPublish(make(chan amqp.Confirmation, 10))
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	ch.Declare("q", true, nil)
	for range 10 {
		ch.Send("", "q",
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("m")})
		<-confirms
	}
	if err := s.broker.VHosts.Delete(t.Context(), "v"); err != nil {
		t.Fatal(err)
	}
	if e := <-closed; e == nil || e.Code != 320 || e.Reason != "CONNECTION_FORCED - vhost 'v' is deleted" {
		t.Fatal(e)
	}
	s = restart(t, s, dir)
	if n := s.log.Stats().Orphans; n != 0 {
		t.Fatalf("%d records of unknown queues", n)
	}
	createVHost(t, s, "v")
	conn, err = amqp.Dial(s.URL() + "v")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var missing *amqp.Error
	if _, err := client.OpenOn(t, conn).QueueDeclarePassive("q", true, false, false, false, nil); !errors.As(err,
		&missing) || missing.Code != 404 {
		t.Fatal(err)
	}
}

// TestPolicyAppliesToRecoveredQueue checks that a policy still applies to a queue after a restart.
func TestPolicyAppliesToRecoveredQueue(t *testing.T) {
	dir := t.TempDir()
	s := start(t, dir)
	conn, err := amqp.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	ch := client.OpenOn(t, conn)
	for _, q := range []string{"q", "dead"} {
		ch.Declare(q, true, nil)
	}
	_, err = s.broker.Policies.Put(t.Context(),
		meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"}, Pattern: "^q$", ApplyTo: "queues",
			Definition: json.RawMessage(`{"dead-letter-exchange":"","dead-letter-routing-key":"dead"}`)})
	if err != nil {
		t.Fatal(err)
	}
	ch.Send("", "q",
		amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("m")})
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
	s = restart(t, s, dir)
	if conn, err = amqp.Dial(s.URL()); err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ch = client.OpenOn(t, conn)
	dead := ch.Deliveries("dead", true)
	d, ok, err := ch.Get("q", false)
	if err != nil || !ok {
		t.Fatal(ok, err)
	}
	if err := d.Reject(false); err != nil {
		t.Fatal(err)
	}
	if m := <-dead; string(m.Body) != "m" {
		t.Fatalf("%q", m.Body)
	}
}

func start(t *testing.T, dir string) *Server {
	t.Helper()
	s, err := Start(t.Context(), Options{DataDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Shutdown(context.Background()) })
	return s
}

func restart(t *testing.T, s *Server, dir string) *Server {
	t.Helper()
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	return start(t, dir)
}

func createVHost(t *testing.T, s *Server, name string) {
	t.Helper()
	if _, err := s.broker.VHosts.Put(t.Context(), broker.VHostOptions{Name: name}); err != nil {
		t.Fatal(err)
	}
	_, err := s.broker.Users.PutPermission(t.Context(),
		meta.Permission{User: "guest", VHost: name, Configure: ".*", Write: ".*", Read: ".*"})
	if err != nil {
		t.Fatal(err)
	}
}

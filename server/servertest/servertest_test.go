package servertest_test

import (
	"context"
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// publish publishes n persistent messages and waits for their confirms.
func publish(t *testing.T, ch *client.Channel, queue string, n int) {
	t.Helper()
	for i := range n {
		ch.Publish(queue, amqp.Persistent, fmt.Sprint(i))
	}
}

func TestRoundTrip(t *testing.T) {
	ch := client.Open(t, servertest.Start(t).URL())
	q := ch.Declare("jobs", true, nil)
	publish(t, ch, q.Name, 20)
	ch.Prefetch(5)
	ds := ch.Deliveries(q.Name, false)
	for i := range 20 {
		d := client.Next(t, ds)
		if string(d.Body) != fmt.Sprint(i) {
			t.Fatalf("delivery %d is %q", i, d.Body)
		}
		if err := d.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRestartKeepsDurable(t *testing.T) {
	dir := t.TempDir()
	s := servertest.Start(t, servertest.Options{Dir: dir})
	ch := client.Open(t, s.URL())
	ch.Declare("kept", true, nil)
	publish(t, ch, "kept", 10)
	d, ok, err := ch.Get("kept", false)
	if err != nil || !ok {
		t.Fatalf("get: %t, %v", ok, err)
	}
	if err := d.Ack(false); err != nil {
		t.Fatal(err)
	}
	if _, err := ch.QueueDeclarePassive("kept", true, false, false, false, nil); err != nil { // the ack has been handled
		t.Fatal(err)
	}
	if err := s.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	ch = client.Open(t, servertest.Start(t, servertest.Options{Dir: dir}).URL())
	for i := 1; i < 10; i++ {
		d, ok, err := ch.Get("kept", true)
		if err != nil || !ok || string(d.Body) != fmt.Sprint(i) || d.Redelivered {
			t.Fatalf("message %d: %q, found %t, redelivered %t, %v", i, d.Body, ok, d.Redelivered, err)
		}
	}
	if _, ok, err := ch.Get("kept", true); ok || err != nil {
		t.Fatalf("an acknowledged message was redelivered (%v)", err)
	}
}

func TestRoutingAndDeadLetter(t *testing.T) {
	ch := client.Open(t, servertest.Start(t).URL())
	dead := amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
	for name, args := range map[string]amqp.Table{"dead": nil, "work": dead} {
		ch.Declare(name, true, args)
	}
	ch.Bind("work", "job.*", "amq.topic")
	ds := ch.Deliveries("dead", true)
	ch.Send("amq.topic", "job.a",
		amqp.Publishing{Body: []byte("x")})
	work := ch.Deliveries("work", false)
	if err := client.Next(t, work).Reject(false); err != nil {
		t.Fatal(err)
	}
	d := client.Next(t, ds)
	deaths, _ := d.Headers["x-death"].([]any)
	if len(deaths) != 1 || deaths[0].(amqp.Table)["reason"] != "rejected" ||
		deaths[0].(amqp.Table)["count"] != int64(1) {
		t.Fatalf("x-death is %v", d.Headers["x-death"])
	}
}

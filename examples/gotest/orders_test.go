// Package gotest shows how to test code that uses AMQP against a broker that runs inside the test.
package gotest

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/server/servertest"
)

const orderTTL = 24 * time.Hour

// declareQueues is the code under test. Orders that are not consumed within orderTTL move to the
// queue orders.expired.
func declareQueues(channel *amqp.Channel) error {
	if _, err := channel.QueueDeclare("orders.expired", true, false, false, false, nil); err != nil {
		return err
	}
	_, err := channel.QueueDeclare("orders", true, false, false, false, amqp.Table{
		"x-message-ttl":             orderTTL.Milliseconds(),
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "orders.expired",
	})
	return err
}

func TestUnconsumedOrderExpires(t *testing.T) {
	// The broker runs in memory on a free port, and stops when the test ends.
	clock := servertest.NewClock(time.Now())
	vhost := servertest.NewBroker(t, servertest.Options{Clock: clock}).NewVHost(t)
	channel := openChannel(t, vhost.URL())
	if err := declareQueues(channel); err != nil {
		t.Fatal(err)
	}
	publish(t, channel, "orders", "order 1")

	clock.Advance(orderTTL - time.Second)
	if n := vhost.QueueLength("orders.expired"); n != 0 {
		t.Fatalf("%d orders have expired before the TTL", n)
	}

	clock.Advance(time.Second)
	order, found, err := channel.Get("orders.expired", true)
	if !found || err != nil || string(order.Body) != "order 1" {
		t.Fatalf("after the TTL: body = %q, found = %v, err = %v; want order 1", order.Body, found, err)
	}
}

// openChannel returns a channel in confirm mode. Its connection closes when the test ends.
func openChannel(t *testing.T, url string) *amqp.Channel {
	t.Helper()
	connection, err := amqp.Dial(url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = connection.Close() })
	channel, err := connection.Channel()
	if err != nil {
		t.Fatal(err)
	}
	if err := channel.Confirm(false); err != nil {
		t.Fatal(err)
	}
	return channel
}

// publish sends body to a queue and waits for the confirm.
func publish(t *testing.T, channel *amqp.Channel, queue, body string) {
	t.Helper()
	confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{Body: []byte(body)})
	if err != nil {
		t.Fatal(err)
	}
	if !confirm.Wait() {
		t.Fatal("the broker nacked the message")
	}
}

// Package client wraps amqp091-go for tests against a running broker. Its helpers fail the test on
// any error, and wait for expected confirms and deliveries.
package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Timeout is how long a test waits for an expected event. It is long enough that only a stuck
// broker exceeds it, even on a busy machine.
const Timeout = time.Minute

// Channel is a channel with its connection. For calls that are allowed to fail, use the methods
// of the embedded channel, which return errors.
type Channel struct {
	*amqp.Channel
	Connection *amqp.Connection
	t          testing.TB
}

// isConnectionLost reports whether err means that the connection was already gone. If a test has
// stopped the broker, the client may only find out when it closes the connection.
func isConnectionLost(err error) bool {
	var e *amqp.Error // the library reports socket errors as frame errors of its own
	return errors.Is(err, amqp.ErrClosed) ||
		errors.As(err, &e) && (e.Code == amqp.ConnectionForced || !e.Server && e.Code == amqp.FrameError)
}

// Dial is amqp.Dial on the network of package testkit.
func Dial(url string) (*amqp.Connection, error) { return DialUntil(context.Background(), url, Timeout) }

// DialUntil opens a connection whose handshake may take timeout. The connection is dropped when ctx
// ends, which also interrupts calls that the node never responds to.
func DialUntil(ctx context.Context, url string, timeout time.Duration) (*amqp.Connection, error) {
	return amqp.DialConfig(url, amqp.Config{Locale: "en_US", Heartbeat: 10 * time.Second,
		Dial: func(network, address string) (net.Conn, error) {
			c, err := testkit.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() { c.Close() })
			return c, c.SetDeadline(time.Now().Add(timeout))
		}})
}

// Open opens a connection and a channel, both closed when the test ends.
func Open(t testing.TB, url string) *Channel {
	t.Helper()
	connection, err := Dial(url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := connection.Close(); err != nil && !isConnectionLost(err) {
			t.Errorf("close: %v", err)
		}
	})
	return OpenOn(t, connection)
}

// OpenOn opens a channel on a connection that the caller closes.
func OpenOn(t testing.TB, connection *amqp.Connection) *Channel {
	t.Helper()
	channel, err := connection.Channel()
	testkit.Check(t, err)
	return &Channel{Channel: channel, Connection: connection, t: t}
}

// Close closes the connection, and with it the channel, before the test ends.
func (c *Channel) Close() {
	c.t.Helper()
	c.check(c.Connection.Close())
}

func (c *Channel) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Declare declares a queue that is neither exclusive nor auto-delete.
func (c *Channel) Declare(queue string, durable bool, arguments amqp.Table) amqp.Queue {
	c.t.Helper()
	q, err := c.QueueDeclare(queue, durable, false, false, false, arguments)
	c.check(err)
	return q
}

// Exchange declares a transient auto-delete exchange.
func (c *Channel) Exchange(name, kind string) {
	c.t.Helper()
	c.check(c.ExchangeDeclare(name, kind, false, true, false, false, nil))
}

// DurableExchange declares a durable exchange.
func (c *Channel) DurableExchange(name, kind string, arguments amqp.Table) {
	c.t.Helper()
	c.check(c.ExchangeDeclare(name, kind, true, false, false, false, arguments))
}

// Bind binds a queue to an exchange.
func (c *Channel) Bind(queue, key, exchange string) {
	c.t.Helper()
	c.check(c.QueueBind(queue, key, exchange, false, nil))
}

// Temporary declares a server-named exclusive queue, binds it to the exchange with each key, and
// returns its name.
func (c *Channel) Temporary(exchange string, keys ...string) string {
	c.t.Helper()
	q, err := c.QueueDeclare("", false, false, true, false, nil)
	c.check(err)
	for _, key := range keys {
		c.Bind(q.Name, key, exchange)
	}
	return q.Name
}

// Ready returns the number of ready messages in a queue, and whether the queue exists. It uses a
// separate channel, because a missing queue closes the channel.
func (c *Channel) Ready(queue string) (messages int, exists bool) {
	c.t.Helper()
	channel, err := c.Connection.Channel()
	c.check(err)
	q, err := channel.QueueDeclarePassive(queue, false, false, false, false, nil)
	if refused := new(amqp.Error); errors.As(err, &refused) && refused.Code == amqp.NotFound {
		return 0, false
	}
	c.check(err)
	c.check(channel.Close())
	return q.Messages, true
}

// Passive returns the counts of a queue that must exist. The reply follows all that the channel has sent before.
func (c *Channel) Passive(queue string) amqp.Queue {
	c.t.Helper()
	q, err := c.QueueDeclarePassive(queue, false, false, false, false, nil)
	c.check(err)
	return q
}

// Send publishes one message without waiting for a confirm.
func (c *Channel) Send(exchange, key string, m amqp.Publishing) {
	c.t.Helper()
	c.check(c.PublishWithContext(context.Background(), exchange, key, false, false, m))
}

// Publish publishes mandatory messages to a queue and waits until all are confirmed. It puts the
// channel into confirm mode.
func (c *Channel) Publish(queue string, mode uint8, bodies ...string) {
	c.t.Helper()
	var messages []amqp.Publishing
	for _, body := range bodies {
		messages = append(messages, amqp.Publishing{DeliveryMode: mode, Body: []byte(body)})
	}
	c.PublishTo("", queue, true, messages...)
}

// PublishTo is like Publish, for any exchange and any messages.
func (c *Channel) PublishTo(exchange, key string, mandatory bool, messages ...amqp.Publishing) {
	c.t.Helper()
	c.check(c.Confirm(false))
	var confirms []*amqp.DeferredConfirmation
	for _, m := range messages {
		confirm, err := c.PublishWithDeferredConfirm(exchange, key, mandatory, false, m)
		c.check(err)
		confirms = append(confirms, confirm)
	}
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	for n, confirm := range confirms {
		if ok, err := confirm.WaitContext(ctx); !ok || err != nil {
			c.t.Fatalf("publish %d, of %.100q: confirmed %v, %v", n, messages[n].Body, ok, err)
		}
	}
}

// Prefetch sets the prefetch limit of the consumers that the channel starts later.
func (c *Channel) Prefetch(count int) {
	c.t.Helper()
	c.check(c.Qos(count, 0, false))
}

// Deliveries starts a consumer.
func (c *Channel) Deliveries(queue string, autoAck bool) <-chan amqp.Delivery {
	c.t.Helper()
	return c.Subscribe(queue, "", autoAck, nil)
}

// Subscribe is like Deliveries, with a consumer tag and arguments.
func (c *Channel) Subscribe(queue, tag string, autoAck bool, arguments amqp.Table) <-chan amqp.Delivery {
	c.t.Helper()
	deliveries, err := c.Consume(queue, tag, autoAck, false, false, false, arguments)
	c.check(err)
	return deliveries
}

// Pull fetches one message with basic.get, without acknowledging it. It fails the test if the queue
// is empty.
func (c *Channel) Pull(queue string) amqp.Delivery {
	c.t.Helper()
	d, ok, err := c.Get(queue, false)
	c.check(err)
	if !ok {
		c.t.Fatalf("queue %s is empty", queue)
	}
	return d
}

// Drain fetches and acknowledges all ready messages of a queue.
func (c *Channel) Drain(queue string) []amqp.Delivery {
	c.t.Helper()
	var all []amqp.Delivery
	for {
		d, ok, err := c.Get(queue, true)
		c.check(err)
		if !ok {
			return all
		}
		all = append(all, d)
	}
}

// Take waits for the next count deliveries and returns them.
func Take(t testing.TB, deliveries <-chan amqp.Delivery, count int) []amqp.Delivery {
	t.Helper()
	var got []amqp.Delivery
	for timeout := time.After(Timeout); len(got) < count; {
		select {
		case d, ok := <-deliveries:
			if !ok {
				t.Fatalf("the channel closed after %d of %d deliveries", len(got), count)
			}
			got = append(got, d)
		case <-timeout:
			t.Fatalf("timed out after %d of %d deliveries", len(got), count)
		}
	}
	return got
}

// Next waits for the next delivery.
func Next(t testing.TB, deliveries <-chan amqp.Delivery) amqp.Delivery {
	t.Helper()
	return Take(t, deliveries, 1)[0]
}

// ReplyCode returns the AMQP reply code of err, or 0 if err is not an AMQP error.
func ReplyCode(err error) int {
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		return e.Code
	}
	return 0
}

// Bodies returns the bodies of deliveries, separated by spaces. An asterisk follows each body that
// has the redelivered flag.
func Bodies(deliveries []amqp.Delivery) string {
	var all []string
	for _, d := range deliveries {
		body := string(d.Body)
		if d.Redelivered {
			body += "*"
		}
		all = append(all, body)
	}
	return strings.Join(all, " ")
}

package containers

// TestGoRecipe also compiles this file without the others.

import (
	"context"
	"os/exec"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	streamamqp "github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"
)

// patience only detects a hang.
const patience = time.Minute

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func receive[T any](t *testing.T, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-time.After(patience):
		t.Fatal("nothing has arrived")
	}
	return value
}

// open returns a channel in confirm mode.
func open(t *testing.T, url string) *amqp.Channel {
	t.Helper()
	c, err := amqp.Dial(url)
	check(t, err)
	t.Cleanup(func() { _ = c.CloseDeadline(time.Now().Add(time.Second)) }) // the node may be gone
	ch, err := c.Channel()
	check(t, err)
	check(t, ch.Confirm(false))
	return ch
}

// publish stores a message in a queue that is named after its type.
func publish(t *testing.T, ch *amqp.Channel, kind, body string) {
	t.Helper()
	_, err := ch.QueueDeclare(kind, true, false, false, false, amqp.Table{"x-queue-type": kind})
	check(t, err)
	confirm, err := ch.PublishWithDeferredConfirm("", kind, false, false,
		amqp.Publishing{Body: []byte(body), DeliveryMode: amqp.Persistent})
	check(t, err)
	if receive(t, confirm.Done()); !confirm.Acked() {
		t.Fatalf("%q was nacked", body)
	}
}

func expect(t *testing.T, ch *amqp.Channel, queue string, bodies ...string) {
	t.Helper()
	for _, want := range bodies {
		if m, _, err := ch.Get(queue, true); err != nil || string(m.Body) != want {
			t.Fatalf("%s returned %q and %v, want %q", queue, m.Body, err, want)
		}
	}
}

// roundTrip sends and receives a message with a Kafka or stream client that has default settings.
func roundTrip(t *testing.T, protocol, address string) {
	if protocol == "kafka" {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		// This machine also reaches the container's own address, so a message alone would prove nothing.
		cmd := exec.CommandContext(ctx, "sh", "-ec", `kcat -b $0 -L | grep -q "broker 0 at $0"
			echo hello | kcat -b $0 -P -t orders; kcat -b $0 -q -G readers -o beginning -c 1 orders`, address)
		cmd.Stderr, cmd.WaitDelay = t.Output(), time.Second
		if out, err := cmd.Output(); err != nil || string(out) != "hello\n" {
			t.Fatalf("kcat: %v\n%s", err, out)
		}
		return
	}
	env, err := stream.NewEnvironment(stream.NewEnvironmentOptions().SetUri("rabbitmq-stream://guest:guest@" + address))
	check(t, err)
	defer env.Close()
	check(t, env.DeclareStream("orders", nil))
	producer, err := env.NewProducer("orders", nil)
	check(t, err)
	check(t, producer.Send(streamamqp.NewMessage([]byte("hello"))))
	bodies := make(chan string, 1)
	_, err = env.NewConsumer("orders", func(_ stream.ConsumerContext, m *streamamqp.Message) {
		bodies <- string(m.GetData())
	}, stream.NewConsumerOptions().SetOffset(stream.OffsetSpecification{}.First()))
	check(t, err)
	if body := receive(t, bodies); body != "hello" {
		t.Errorf("received %q", body)
	}
}

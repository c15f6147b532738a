package clients

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	amqp10 "github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/message"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// checkBothProtocols writes one stream with AMQP 0-9-1 and with the stream protocol in every
// codec. Both protocols must then read the same body at each offset, from any starting offset, before
// and after a restart.
func checkBothProtocols(t *testing.T) {
	const name, each = "mixed", 7 // messages per writer: two full sub-batches and a partial one
	address := "127.0.0.1:" + testkit.ReservePort(t)
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--config", writeConfig(t,
		"enabled_plugins = rabbitmq_stream\nstream.advertised_host = 127.0.0.1\nstream.listeners.tcp.1 = "+address+"\n")}})
	ch, env := client.Open(t, b.URL()), openStreamClient(t, address)
	ch.Declare(name, true, amqp.Table{"x-queue-type": "stream"})
	var bodies []string
	next := func() []string {
		for range each {
			bodies = append(bodies, fmt.Sprint(len(bodies), strings.Repeat(" body", len(bodies)*3)))
		}
		return bodies[len(bodies)-each:]
	}
	codec := stream.Compression{}
	publishBodies(t, env, name, stream.NewProducerOptions(), next())
	for _, c := range []stream.Compression{codec.None(), codec.Gzip(), codec.Snappy(), codec.Lz4(), codec.Zstd()} {
		ch.Publish(name, amqp.Persistent, next()...)
		publishBodies(t, env, name, stream.NewProducerOptions().SetSubEntrySize(3).SetCompression(c), next())
	}
	readAll := func() {
		for from := range bodies {
			checkStreamRead(t, env, name, from, bodies)
			checkAMQPRead(t, b.URL(), name, from, bodies)
		}
	}
	readAll()
	ch.Close()
	if err := env.Close(); err != nil {
		t.Fatal(err)
	}
	b.Restart()
	env = openStreamClient(t, address)
	readAll()
}

func openStreamClient(t *testing.T, address string) *stream.Environment {
	t.Helper()
	env, err := stream.NewEnvironment(stream.NewEnvironmentOptions().SetRPCTimeout(time.Minute).
		SetUri("rabbitmq-stream://guest:guest@" + address + "/%2f"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = env.Close() }) // the test may have closed it
	return env
}

// publishBodies publishes with the stream protocol and waits for the confirms.
func publishBodies(t *testing.T, env *stream.Environment, name string, o *stream.ProducerOptions, bodies []string) {
	t.Helper()
	producer, err := env.NewProducer(name, o.SetConfirmationTimeOut(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	confirms := producer.NotifyPublishConfirmation()
	var batch []message.StreamMessage
	for _, body := range bodies {
		batch = append(batch, amqp10.NewMessage([]byte(body)))
	}
	if err := producer.BatchSend(batch); err != nil {
		t.Fatal(err)
	}
	for confirmed := 0; confirmed < len(bodies); {
		for _, status := range receive(t, confirms) {
			if !status.IsConfirmed() {
				t.Fatalf("%v: not confirmed: %v", o.Compression, status.GetError())
			}
			confirmed++
		}
	}
	if err := producer.Close(); err != nil {
		t.Fatal(err)
	}
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v, open := <-c:
		if open {
			return v
		}
		t.Fatalf("the client closed its channel of %T", v)
	case <-time.After(time.Minute):
		t.Fatalf("timed out waiting for a %T", v)
	}
	return v
}

func checkStreamRead(t *testing.T, env *stream.Environment, name string, from int, bodies []string) {
	t.Helper()
	received := make(chan string, 2*len(bodies))
	consumer, err := env.NewConsumer(name, func(c stream.ConsumerContext, m *amqp10.Message) {
		received <- fmt.Sprintf("%d: %s", c.Consumer.GetOffset(), m.GetData())
	}, stream.NewConsumerOptions().SetCRCCheck(true).SetOffset(stream.OffsetSpecification{}.Offset(int64(from))))
	if err != nil {
		t.Fatal(err)
	}
	for offset := from; offset < len(bodies); offset++ {
		if got, want := receive(t, received), fmt.Sprintf("%d: %s", offset, bodies[offset]); got != want {
			t.Fatalf("stream protocol from offset %d: got %q, want %q", from, got, want)
		}
	}
	if err := consumer.Close(); err != nil {
		t.Fatal(err)
	}
}

func checkAMQPRead(t *testing.T, url, name string, from int, bodies []string) {
	t.Helper()
	ch := client.Open(t, url)
	defer ch.Close()
	ch.Prefetch(math.MaxUint16)
	deliveries := ch.Subscribe(name, "", false, amqp.Table{"x-stream-offset": int64(from)})
	for offset := from; offset < len(bodies); offset++ {
		d := receive(t, deliveries)
		if got := d.Headers["x-stream-offset"]; got != int64(offset) || string(d.Body) != bodies[offset] {
			t.Fatalf("AMQP from offset %d: got %q at %v, want %q at %d", from, d.Body, got, bodies[offset], offset)
		}
	}
}

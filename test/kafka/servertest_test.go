package kafka

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	amqpclient "github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// TestServertest uses a broker in the test's process as an application's test would, with a client that has
// only the address. A record and an AMQP message then have the same offsets in both protocols.
func TestServertest(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, servertest.Options{Kafka: "127.0.0.1:0"})
	c, err := kgo.NewClient(kgo.SeedBrokers(s.KafkaAddr()), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	must(t, "create a client", err)
	defer c.Close()
	ctx := limited(t)
	_, err = kadm.NewClient(c).CreateTopic(ctx, 1, 1, nil, "orders")
	must(t, "create a topic", err)
	must(t, "produce", c.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("from Kafka")}).FirstErr())
	ch := amqpclient.Open(t, s.URL())
	must(t, "publish", ch.PublishWithContext(ctx, "orders", "0", true, false, amqp.Publishing{Body: []byte("from AMQP")}))

	must(t, "set the prefetch count", ch.Qos(10, 0, false))
	deliveries, err := ch.ConsumeWithContext(ctx, "orders-0", "", false, false, false, false,
		amqp.Table{"x-stream-offset": "first"})
	must(t, "consume", err)
	for offset, want := range []string{"from Kafka", "from AMQP"} {
		fetches := c.PollRecords(ctx, 1)
		must(t, "poll", fetches.Err())
		if r := fetches.Records()[0]; string(r.Value) != want || r.Offset != int64(offset) {
			t.Errorf("franz-go read %q at offset %d, want %q at %d", r.Value, r.Offset, want, offset)
		}
		if d := <-deliveries; string(d.Body) != want || d.Headers["x-stream-offset"] != int64(offset) {
			t.Errorf("the AMQP consumer read %q with the headers %v, want %q at %d", d.Body, d.Headers, want, offset)
		}
	}
}

// Consumers that read up to the high watermark must get all messages that AMQP publishers had confirmed.
func TestHighWatermarkIncludesConfirmedMessages(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, servertest.Options{Kafka: "127.0.0.1:0", Dir: t.TempDir()})
	ch := amqpclient.Open(t, s.URL())
	_, err := ch.QueueDeclare("events", true, false, false, false, amqp.Table{"x-queue-type": "stream"})
	must(t, "declare", err)
	for published := int64(1); published <= 3; published++ {
		ch.Publish("events", amqp.Persistent, "event")
		c, err := kgo.NewClient(kgo.SeedBrokers(s.KafkaAddr()), kgo.ConsumePartitions(
			map[string]map[int32]kgo.Offset{"events": {0: kgo.NewOffset().At(0)}}))
		must(t, "create a client", err)
		fetches := c.PollFetches(limited(t))
		c.Close()
		must(t, "poll", fetches.Err())
		if got := fetches[0].Topics[0].Partitions[0].HighWatermark; got != published {
			t.Errorf("the high watermark is %d after %d confirmed messages", got, published)
		}
	}
}

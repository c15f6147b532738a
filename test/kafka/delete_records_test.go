package kafka

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	amqpclient "github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// TestConsumersAfterDeleteRecords deletes the start of a compressed batch, which stays whole on the disk.
func TestConsumersAfterDeleteRecords(t *testing.T) {
	t.Parallel()
	const start = 3
	s, ctx := servertest.Start(t, servertest.Options{Kafka: "127.0.0.1:0"}), limited(t)
	e := endpoint{Address: s.KafkaAddr(), User: "guest", Password: "guest"}
	admin := kadm.NewClient(e.connect(t))
	_, err := admin.CreateTopic(ctx, 1, 1, nil, "orders")
	must(t, "create a topic", err)
	var records []record
	for i := range 5 {
		records = append(records, record{Value: fmt.Sprint(i, strings.Repeat(" value", 100))})
	}
	must(t, "produce", franz{t, e}.produce("orders", "zstd", records))
	offsets := kadm.Offsets{}
	offsets.AddOffset("orders", 0, start, -1)
	deleted, err := admin.DeleteRecords(ctx, offsets)
	must(t, "delete records", errors.Join(err, deleted.Error()))

	fetches := e.connect(t, kgo.ConsumeTopics("orders")).PollRecords(ctx, 1)
	must(t, "poll", fetches.Err())
	if r := fetches.Records()[0]; r.Offset != start || string(r.Value) != records[start].Value {
		t.Errorf("franz-go first read %.10q at offset %d, want offset %d", r.Value, r.Offset, start)
	}
	if got, err := (franz{t, e}).offsetAt("orders", 0); err != nil || got != start {
		t.Errorf("the oldest record by time is at offset %d (error: %v), want %d", got, err, start)
	}
	behind := e.connect(t, kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(start - 1)}}))
	if err := behind.PollFetches(ctx).Err(); !errors.Is(err, kerr.OffsetOutOfRange) {
		t.Errorf("a fetch of a deleted record returned %v, want OFFSET_OUT_OF_RANGE", err)
	}

	ch := amqpclient.Open(t, s.URL())
	must(t, "set the prefetch count", ch.Qos(10, 0, false))
	deliveries, err := ch.ConsumeWithContext(ctx, "orders-0", "", false, false, false, false,
		amqp.Table{"x-stream-offset": "first"})
	must(t, "consume", err)
	if d := <-deliveries; string(d.Body) != records[start].Value {
		t.Errorf("the AMQP consumer first read %.10q with the headers %v, want offset %d", d.Body, d.Headers, start)
	}
}

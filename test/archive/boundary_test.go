package archive

import (
	"context"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/seaweed"
)

// TestSearchByTime asks for times before, in and after the archive, and on both sides of the local start.
func TestSearchByTime(t *testing.T) {
	t.Parallel()
	const end, batch = 3 * perMB, 100
	n := startNode(t, storesConfig(seaweed.Start(t).Proxy(t).URL, "search"))
	n.setPolicy(smallPolicy)
	n.declare(events)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c, err := n.kafkaClient(kgo.DefaultProduceTopic(events), kgo.ProducerBatchCompression(kgo.NoCompression()))
	testkit.Check(t, err)
	defer c.Close()
	base := time.Now().UnixMilli() // each record is 1 ms later than the one before
	for first := 0; first < end; first += batch {
		var records []*kgo.Record
		for offset := first; offset < first+batch; offset++ {
			at := time.UnixMilli(base + int64(offset))
			records = append(records, &kgo.Record{Value: bodyAt(offset), Timestamp: at})
		}
		testkit.Check(t, c.ProduceSync(ctx, records...).FirstErr())
	}
	s := n.await(events, "the oldest messages leave the disk", func(s status) bool { return s.Archive.LocalFirst > perMB })
	admin := kadm.NewClient(c)
	search := func(first int) {
		t.Helper()
		local := s.Archive.LocalFirst
		for _, at := range []int{-60_000, 0, 749, 750, 751, local - 1, local, local + 1, end - 1, end, 3_600_000} {
			found, err := admin.ListOffsetsAfterMilli(ctx, base+int64(at), events)
			testkit.Check(t, err)
			if got, want := found[events][0], min(max(at, first), end); got.Err != nil || got.Offset != int64(want) {
				t.Errorf("with the first offset %d, the time of offset %d gave %+v, want offset %d", first, at, got, want)
			}
		}
	}
	search(0)
	deleted, err := admin.DeleteRecords(ctx, kadm.Offsets{events: {0: {Topic: events, At: 750}}})
	testkit.Check(t, err)
	testkit.Check(t, deleted.Error())
	search(750)
	n.Restart()
	search(750)
}

// TestSlowReaderContinuesInArchive lets local retention overtake a consumer that began on the local disk.
func TestSlowReaderContinuesInArchive(t *testing.T) {
	t.Parallel()
	a := startArchived(t, seaweed.Start(t), "slow", smallPolicy)
	ch := client.Open(t, a.URL())
	ch.Prefetch(100)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	r := &reader{next: a.end - 1, end: a.end + 4*perMB, progress: time.NewTimer(patience)}
	deliveries, err := ch.ConsumeWithContext(ctx, events, "", false, false, false, false,
		amqp.Table{"x-stream-offset": int64(r.next)})
	testkit.Check(t, err)
	a.write(4)
	a.await(events, "the consumer is overtaken", func(s status) bool { return s.Archive.LocalFirst > r.next+2*perMB })
	for d := range deliveries {
		if offset, _ := d.Headers["x-stream-offset"].(int64); !r.receive(offset, d.Body) {
			break
		}
		testkit.Check(t, d.Ack(false))
	}
	if r.next != r.end {
		t.Errorf("the consumer stopped at offset %d of %d: %v", r.next, r.end, r.wrong)
	}
}

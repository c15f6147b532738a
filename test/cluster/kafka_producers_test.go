package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func TestKafkaProducersPauseAndContinue(t *testing.T) {
	testcluster.Run(t, testKafkaProducersPauseAndContinue)
}

func testKafkaProducersPauseAndContinue(t *testing.T) {
	const partitions = 3
	nodes, seeds := startKafkaCluster(t)
	load := kafkaload.NewLoad(t, kafkaload.Options{Topic: "t", Partitions: partitions}, seeds...)
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	connect := func(options ...kgo.Opt) *kgo.Client {
		return newKafkaClient(t, seeds, append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.TransactionTimeout(10*time.Minute), kgo.MetadataMinAge(time.Second))...)
	}
	sent := 0
	send := func(c *kgo.Client, from, to int32) {
		for partition := from; partition < to; partition++ {
			record := &kgo.Record{Topic: "t", Partition: partition, Value: fmt.Append(nil, sent)}
			must(c.ProduceSync(t.Context(), record).FirstErr())
			sent++
		}
	}
	transact := func(c *kgo.Client) {
		must(c.BeginTransaction())
		send(c, 0, partitions)
		must(c.EndTransaction(t.Context(), kgo.TryCommit))
	}
	expectState := func(exists bool) {
		for i, n := range nodes {
			eventually(t, fmt.Sprint("each replica counts its producers: ", exists), func() bool {
				type report struct{ Memory map[string]any }
				bytes, _ := getJSON[report](n, "/api/nodes/"+n.name(i)+"/memory").Memory["stream_producers"].(float64)
				return bytes > 0 == exists
			})
		}
	}

	// The partitions forget a later transaction before the long one adds them.
	long, short := connect(kgo.TransactionalID("long")), connect(kgo.TransactionalID("short"))
	transact(short)
	expectState(true)
	time.Sleep(2 * time.Minute)
	expectState(false)
	must(long.BeginTransaction())
	send(long, 0, 1)
	transact(connect(kgo.TransactionalID("once")))
	time.Sleep(2 * time.Minute)
	send(long, 1, partitions)
	must(long.EndTransaction(t.Context(), kgo.TryCommit))

	idempotent := connect()
	send(idempotent, 0, partitions)
	time.Sleep(12 * time.Minute)
	victim := findVictim(load, nodes, false)
	victim.Kill()
	send(idempotent, 0, partitions)
	transact(short)
	transact(long)
	victim.Start()
	expectState(true)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var got []string
	reader := newKafkaClient(t, seeds, kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for ctx.Err() == nil {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	expectEachOnce(t, "franz-go", got, sent)
}

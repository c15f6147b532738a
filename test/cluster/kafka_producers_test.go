package cluster

import (
	"context"
	"errors"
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
			kgo.TransactionTimeout(10*time.Minute), kgo.MetadataMinAge(time.Second),
			kgo.Dialer(kafkaload.DialSlowly))...)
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
	expectState := func() {
		for i, n := range nodes {
			eventually(t, "each replica counts its producers", func() bool {
				type report struct{ Memory map[string]any }
				bytes, _ := getJSON[report](n, "/api/nodes/"+n.name(i)+"/memory").Memory["stream_producers"].(float64)
				return bytes > 0
			})
		}
	}

	// The partitions forget a later transaction before the long one adds them.
	long, short := connect(kgo.TransactionalID("long")), connect(kgo.TransactionalID("short"))
	transact(short)
	expectState()
	must(kafkaload.UseTransactionalIDs(t.Context(), short, "first", "t", partitions))
	time.Sleep(2 * time.Minute)
	must(long.BeginTransaction())
	send(long, 0, 1)
	must(kafkaload.UseTransactionalIDs(t.Context(), short, "second", "t", partitions))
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
	expectState()

	expectEachOnce(t, "franz-go", readCommittedValues(t, seeds), sent)
}

// franz-go waits up to 5 s after each retriable error, so a refusal in each partition would outlast the transaction.
func TestOrdinaryKafkaTransactionsAreNotRefused(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const partitions = 12
		nodes, seeds := startKafkaCluster(t)
		load := kafkaload.NewLoad(t, kafkaload.Options{Topic: "t", Partitions: partitions}, seeds...)
		connect := func(id string) *kgo.Client {
			return newKafkaClient(t, seeds, kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()),
				kgo.MetadataMinAge(5*time.Second))
		}
		committed := 0
		transact := func(c *kgo.Client, to int32, end kgo.TransactionEndTry) time.Duration {
			began, err := time.Now(), c.BeginTransaction()
			for partition := range to {
				record := &kgo.Record{Topic: "t", Partition: partition, Value: []byte("aborted")}
				if end == kgo.TryCommit {
					record.Value = fmt.Append(nil, committed)
					committed++
				}
				err = errors.Join(err, c.ProduceSync(t.Context(), record).FirstErr())
			}
			if err = errors.Join(err, c.EndTransaction(t.Context(), end)); err != nil {
				t.Fatalf("after %v: %v", time.Since(began), err)
			}
			return time.Since(began)
		}
		rare, growing := connect("rare"), connect("growing")
		transact(rare, partitions, kgo.TryAbort)
		time.Sleep(2 * time.Minute)
		took := transact(rare, partitions, kgo.TryCommit)

		if err := kafkaload.UseTransactionalIDs(t.Context(), rare, "once", "t", partitions); err != nil {
			t.Fatal(err)
		}
		transact(growing, 1, kgo.TryCommit)
		time.Sleep(2 * time.Minute)
		if took = max(took, transact(growing, partitions, kgo.TryCommit)); took > 4*time.Second {
			t.Errorf("a transaction took %v", took)
		}

		findVictim(load, nodes, false).Kill() // the followers have the packed aborts
		expectEachOnce(t, "franz-go", readCommittedValues(t, seeds), committed)
	})
}

func readCommittedValues(t *testing.T, seeds []string) (got []string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	reader := newKafkaClient(t, seeds, kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for ctx.Err() == nil {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	return got
}

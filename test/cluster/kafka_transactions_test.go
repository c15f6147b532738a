package cluster

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// lastRecord follows all other records of a partition.
const lastRecord = "last"

// copyExactlyOnce copies the topic "in" to "out" until it fails, and aborts every tenth transaction. A duration from
// faults pauses it in the middle of a transaction, and 0 kills it there.
func copyExactlyOnce(ctx context.Context, seeds []string, id string, faults <-chan time.Duration) error {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	timeout := map[string]time.Duration{"a": 8 * time.Second, "b": time.Minute}[id] // only that of b outlasts a fault
	s, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(seeds...), kgo.Dialer(kafkaload.DialSlowly),
		kgo.WithContext(ctx),
		kgo.TransactionalID(id), kgo.TransactionTimeout(timeout), kgo.ConsumerGroup("copy"), kgo.ConsumeTopics("in"),
		kgo.SessionTimeout(10*time.Second), kgo.MetadataMinAge(time.Second), kgo.FetchMaxWait(time.Second),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	if err != nil {
		return err
	}
	defer s.Close()
	for n := 1; err == nil; n++ {
		var out []*kgo.Record
		for _, r := range s.PollRecords(ctx, 500).Records() {
			out = append(out, &kgo.Record{Topic: "out", Value: r.Value})
		}
		if err = errors.Join(ctx.Err(), s.Begin()); err != nil {
			break
		}
		stored := s.ProduceSync(ctx, out...).FirstErr() == nil
		select {
		case pause := <-faults:
			if time.Sleep(pause); pause == 0 {
				kill()
			}
		default:
		}
		_, err = s.End(ctx, kgo.TransactionEndTry(stored && n%10 != 0))
	}
	return err
}

//tier:full
func TestKafkaCopiesExactlyOnce(t *testing.T) { testcluster.Run(t, testKafkaCopiesExactlyOnce) }

func testKafkaCopiesExactlyOnce(t *testing.T) {
	total, faults := testkit.Size(100_000, 6000, 6000), testkit.Size(20, 6, 6)
	store := testcluster.StartObjectStore(t)
	nodes, seeds := startKafkaCluster(t, store.Config("cold"))
	nodes[0].put("policies/%2F/out", `{"pattern":"^out-","definition":{"export":"cold","stream-max-segment-age":"5s"}}`)
	kafkaload.NewLoad(t, kafkaload.Options{Topic: "in", Partitions: 4}, seeds...)
	out := kafkaload.NewLoad(t, kafkaload.Options{Topic: "out", Partitions: 2}, seeds...)
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	workerFaults := make(chan time.Duration, faults)
	for _, id := range []string{"a", "b"} {
		clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
				t.Logf("worker %s ends: %v", id, copyExactlyOnce(ctx, seeds, id, workerFaults))
			}
		})
	}
	source := newKafkaClient(t, seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(time.Second))
	const round = 12 * time.Second
	for i := range faults {
		clients.Go(func() {
			for n, share := 0, total/faults; n < share; n++ {
				source.Produce(ctx, &kgo.Record{Topic: "in", Partition: int32(n % 4),
					Value: fmt.Append(nil, i*share+n)}, nil)
				if n%(share/100) == 0 {
					time.Sleep(round / 100)
				}
			}
		})
		time.Sleep(round/4 + time.Duration(10+i)*time.Millisecond) // during a transaction
		switch victim := findVictim(out, nodes, i%3 == 0); {
		case i%3 == 2:
			workerFaults <- time.Duration(i%2) * round
			time.Sleep(round * 3 / 4)
		case i%2 == 0:
			victim.Kill()
			time.Sleep(round * 3 / 4)
			victim.Start()
		default:
			victim.Freeze()
			time.Sleep(round * 3 / 4)
			victim.Thaw()
		}
	}
	out.Administer("copy all records", func(ctx context.Context, admin *kadm.Client) error {
		offsets, err := admin.FetchOffsets(ctx, "copy")
		left := total
		if offsets.Each(func(o kadm.OffsetResponse) { left -= int(o.At) }); left != 0 {
			return fmt.Errorf("%d records are left (error: %v)", left, err)
		}
		return nil
	})
	if err := source.ProduceSync(ctx, &kgo.Record{Topic: "out", Value: []byte(lastRecord)},
		&kgo.Record{Topic: "out", Partition: 1, Value: []byte(lastRecord)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for reader, values := range readCopies(t, nodes, seeds, store) {
		expectEachOnce(t, reader, values, total)
	}
	if !testcluster.Virtual() {
		expectCopiesInPrograms(t, nodes[1], seeds, total)
	}
}

// findVictim returns the coordinator, or else the leader of the topic's first partition.
func findVictim(l *kafkaload.Load, nodes []*node, coordinator bool) *node {
	var host string
	l.Administer("find the next victim", func(ctx context.Context, admin *kadm.Client) error {
		if coordinator {
			found := admin.FindTxnCoordinators(ctx, "a")["a"]
			host = found.Host
			return found.Err
		}
		leader, err := partitionLeader(ctx, admin, l.Topic, 0)
		host = leader.Host
		return err
	})
	return nodes[slices.IndexFunc(nodes, func(n *node) bool { return n.ClientIP() == host })]
}

// readCopies returns what each kind of reader gets from the topic "out".
func readCopies(t *testing.T, nodes []*node, seeds []string, store *testcluster.ObjectStore) map[string][]string {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	got := map[string][]string{}
	read := func(reader string, next func() ([][]byte, error)) {
		for last := ""; last != lastRecord; {
			values, err := next()
			if err != nil {
				t.Fatalf("%s, after %d records: %v", reader, len(got[reader]), err)
			}
			for _, v := range values {
				last, got[reader] = string(v), append(got[reader], string(v))
			}
		}
	}
	for partition := range int32(2) {
		name := fmt.Sprint("out-", partition)
		c := newKafkaClient(t, seeds, kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"out": {partition: kgo.NewOffset().AtStart()}}))
		read("franz-go", func() (values [][]byte, err error) {
			fetches := c.PollFetches(ctx)
			fetches.EachRecord(func(r *kgo.Record) { values = append(values, r.Value) })
			return values, fetches.Err()
		})
		ch := nodes[0].open().Channel
		_ = ch.Qos(1000, 0, false) // after an error, the next call fails
		deliveries, err := ch.ConsumeWithContext(ctx, name, "", false, false, false, false,
			amqp.Table{"x-stream-offset": "first"})
		if err != nil {
			t.Fatal(err)
		}
		read("AMQP", func() ([][]byte, error) {
			d := <-deliveries
			return [][]byte{d.Body}, d.Ack(false)
		})
		for _, n := range nodes {
			c, err := streamtest.Dial(ctx, n.ClientIP()+":5552")
			if err != nil || c.Subscribe(0, name, 0) != nil {
				t.Fatal("cannot subscribe:", err)
			}
			read("the stream client on "+n.ClientIP(), func() ([][]byte, error) {
				chunk, err := c.Next()
				return chunk.Bodies, err
			})
		}
		if out, err := nodes[0].CLI("streams", "--data-dir", nodes[0].Dir(), "flush_export", name); err != nil {
			t.Fatal(out, err)
		}
	}
	got["the export"] = nil
	for _, data := range store.Objects("vhost=") {
		lines, err := gzip.NewReader(bytes.NewReader(data))
		for d := json.NewDecoder(lines); err == nil && d.More(); {
			var row struct{ Body string }
			err = d.Decode(&row)
			got["the export"] = append(got["the export"], row.Body)
		}
	}
	return got
}

func expectEachOnce(t *testing.T, reader string, values []string, total int) {
	counts := map[string]int{}
	for _, v := range values {
		counts[v]++
	}
	for n := range total {
		if count := counts[strconv.Itoa(n)]; count != 1 {
			t.Errorf("%s has record %d %d times, among %d records", reader, n, count, len(values))
			return
		}
	}
}

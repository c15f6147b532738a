package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// startKafkaNodes starts a standalone node, or a cluster of three.
func startKafkaNodes(t *testing.T, size int) (nodes []*node, seeds []string) {
	if size > 1 {
		return startKafkaCluster(t)
	}
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.appendConfig(kafkaConfig)
	seeds = listenForKafka(n)
	n.Start()
	return []*node{n}, seeds
}

// A stream's files have the batches of transactions, and only the message store has their aborts.
func TestSalvageHoldsTransactions(t *testing.T) {
	for name, size := range map[string]int{"standalone": 1, "only replica": 3} {
		testcluster.RunCase(t, name, func(t *testing.T) { testSalvageHoldsTransactions(t, size) })
	}
}

func testSalvageHoldsTransactions(t *testing.T, size int) {
	const stream = ":15672/api/queues/%2F/s"
	nodes, seeds := startKafkaNodes(t, size)
	n, other := nodes[size-1], nodes[0]
	n.open().Declare("s", true, streamWithReplicas(1))
	awaitSameDefinitions(t, nodes)
	produce := func(id, key, value string, end kgo.TransactionEndTry) (producer int64) {
		r, options := &kgo.Record{Topic: "s", Key: []byte(key), Value: []byte(value)}, []kgo.Opt(nil)
		if id != "" {
			options = append(options, kgo.TransactionalID(id))
		}
		c := newKafkaClient(t, seeds, options...)
		defer c.Close()
		var err error
		if id == "" {
			err = c.ProduceSync(t.Context(), r).FirstErr()
		} else {
			err = errors.Join(c.BeginTransaction(), c.ProduceSync(t.Context(), r).FirstErr(),
				c.EndTransaction(t.Context(), end))
		}
		if err != nil {
			t.Fatal(err)
		}
		return r.ProducerID
	}
	produce("", "a", "idempotent", kgo.TryCommit)
	produce("good", "k", "committed", kgo.TryCommit)
	aborted := produce("bad", "k", "aborted", kgo.TryAbort)
	n.update("z=last", "flush="+strings.Repeat("x", 5<<20))
	time.Sleep(time.Second)
	n.Stop()
	n.removeData("log")
	n.startOrSalvage()
	n.awaitResponse(stream, `"stable_offset":1,`)
	expectText(t, n.Output(), "may have lost the aborts")
	n.setCompaction(true, "")
	n.Restart()
	time.Sleep(5 * time.Second)
	other.awaitResponse(stream, `"stable_offset":1,`)
	n.expectDoctor(t, "hanging_transaction", "commit_kafka_transaction")
	other.awaitResponse(":15672/api/leveret/kafka/transactions", `"state":"Hanging"`, `"outcome_lost":true`)

	other.mustRun("streams", fmt.Sprint("abort_kafka_transaction --stream s --producer-id ", aborted))
	n.Restart()
	other.awaitResponse(stream, `"stable_offset":1,`)
	other.mustRun("streams", "commit_kafka_transaction --stream s --producer-id all")
	for range 2 {
		other.expectUpdates("0 a=idempotent", "1 k=committed", "3 z=last")
		n.Restart()
	}
	output, err := other.CLI("streams", "--data-dir", other.Dir(), "commit_kafka_transaction", "--stream", "s",
		"--producer-id", "all")
	expectText(t, fmt.Sprint(output, err), "has no open transaction")
}

// streamEnd is a part of a stream in the HTTP API.
type streamEnd struct {
	Messages int
	Last     int64 `json:"committed_offset"`
}

// expectResumed resumes a consumer of each protocol at a position in "s", through the nodes in turn. Its first message
// must have the value want.
func expectResumed(t *testing.T, nodes []*node, seeds []string, position int64, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := newKafkaClient(t, seeds, kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"s": {0: kgo.NewOffset().At(position)}}))
	defer c.Close()
	if fetches := c.PollFetches(ctx); fetches.Err() != nil || string(fetches.Records()[0].Value) != want {
		t.Fatalf("Kafka got %d records and the error %v, want %s first", fetches.NumRecords(), fetches.Err(), want)
	}
	for _, n := range nodes {
		ch := n.open()
		ch.Prefetch(1)
		deliveries := ch.Subscribe("s", "", false, amqp.Table{"x-stream-offset": position})
		reader, err := streams.Dial(ctx, n.streamAddress())
		if err != nil {
			t.Fatal(err)
		}
		err = reader.Subscribe(0, "s", uint64(position))
		chunk, readErr := reader.Next()
		if err = errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		if d := client.Take(t, deliveries, 1)[0]; string(d.Body) != want || string(chunk.Bodies[0]) != want {
			t.Fatalf("AMQP got %s and the stream protocol %s, want %s", d.Body, chunk.Bodies[0], want)
		}
		reader.Close()
	}
}

func TestRestoreReusesNoOffset(t *testing.T) {
	for name, size := range map[string][2]int{"standalone": {1, 1}, "only replica": {3, 1}, "replicated": {3, 3}} {
		testcluster.RunCase(t, name, func(t *testing.T) { testRestoreReusesNoOffset(t, size[0], size[1]) })
	}
}

func testRestoreReusesNoOffset(t *testing.T, size, replicas int) {
	nodes, seeds := startKafkaNodes(t, size)
	n, other, restored := nodes[size-1], nodes[0], nodes[size-replicas:]
	n.open().Declare("s", true, streamWithReplicas(replicas))
	publishRange(n, "s", 0, 3)
	c := newKafkaClient(t, seeds)
	var committed kadm.Offsets
	committed.AddOffset("s", 0, 1, -1)
	if err := kadm.NewClient(c).CommitAllOffsets(t.Context(), "group", committed); err != nil {
		t.Fatal(err)
	}
	c.Close()
	time.Sleep(time.Second)
	for _, n := range restored {
		n.runCtl("backup " + n.backupFile())
	}
	publishRange(n, "s", 3, 6)
	for position, round := int64(6), 0; round < 2; round++ {
		loseDisks(restored...)
		for _, n := range restored {
			if n.runCtl("restore " + n.backupFile()); replicas > 1 {
				n.runCtl("force_boot")
			}
		}
		launchCluster(t, restored)
		ch := other.open()
		ch.Prefetch(1)
		eventually(t, "the stream has a leader", func() bool {
			body, _ := other.Request("GET", ":15672/api/queues/%2F/s", "")
			return strings.Contains(string(body), `"messages":3,`)
		})
		last, err := ch.Consume("s", "", false, false, false, false, amqp.Table{"x-stream-offset": "last"})
		if err != nil || string(client.Take(t, last, 1)[0].Body) != "m2" {
			t.Fatalf("a consumer of the last message did not get m2 (error: %v)", err)
		}
		other.awaitResponse(":15672/api/leveret/queues/%2F/s/messages?from=last&limit=2", `"offset":1,`, `"offset":2,`)
		publishRange(n, "s", 3, 10)
		expectResumed(t, nodes, seeds, position, "m3")
		for _, n := range nodes {
			n.readFromFirstOffset("s").acrossJumps().readTo(10)
		}
		other.awaitResponse(":15672/api/leveret/kafka/groups/%2F/group", `"lag":9`)
		moves, _ := other.Request("POST", ":15672/api/leveret/kafka/groups/%2F/group/reset",
			`{"to":"latest","dry_run":true}`)
		expectText(t, string(moves), `"skipped":9,`)
		other.awaitResponse(":15672/api/queues/%2F/s", `"messages":10,`, `"offset_gaps":[{"first_offset":3,`)
		position = getJSON[streamEnd](other, "/api/queues/%2F/s").Last + 1
	}

	// The jump reaches the files. Neither a restart nor a new stream jumps.
	n.update("flush=" + strings.Repeat("x", 5<<20))
	time.Sleep(5 * time.Second)
	before := getJSON[streamEnd](other, "/api/queues/%2F/s")
	n.Restart()
	n.open().Declare("new", true, streamWithReplicas(replicas))
	publishRange(n, "new", 0, 1)
	n.readFromFirstOffset("new").readTo(1)
	n.readFromFirstOffset("s").acrossJumps().readTo(10)
	other.awaitResponse(":15672/api/queues/%2F/s", `"messages":11,`, fmt.Sprintf(`"committed_offset":%d,`, before.Last))
	if replicas == 1 && size > 1 { // a new replica copies the jump
		n.mustRun("streams", "add_replica s "+other.name(0))
		n.awaitStreamReplicas("s", int(before.Last)+1, other.name(0), n.name(size-1))
		other.readFromFirstOffset("s").acrossJumps().readTo(10)
	} else if size == 1 { // the files alone reveal the first jump
		n.Stop()
		n.removeData("log")
		n.startOrSalvage()
		publishRange(n, "s", 11, 12)
		expectResumed(t, nodes, seeds, before.Last+100, "m11")
		n.awaitResponse(":15672/api/queues/%2F/s", `"messages":12,`)
	}
}

func TestForcedStartReusesNoOffset(t *testing.T) { testcluster.Run(t, testForcedStartReusesNoOffset) }

func testForcedStartReusesNoOffset(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	n := nodes[2]
	nodes[0].open().Declare("s", true, streamWithReplicas(3))
	publishRange(nodes[0], "s", 0, 3)
	n.awaitStreamReplicas("s", 3, allNames(nodes)...)
	n.Stop()
	publishRange(nodes[0], "s", 3, 6)
	nodes[0].Kill()
	nodes[1].Kill()
	n.runCtl("force_boot --alone")
	n.Start()
	n.readFromFirstOffset("s").readTo(3)
	publishRange(n, "s", 3, 10)
	expectResumed(t, nodes[2:], seeds[2:], 6, "m3")
}

// Up to data format 8, nothing but its files need tell the end of an unreplicated stream.
func TestSalvagedStreamFileReusesNoOffset(t *testing.T) {
	testcluster.Run(t, testSalvagedStreamFileReusesNoOffset)
}

func testSalvagedStreamFileReusesNoOffset(t *testing.T) {
	nodes, seeds := startKafkaNodes(t, 1)
	n := nodes[0]
	n.open().Declare("s", true, amqp.Table{"x-queue-type": "stream"})
	for range 2 {
		n.update("flush=" + strings.Repeat("x", 5<<20))
		time.Sleep(time.Second)
	}
	n.Stop()
	f, err := os.OpenFile(n.segmentFiles()[0], os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt([]byte("corrupt"), 0)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	n.startOrSalvage()
	publishRange(n, "s", 0, 1)
	expectResumed(t, nodes, seeds, 100, "m0")
}

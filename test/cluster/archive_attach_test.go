package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/archivetest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const archiveList = "/api/leveret/archive/cold/streams"

// archiveOld makes the streams that start with "old" upload quickly.
func (n *node) archiveOld() {
	n.put("policies/%2F/p", `{"pattern":"^old","definition":{"archive":"cold","stream-max-segment-age":"1s"}}`)
}

// awaitArchiveID returns the ID of the only archive, once that has a manifest and the given end.
func (n *node) awaitArchiveID(end int) string {
	n.t.Helper()
	n.awaitResponse(":15672"+archiveList, fmt.Sprintf(`"end_offset":%d,`, end), `"cluster":"`)
	return getJSON[[]struct{ ID string }](n, archiveList)[0].ID
}

func (n *node) expectStreamsOutput(words string, succeeds bool, want string) {
	n.t.Helper()
	if out, err := n.tool("streams", words); (err == nil) != succeeds || !strings.Contains(out, want) {
		n.t.Errorf("%s returned %v, want %q:\n%s", words, err, want, out)
	}
}

func TestAttachOnAnEmptyCluster(t *testing.T) { testcluster.Run(t, testAttachOnAnEmptyCluster) }

func testAttachOnAnEmptyCluster(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	lost := startClusterWith(t, 1, store.Config("cold"))[0]
	lost.archiveOld()
	lost.open().Declare("old", true, streamWithReplicas(1))
	publishRange(lost, "old", 0, 200)
	id := lost.awaitArchiveID(200)
	lost.Kill()
	source, attach := store.Objects(""), "attach_archive cold "+id

	nodes := startClusterWith(t, 3, store.Config("cold"))
	awaitVoters(t, nodes)
	n := nodes[1]
	n.expectStreamsOutput("list_archives warm", false, "no store named")
	n.expectStreamsOutput("attach_archive cold ../backups s", false, "hexadecimal")
	n.expectStreamsOutput("attach_archive cold "+strings.Repeat("0", 32)+" s", false, "has no archive")
	n.expectStreamsOutput(attach+" s --dry-run --from-offset 5 --to-offset 7", true, "offsets 5 to 7")
	if queues := getJSON[[]any](n, "/api/queues"); len(queues) > 0 {
		t.Fatalf("a refusal or a dry run has declared %v", queues)
	}
	nodes[0].expectStreamsOutput(attach+" s", true, "Attached offsets 0 to 199")
	n.expectStreamsOutput(attach+" s --from-offset 1", false, "has had messages")
	n.expectStreamsOutput("list_archives cold", true, "s in /")
	n.awaitStreamReplicas("s", 200, allNames(nodes)...)

	// This stream gets its replicas later, and its new leader has only a snapshot.
	nodes[0].open().Declare("grown", true, streamWithReplicas(1))
	waiting := n.readFromFirstOffset("grown")
	n.mustRun("streams", attach+" grown")
	waiting.readTo(200)
	n.mustRun("streams", "add_replica grown "+n.name(1))
	n.mustRun("streams", "add_replica grown "+nodes[2].name(2))
	n.awaitStreamReplicas("grown", 200, allNames(nodes)...)

	nodes[0].Kill()
	n.expectStreamsOutput(attach+" s", true, "Attached offsets 0 to 199")
	publishRange(n, "grown", 200, 210)
	n.readFromFirstOffset("grown").acrossJumps().readTo(210)
	n.Kill()
	nodes[2].Kill()
	launchCluster(t, nodes)
	publishRange(n, "s", 200, 210)
	for _, name := range []string{"s", "grown"} {
		n.awaitStreamReplicas(name, 210, allNames(nodes)...)
		nodes[0].readFromFirstOffset(name).acrossJumps().readTo(210)
		if out := n.mustRun("ctl", "delete_queue "+name); strings.Contains(out, "object store") {
			t.Errorf("delete_queue warns about attached objects: %s", out)
		}
	}
	n.awaitResponse(":15672"+archiveList, `"used_by":[]`)
	nodes[2].Kill()
	n.awaitResponse(":15672"+archiveList, `"used_by":null`)
	if !maps.EqualFunc(source, store.Objects(""), bytes.Equal) {
		t.Error("the bucket has changed")
	}
}

//tier:race
func TestAttachThroughFailover(t *testing.T) { testcluster.Run(t, testAttachThroughFailover) }

func testAttachThroughFailover(t *testing.T) {
	const job = ":15672/api/leveret/queues/%2F/s/attach"
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, store.Config("cold"))
	awaitVoters(t, nodes)
	n := nodes[1]
	n.archiveOld()
	n.open().Declare("old", true, streamWithReplicas(1))
	publishRange(n, "old", 0, 10)
	attach := "attach_archive cold " + n.awaitArchiveID(10) + " s"
	nodes[0].open().Declare("s", true, streamWithReplicas(3))
	n.awaitStreamReplicas("s", 0, allNames(nodes)...)
	during := func(succeeds bool, want string, interrupt func()) {
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			n.expectStreamsOutput(attach, succeeds, want)
		}()
		n.awaitResponse(job, `"running"`)
		interrupt()
		<-ended
	}
	store.SetFault(archivetest.NoReads)
	during(false, "cancelled", func() {
		n.expectStreamsOutput(attach+" --to-offset 3", false, "another job")
		if body, err := n.Request("DELETE", job, ""); !bytes.Contains(body, []byte("cancelled")) {
			t.Errorf("DELETE returned %s, %v", body, err)
		}
	})
	during(true, "Verified 0 of 1 objects", func() {
		time.Sleep(6 * time.Second)
		nodes[0].Kill()
		store.SetFault(archivetest.None)
	})
	n.readFromFirstOffset("s").readTo(10)
}

func TestAttachKafkaTransactions(t *testing.T) { testcluster.Run(t, testAttachKafkaTransactions) }

func testAttachKafkaTransactions(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	nodes, seeds := startKafkaCluster(t, store.Config("cold"))
	n := nodes[0]
	n.archiveOld()
	kafkaload.NewLoad(t, kafkaload.Options{Topic: "old", Partitions: 1}, seeds...)
	kafkaload.NewLoad(t, kafkaload.Options{Topic: "new", Partitions: 1}, seeds...)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	producer, future := newKafkaClient(t, seeds, kgo.TransactionalID("p")), time.Now().Add(30*time.Minute)
	for _, r := range []kgo.Record{{Value: []byte("aborted")}, {Value: []byte("a")},
		{Value: []byte("b"), Timestamp: future}, {Value: []byte("aborted")}, {Value: []byte("open")}} {
		r.Topic = "old"
		err := errors.Join(producer.BeginTransaction(), producer.ProduceSync(ctx, &r).FirstErr())
		if time.Sleep(1500 * time.Millisecond); string(r.Value) != "open" { // the segment becomes due meanwhile
			err = errors.Join(err, producer.EndTransaction(ctx, string(r.Value) != "aborted"))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	n.expectStreamsOutput("attach_archive cold "+n.awaitArchiveID(4)+" new", false, "one of its partitions")
	n.expectStreamsOutput("attach_archive cold "+n.awaitArchiveID(4)+" new-0", true, "offsets 0 to 3")
	n.awaitResponse(":15672"+archiveList, `"super_stream":"old","partition":0`)
	n.open().Publish("new-0", 2, "c")

	consumer := newKafkaClient(t, seeds, kgo.ConsumeTopics("new"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	var overKafka, overAMQP string
	for !strings.Contains(overKafka, "c") && ctx.Err() == nil {
		for _, r := range consumer.PollFetches(ctx).Records() {
			overKafka += fmt.Sprintf("%d%s ", r.Offset, r.Value)
		}
	}
	for _, d := range client.Take(t, n.readFromFirstOffset("new-0").deliveries, 3) {
		overAMQP += fmt.Sprintf("%d%s ", d.Headers["x-stream-offset"], d.Body)
	}
	last := getJSON[streamEnd](n, "/api/queues/%2F/new-0").Last
	if want := fmt.Sprintf("1a 2b %dc ", last); overKafka != want || overAMQP != want {
		t.Errorf("Kafka read %q and AMQP %q, want %q", overKafka, overAMQP, want)
	}
	found, err := kadm.NewClient(consumer).ListOffsetsAfterMilli(ctx, future.UnixMilli(), "new")
	if err != nil || found["new"][0].Offset != 2 {
		t.Errorf("the search by a producer's timestamp found %+v (error: %v), want offset 2", found, err)
	}
}

// TestAttachCompactedStream attaches a gap and a sparse batch, and starts within that batch.
func TestAttachCompactedStream(t *testing.T) { testcluster.Run(t, testAttachCompactedStream) }

func testAttachCompactedStream(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	nodes, seeds := startKafkaCluster(t, store.Config("cold"))
	n := nodes[0]
	n.setCompaction(true, "")
	n.open().Declare("s", true, streamWithReplicas(3))
	n.update("a=1")
	producer := newKafkaClient(t, seeds, kgo.DefaultProduceTopic("s"), kgo.ProducerLinger(time.Second))
	if err := producer.ProduceSync(t.Context(), kgo.KeyStringRecord("b", "1"), kgo.KeyStringRecord("a", "2"),
		kgo.KeyStringRecord("a", "3"), kgo.KeyStringRecord("c", "1")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	n.update("c=2")
	n.awaitCompaction("idle", 6, 6)
	n.setCompaction(true, `,"archive":"cold","stream-max-segment-age":"1s"`)
	id := n.awaitArchiveID(6)

	n = startClusterWith(t, 1, store.Config("cold"))[0]
	n.setCompaction(true, "")
	n.mustRun("streams", "attach_archive cold "+id+" s --from-offset 2")
	n.update("a") // without this tombstone, the attached value would count again
	time.Sleep(5 * time.Second)
	n.expectUpdates("3 a=3", "5 c=2", fmt.Sprint(getJSON[streamEnd](n, "/api/queues/%2F/s").Last, " a="))
	if state := n.compaction().State; state != "archived" {
		t.Errorf("the compaction is %s, want archived", state)
	}
}

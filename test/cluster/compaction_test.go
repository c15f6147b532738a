package cluster

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// setCompaction sets a policy that compacts the stream "s" without delay. more has further keys.
func (n *node) setCompaction(on bool, more string) {
	n.put("policies/%2F/p", fmt.Sprintf(`{"pattern":"^s$","apply-to":"queues","definition":{"stream-compaction":%t,
		"stream-compaction-max-lag":"1s","stream-tombstone-retention":1000%s}}`, on, more))
}

// update publishes to "s". "k=v" has the key k, and "k" is a tombstone.
func (n *node) update(updates ...string) {
	n.t.Helper()
	ch := n.open()
	err := ch.Confirm(false)
	for _, u := range updates {
		key, value, hasValue := strings.Cut(u, "=")
		var confirm *amqp.DeferredConfirmation
		if err == nil {
			confirm, err = ch.PublishWithDeferredConfirm("", "s", false, false,
				amqp.Publishing{Headers: amqp.Table{"x-kafka-key": key, "x-kafka-null": !hasValue}, Body: []byte(value)})
		}
		if err != nil || !confirm.Wait() {
			n.t.Fatalf("%s was not confirmed: %v", u, err)
		}
	}
}

// expectUpdates checks the first messages of "s", as "OFFSET KEY=VALUE".
func (n *node) expectUpdates(want ...string) {
	n.t.Helper()
	var got []string
	for _, d := range client.Take(n.t, n.readFromFirstOffset("s").deliveries, len(want)) {
		got = append(got, fmt.Sprintf("%d %s=%s", d.Headers["x-stream-offset"], d.Headers["x-kafka-key"], d.Body))
	}
	if !slices.Equal(got, want) {
		n.t.Fatalf("the stream has %q, want %q", got, want)
	}
}

type compactionStatus struct {
	State      string
	Compacted  int `json:"compacted_offset"`
	Tombstones int `json:"tombstone_offset"`
}

// compaction returns the status of the leader of "s". Its state is "unknown" if the request fails.
func (n *node) compaction() compactionStatus {
	var q struct{ Compaction compactionStatus }
	if body, _ := n.Request("GET", ":15672/api/queues/%2f/s", ""); json.Unmarshal(body, &q) != nil {
		q.Compaction.State = "unknown"
	}
	return q.Compaction
}

// awaitCompaction waits until the leader of "s" has a state, and has reached exactly the given offsets.
func (n *node) awaitCompaction(state string, compacted, tombstones int) {
	n.t.Helper()
	want := compactionStatus{state, compacted, tombstones}
	eventually(n.t, fmt.Sprintf("the compaction is %+v", want), func() bool { return n.compaction() == want })
}

func (n *node) expectDoctor(t *testing.T, texts ...string) {
	t.Helper()
	output, _ := n.runCommand("leveret doctor --data-dir " + n.Dir()) // a finding is an error
	expectText(t, output, texts...)
}

func TestDeletedKeyStaysDeleted(t *testing.T) { testcluster.Run(t, testDeletedKeyStaysDeleted) }

func testDeletedKeyStaysDeleted(t *testing.T) {
	nodes := startCluster(t, 3)
	names, leader, absent := allNames(nodes), nodes[0], nodes[2]
	awaitVoters(t, nodes)
	leader.open().Declare("s", true, streamWithReplicas(3))
	leader.update("gone=1", "kept=1", "kept=2")
	leader.setCompaction(true, "")
	leader.awaitCompaction("idle", 3, 3)

	absent.Kill()
	leader.update("gone", "kept=3")
	time.Sleep(10 * time.Second)
	nodes[1].awaitCompaction("idle", 5, 3)
	leader.expectUpdates("3 gone=", "4 kept=3")
	leader.expectDoctor(t, "compaction_stuck", "cannot be compacted on node "+names[2])
	expectText(t, nodes[1].mustRun("streams", "compaction_status s --formatter table"), names[1]+"\t5\t5\t3\t",
		"the node is unreachable")
	expectText(t, string(leader.get(":15692/metrics")), "\nrabbitmq_stream_compaction_dirty_bytes 0\n")
	for _, n := range nodes[:2] { // they forget their Raft entries, so the third replica must copy their files
		n.Stop()
		n.Start()
	}

	absent.Start()
	absent.awaitStreamReplicas("s", 5, names...)
	absent.mustRun("streams", "restart_stream s --preferred-leader-node "+names[2])
	absent.awaitCompaction("idle", 5, 5)
	absent.expectUpdates("4 kept=3")
}

func TestCompactedStreamExpires(t *testing.T) { testcluster.Run(t, testCompactedStreamExpires) }

func testCompactedStreamExpires(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[0].open().Declare("s", true, streamWithReplicas(3))
	nodes[0].mustRun("streams", "set_topic_config s retention.ms=20000")
	nodes[0].setCompaction(true, "")
	nodes[0].update("a=1", "a=2")
	time.Sleep(30 * time.Second) // a query would store the commit index of the new start offset
	for _, n := range nodes {
		n.Kill()
	}
	launchCluster(t, nodes)
	nodes[0].awaitStreamReplicas("s", 2, allNames(nodes)...)
	for _, n := range nodes {
		if strings.Contains(n.Output(), "corrupt") {
			t.Errorf("a healthy replica counts as corrupt:\n%s", n.Output())
		}
	}
}

func TestReplicaAddedDuringAPass(t *testing.T) { testcluster.Run(t, testReplicaAddedDuringAPass) }

func testReplicaAddedDuringAPass(t *testing.T) {
	const end = 203
	nodes := startCluster(t, 3)
	names, home, added := allNames(nodes), nodes[0], nodes[1]
	awaitVoters(t, nodes)
	args := streamWithReplicas(1)
	args["x-stream-max-segment-size-bytes"] = 1 // with slow fsyncs, a file for each message makes the pass long
	home.open().Declare("s", true, args)
	home.update(append(slices.Repeat([]string{"gone=1"}, end-2), "gone", "kept=1")...)
	time.Sleep(time.Minute)
	restore := home.DelaySyncs(home.Process(), 4*time.Millisecond)
	home.setCompaction(true, "")
	eventually(t, "the pass has replaced a file", func() bool { return home.compaction().Compacted > 0 })
	restore()
	restore = home.DelaySyncs(home.Process(), 20*time.Millisecond) // too slow to serve all files in one page
	home.mustRun("streams", "add_replica s "+names[1])
	home.awaitStreamReplicas("s", end, names[:2]...)
	if s := home.compaction(); s.State != "running" || s.Compacted >= end-3 {
		t.Fatalf("the new replica may have copied no old value: %+v", s)
	}
	restore()
	home.awaitCompaction("idle", end, end)
	added.mustRun("streams", "restart_stream s --preferred-leader-node "+names[1])
	added.awaitCompaction("idle", end, end)
	added.expectUpdates("202 kept=1")
}

// TestCopyOfCompactedFilesIsKept restarts a replica that has never compacted anything itself.
func TestCopyOfCompactedFilesIsKept(t *testing.T) { testcluster.Run(t, testCopyOfCompactedFilesIsKept) }

func testCopyOfCompactedFilesIsKept(t *testing.T) {
	nodes := startCluster(t, 3)
	names, home := allNames(nodes), nodes[0]
	awaitVoters(t, nodes)
	home.setCompaction(true, "")
	home.open().Declare("s", true, streamWithReplicas(1))
	home.update("a=1", "a=2")
	home.awaitCompaction("idle", 2, 2)
	home.setCompaction(false, "")
	for i := 1; i <= 2; i++ { // the second one copies the copy
		home.mustRun("streams", "add_replica s "+names[i])
		home.awaitStreamReplicas("s", 2, names[:i+1]...)
		nodes[i].Stop()
		nodes[i].Start()
		home.awaitStreamReplicas("s", 2, names[:i+1]...)
		if strings.Contains(nodes[i].Output(), "will be replaced") {
			t.Fatalf("%s discards its replica", names[i])
		}
		home.mustRun("streams", "restart_stream s --preferred-leader-node "+names[i])
	}
}

// TestCompactedStreamGainsReplicas starts with a standalone node, and deletes keys in between.
//
//tier:race
func TestCompactedStreamGainsReplicas(t *testing.T) {
	testcluster.Run(t, testCompactedStreamGainsReplicas)
}

func testCompactedStreamGainsReplicas(t *testing.T) {
	nodes := growStandalone(t, func(n *node) {
		n.setCompaction(true, "")
		n.open().Declare("s", true, streamWithReplicas(1))
		n.update("early=1", "early", "k1=1", "k2=1", "kept=")
		n.awaitCompaction("idle", 5, 5)
		n.Kill()
	})
	names, home := allNames(nodes), nodes[0]
	awaitVoters(t, nodes)
	for i := 1; i <= 2; i++ {
		home.update(append(slices.Repeat([]string{"busy=" + strings.Repeat("x", 1000)}, 48), "busy", fmt.Sprint("k", i))...)
		time.Sleep(2 * time.Second)
		home.mustRun("streams", "add_replica s "+names[i])
		home.awaitStreamReplicas("s", 5+50*i, names[:i+1]...)
	}
	home.update("last=1")
	for i, n := range nodes {
		n.mustRun("streams", "restart_stream s --preferred-leader-node "+names[i])
		n.awaitCompaction("idle", 106, 106)
		n.expectUpdates("4 kept=", "105 last=1")
	}

	home.setCompaction(false, "")
	home.awaitCompaction("", 0, 0)
	home.update("last=2")
	time.Sleep(5 * time.Second)
	home.expectUpdates("4 kept=", "105 last=1", "106 last=2")
	home.setCompaction(true, "")
	home.awaitCompaction("idle", 107, 107)
	home.expectUpdates("4 kept=", "106 last=2")
}

// TestCompactionRemovesAbortedBatches reads from each replica after the stream has forgotten the abort.
func TestCompactionRemovesAbortedBatches(t *testing.T) {
	testcluster.Run(t, testCompactionRemovesAbortedBatches)
}

func testCompactionRemovesAbortedBatches(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	nodes[0].setCompaction(true, "")
	nodes[0].open().Declare("s", true, streamWithReplicas(3))
	producer := newKafkaClient(t, seeds, kgo.TransactionalID("t"), kgo.DefaultProduceTopic("s"))
	for _, outcome := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		err := producer.BeginTransaction()
		if value := fmt.Sprint(outcome); err == nil {
			err = producer.ProduceSync(t.Context(), kgo.KeyStringRecord("a", value), kgo.KeyStringRecord("b", "old"),
				kgo.KeyStringRecord("b", value)).FirstErr()
		}
		if time.Sleep(5 * time.Second); err == nil {
			err = producer.EndTransaction(t.Context(), outcome)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	nodes[0].update("c=1")
	for i, n := range nodes {
		n.mustRun("streams", "restart_stream s --preferred-leader-node "+n.name(i))
		n.awaitCompaction("idle", 7, 7)
		n.expectUpdates("0 a=true", "2 b=true", "6 c=1")
	}
}

func TestCompactionWithExportAndArchive(t *testing.T) {
	testcluster.Run(t, testCompactionWithExportAndArchive)
}

func testCompactionWithExportAndArchive(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, store.Config("cold"))
	awaitVoters(t, nodes)
	n := nodes[0]
	n.setCompaction(true, `,"export":"missing"`)
	n.open().Declare("s", true, streamWithReplicas(3))
	n.update("a=1", "a=2")
	time.Sleep(5 * time.Second)
	n.expectUpdates("0 a=1", "1 a=2")
	n.setCompaction(true, `,"export":"cold"`)
	n.awaitCompaction("idle", 2, 2)

	n.setCompaction(true, `,"archive":"cold","local-max-length-bytes":0,"stream-max-segment-age":"1s"`)
	n.update("a=3", "a=4")
	n.awaitArchive("s", "the upload", func(s archiveStatus) bool { return s.Archived == 4 && s.LocalFirst == 2 })
	n.setCompaction(true, "") // the objects remain
	time.Sleep(5 * time.Second)
	n.awaitCompaction("archived", 2, 2)
	n.expectUpdates("1 a=2", "2 a=3", "3 a=4")
	n.expectDoctor(t, "compaction_archived")
}

func TestCompactionDuringADiskAlarm(t *testing.T) { testcluster.Run(t, testCompactionDuringADiskAlarm) }

func testCompactionDuringADiskAlarm(t *testing.T) {
	n := startCluster(t, 1)[0]
	n.open().Declare("s", true, streamWithReplicas(1))
	n.update("k=1", "k=2")
	n.mustRun("ctl", "set_disk_free_limit 1000000GB")
	n.awaitResponse(":15672/api/nodes", `"disk_free_alarm":true`)
	n.setCompaction(true, "")
	n.awaitCompaction("idle", 2, 2)
	n.expectUpdates("1 k=2")
}

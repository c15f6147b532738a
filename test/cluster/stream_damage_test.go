package cluster

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// corruptStream declares the stream s with one replica, on this node. Its 30 first messages are corrupt, and two
// others follow.
func (n *node) corruptStream() {
	n.open().Declare("s", true, streamWithReplicas(1))
	publishRange(n, "s", 0, 30)
	for _, size := range []int{5 << 20, 1} { // after these, the first messages are only in the segment files
		n.open().Publish("s", amqp.Persistent, strings.Repeat("x", size))
		time.Sleep(2 * time.Second)
	}
	file := n.segmentFiles()[0]
	n.writeAt(file, bytes.Index(n.readUsedBytes(file), []byte("m17")), []byte("bad"))
}

func TestConsumersWaitAtLostMessages(t *testing.T) {
	testcluster.Run(t, testConsumersWaitAtLostMessages)
}

func testConsumersWaitAtLostMessages(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	host, other := nodes[0], nodes[1]
	host.corruptStream()
	poll := func(client *kgo.Client) int {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		return client.PollFetches(ctx).NumRecords()
	}
	kafka, deliveries := newKafkaClient(t, seeds, kgo.ConsumeTopics("s")), other.readStream("s", 10)
	if records := poll(kafka); records > 0 {
		t.Fatalf("the Kafka consumer got %d records after the lost ones", records)
	}
	select {
	case <-deliveries:
		t.Fatal("the AMQP consumer has passed the lost messages")
	default:
	}
	browsed, _ := other.Request("GET", ":15672/api/leveret/queues/%2F/s/messages", "")
	expectText(t, string(browsed), `"conflict"`, "offsets 0 to 29")
	other.expectDoctor(t, "stream_messages_lost", "offsets 0 to 29", "skip_lost_messages")
	expectText(t, other.mustRun("streams", "skip_lost_messages s --yes"), "continue at offset 30")
	expectText(t, host.Output(), "audit: messages skipped vhost=/ queue=s messages=30 first_offset=0 end_offset=30 by=rmq-cli")
	expectOffset30 := func(deliveries <-chan amqp.Delivery) {
		select {
		case d := <-deliveries:
			if offset := d.Headers["x-stream-offset"]; offset != int64(30) {
				t.Fatalf("the consumer continues at offset %v", offset)
			}
		case <-time.After(time.Minute):
			t.Fatal("the consumer still waits")
		}
	}
	if expectOffset30(deliveries); poll(kafka) == 0 {
		t.Fatal("the Kafka consumer still waits")
	}
	host.Kill()
	host.Start()
	expectOffset30(host.readStream("s", 10))
	expectText(t, other.mustRun("streams", "skip_lost_messages s"), "nothing was changed")
}

func TestBackupReportsCorruptData(t *testing.T) { testcluster.Run(t, testBackupReportsCorruptData) }

func testBackupReportsCorruptData(t *testing.T) {
	nodes := startCluster(t, 3)
	host, other, file := nodes[0], nodes[1], filepath.Join(t.TempDir(), "backup")
	awaitVoters(t, nodes)
	host.corruptStream()
	const finding = `queue "s" in virtual host "/" (the stream's files lack the offsets 0 to 29)`
	other.expectExit(65, "backup_cluster "+file, "on node "+host.name(0), finding, "kept as")
	other.expectExit(65, "restore_cluster --verify "+file, finding)
	host.expectExit(65, "backup "+file, finding, file+".corrupt")
	other.mustRun("ctl", "restore "+file+".corrupt --data-dir "+t.TempDir())

	other.mustRun("streams", "skip_lost_messages s --yes")
	other.mustRun("ctl", "backup_cluster "+file)
	other.mustRun("ctl", "restore_cluster --verify "+file)
}

func TestCorruptJumpFailsNoBackup(t *testing.T) { testcluster.Run(t, testCorruptJumpFailsNoBackup) }

func testCorruptJumpFailsNoBackup(t *testing.T) {
	nodes, _ := startKafkaNodes(t, 1)
	n := nodes[0]
	n.open().Declare("s", true, amqp.Table{"x-queue-type": "stream"})
	publishRange(n, "s", 0, 3)
	n.runCtl("backup " + n.backupFile())
	loseDisks(n)
	n.runCtl("restore " + n.backupFile())
	n.Start()
	publishRange(n, "s", 3, 6)
	n.update("flush=" + strings.Repeat("x", 5<<20))
	time.Sleep(5 * time.Second)
	file := n.segmentFiles()[0]
	n.writeAt(file, bytes.Index(n.readUsedBytes(file), []byte("Wide")), []byte("bad"))
	n.runCtl("backup " + n.backupFile())
	n.readFromFirstOffset("s").acrossJumps().readTo(6)
}

func TestBackupReportsMissingFileOfOnlyReplica(t *testing.T) {
	testcluster.Run(t, testBackupReportsMissingFileOfOnlyReplica)
}

func testBackupReportsMissingFileOfOnlyReplica(t *testing.T) {
	nodes := startCluster(t, 3)
	host, other, file := nodes[0], nodes[1], filepath.Join(t.TempDir(), "backup")
	awaitVoters(t, nodes)
	host.corruptStream()
	host.open().Declare("q", true, nil)
	for range 20 { // the message store drops the records of the stream's messages
		ch := host.open()
		ch.Publish("q", amqp.Persistent, strings.Repeat("x", 1<<20))
		host.mustRun("ctl", "purge_queue q")
	}
	host.Stop()
	host.removeData("stream")
	host.Start()
	awaitVoters(t, nodes)
	other.expectExit(65, "backup_cluster "+file, `queue "s" in virtual host "/" (the stream's files lack the offsets 0`)
	other.expectExit(65, "restore_cluster --verify "+file, host.name(0))

	other.mustRun("streams", "skip_lost_messages s --yes")
	other.mustRun("ctl", "backup_cluster "+file)
}

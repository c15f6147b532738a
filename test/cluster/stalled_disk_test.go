package cluster

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestMonitoringDuringStalledDisk stalls the disk under a publish and a declare. The endpoints from which an
// operator learns of the stall must keep responding, and the memory alarm must work.
func TestMonitoringDuringStalledDisk(t *testing.T) {
	testcluster.RunCase(t, "cluster", func(t *testing.T) { monitorStalledDisk(t, startCluster(t, 3)[0]) })
	testcluster.RunCase(t, "standalone", func(t *testing.T) {
		n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
		n.Start()
		monitorStalledDisk(t, n)
	})
}

func monitorStalledDisk(t *testing.T, n *node) {
	n.declareFilled("stored", nil, 10)
	n.Restart() // lists and findings now read these messages from the disk
	eventually(t, "the node is ready", n.isReady)
	publisher, declarer := n.open(), n.open()
	publisher.Declare("q", true, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "stored"})
	var declaring sync.WaitGroup
	defer declaring.Wait()
	restore := n.DelaySyncs(n.Process(), time.Hour)
	defer restore()
	// The first message also makes the message store preallocate its next segment.
	publisher.Send("", "q", amqp.Publishing{DeliveryMode: amqp.Persistent})
	declaring.Go(func() { _, _ = declarer.QueueDeclare("new", true, false, false, false, quorumType) })
	eventually(t, "the node is not ready", func() bool {
		for _, path := range []string{"nodes", "overview", "queues", "leveret/attention", "health/checks/alarms",
			"health/checks/local-alarms", "health/checks/virtual-hosts", "health/checks/port-listener/5672"} {
			n.get(":15672/api/" + path)
		}
		n.get(":15692/metrics")
		return !n.isReady()
	})
	n.mustRun("ctl", "set_vm_memory_high_watermark absolute 1000")
	expectText(t, string(n.get(":15672/api/nodes?columns=mem_alarm")), "true")
	restore()
	eventually(t, "the node is ready", n.isReady)
}

// TestElectionWaitsForASlowVoter needs the vote of a node whose fsyncs take longer than the election timeout.
func TestElectionWaitsForASlowVoter(t *testing.T) { testcluster.Run(t, testElectionWaitsForASlowVoter) }

func testElectionWaitsForASlowVoter(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].declareFilled("work", quorumType, 5)
	awaitVoters(t, nodes)
	awaitInSync(t, nodes, "work")
	restore := nodes[2].DelaySyncs(nodes[2].Process(), 5500*time.Millisecond)
	nodes[0].Kill()
	nodes[1].awaitLogLine("queue=work", " leader=")
	nodes[1].awaitLogLine("metadata Raft group has a quorum and a leader again")
	restore()
	consumeRange(nodes[1], "work", 5)
}

// TestLeaderIsRemovedForASlowSuccessor needs a leadership transfer to a node whose fsyncs take longer than Raft
// waits for a transfer, while a publisher keeps adding entries.
func TestLeaderIsRemovedForASlowSuccessor(t *testing.T) {
	testcluster.Run(t, testLeaderIsRemovedForASlowSuccessor)
}

func testLeaderIsRemovedForASlowSuccessor(t *testing.T) {
	nodes := startClusterWith(t, 3, fixedLeaders)
	awaitVoters(t, nodes)
	old, slow := nodes[0], nodes[1]
	old.declareFilled("work", amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}, 0)
	old.mustRun("queues", "add_member work "+slow.name(1))
	awaitInSync(t, nodes[:2], "work")
	restore := slow.DelaySyncs(slow.Process(), 2700*time.Millisecond)
	ctx, stop := context.WithCancel(t.Context())
	var publisher sync.WaitGroup
	defer publisher.Wait()
	defer stop()
	ch := old.open()
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	var confirms []*amqp.DeferredConfirmation
	publisher.Go(func() {
		for pauseFor(ctx, time.Second) {
			// Small messages would be gathered instead of staged, and so not keep the successor behind.
			c, err := ch.PublishWithDeferredConfirm("", "work", false, false,
				amqp.Publishing{MessageId: fmt.Sprint(len(confirms)), Body: make([]byte, 20<<10)})
			if err != nil {
				t.Error(err)
				return
			}
			confirms = append(confirms, c)
		}
	})
	time.Sleep(5 * time.Second) // the successor falls behind
	old.mustRun("queues", "delete_member work "+old.name(0))
	stop()
	restore()
	publisher.Wait()
	for i, c := range confirms {
		if !c.Wait() {
			t.Fatalf("message %d was not confirmed", i)
		}
	}
	old.Kill()
	for i, d := range client.Take(t, slow.open().Deliveries("work", true), len(confirms)) {
		if d.MessageId != fmt.Sprint(i) {
			t.Fatalf("message %d has the ID %s", i, d.MessageId)
		}
	}
}

package cluster

import (
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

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

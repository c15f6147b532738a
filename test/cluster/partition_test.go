package cluster

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// startTraffic declares one classic queue on each node, and starts a publisher and a consumer for
// it on the following nodes.
func startTraffic(t *testing.T, nodes []*node) (all []*traffic) {
	t.Helper()
	for i, home := range nodes {
		next, last := nodes[(i+1)%len(nodes)], nodes[(i+2)%len(nodes)]
		all = append(all, newTraffic(t, "of "+string(rune('a'+i)), home, next, last))
	}
	return all
}

// TestShortPartitionOnlyPausesClients partitions a node for 5 s under load. The inter-node sessions
// resume afterwards, so clients see only a pause.
//
//tier:race
func TestShortPartitionOnlyPausesClients(t *testing.T) {
	testcluster.Run(t, testShortPartitionOnlyPausesClients)
}

func testShortPartitionOnlyPausesClients(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	all := startTraffic(t, nodes)
	time.Sleep(time.Second)
	nodes[1].Partition()
	time.Sleep(5 * time.Second)
	nodes[1].Heal()
	time.Sleep(2 * time.Second)
	for _, r := range all {
		r.finish()
		r.checkExactlyOnce()
	}
}

// TestLongPartitionLosesNothing partitions a node for longer than the session timeout of 10 s. No
// confirmed message may be lost. Messages that consumers on the other side of the partition had not
// acknowledged must be delivered again with the redelivered flag.
func TestLongPartitionLosesNothing(t *testing.T) { testcluster.Run(t, testLongPartitionLosesNothing) }

func testLongPartitionLosesNothing(t *testing.T) {
	long := 30 * time.Second
	if testing.Short() {
		long = 12 * time.Second
	}
	nodes := startClusterWith(t, 3, singleCopies)
	all := startTraffic(t, nodes)
	time.Sleep(time.Second)
	nodes[1].Partition()
	time.Sleep(long)
	nodes[1].Heal()
	healed := time.Now()
	for _, r := range all {
		r.awaitProgress()
	}
	t.Logf("all queues accept messages again after %v", time.Since(healed).Round(time.Millisecond))
	for _, r := range all {
		r.finish()
	}
}

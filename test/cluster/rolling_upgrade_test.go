package cluster

import (
	"fmt"
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testsize"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/olddata"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// parkedCount is how many messages stay in each parked queue from before the upgrade until the test ends.
const parkedCount = 200

// TestRollingUpgrade replaces the nodes of a released cluster one at a time under all workloads. In each mixed
// state, old and new nodes change definitions and restart. After the upgrade all nodes restart, one node is restored
// from a backup that the release took, and the messages that the release stored are read back.
func TestRollingUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	t.Run(harness.Release2, upgradeRelease2)
	for _, commit := range harness.Releases[slices.Index(harness.Releases, harness.Release3):] {
		t.Run(commit, func(t *testing.T) { upgradeAllProtocols(t, commit) })
	}
}

// upgradeRelease2 runs the AMQP 0-9-1 workloads. AMQP 1.0 must be refused until the last node is upgraded.
func upgradeRelease2(t *testing.T) {
	t.Parallel()
	nodes := prepareCluster(t, 3, "")
	f := launchRelease(t, nodes, harness.Release2)
	// The release has known faults that this test must not provoke while old nodes run. It drops publishes to a
	// queue that its host has not opened yet, and to exclusive queues of unreachable nodes. It drops direct replies
	// when a link is busy.
	f.locator, f.probes = "client-local", []probe{probeNewQueues}
	f.begin(allWorkloads())
	f.upgradeNodes([]probe{probeExclusive, probeReplies, probeNewQueues}, func(upgraded, _ *node) {
		upgraded.expectAMQP10Refused(t, f.nameOf(nodes[len(nodes)-1]))
	})
}

// upgradeAllProtocols runs the workloads of all protocols and features. The release also writes the data set of package
// olddata, which both versions extend in each mixed state. With -short, only a sample of the workloads runs.
func upgradeAllProtocols(t *testing.T, commit string) {
	t.Parallel()
	nodes := prepareCluster(t, 3, fixedLeaders+messagingConfig+"enabled_plugins = "+olddata.Plugins+
		"\nstream.listeners.tcp.default = 0.0.0.0:5552\n")
	seeds := listenForKafka(nodes...)
	listeners := func(n *node) olddata.Node {
		host := n.ClientIP()
		return olddata.Node{AMQP: n.Address(), HTTP: n.API(), Stream: n.streamAddress(), Kafka: host + ":9092",
			MQTT: host + ":1883", STOMP: host + ":61613", Clustered: true}
	}
	f := launchRelease(t, nodes, commit)
	f.rate /= 3 // with this many workloads, the usual rate starves the nodes on a busy machine
	f.await("all nodes vote", f.checkNodes)
	data := olddata.Write(t, listeners(nodes[0])) // not on the node that is restored, which loses its later messages
	f.sampleWorkloads(fault{needs: []string{redeclaredQueue}}, testsize.Pick(1, *faultsShare, *faultsShare))
	f.begin(f.chosenWorkloads())
	f.beginRetained()
	f.beginStreams(f.chosenStreams())
	f.beginKafka(seeds)
	f.upgradeNodes(f.probes, func(upgraded, old *node) {
		data.Extend(t, listeners(upgraded))
		data.Extend(t, listeners(old))
	})
	data.Verify(t, listeners(nodes[2]))
}

// launchRelease starts prepared nodes with the binary of a release.
func launchRelease(t *testing.T, nodes []*node, commit string) *faultRun {
	release := harness.Released(t, commit)
	f := newFaultRun(t, nodes)
	for _, n := range nodes {
		n.UseSmallDisk()
		n.UseBinary(release)
		f.binary[n] = release
	}
	launchCluster(t, nodes)
	return f
}

// upgradeNodes runs the steps of TestRollingUpgrade, and calls mixed in each mixed state. allProbes replace f.probes
// except in the steps that restart a node while the release is still in use.
func (f *faultRun) upgradeNodes(allProbes []probe, mixed func(upgraded, old *node)) {
	t, nodes := f.t, f.nodes
	parked := f.park()
	backup := f.backUp(nodes[2])
	for i, end := range []func(*node){(*node).Stop, (*node).Kill, (*node).Stop} {
		f.step(fault{name: fmt.Sprint("upgrade-n", i), do: func(f *faultRun) {
			end(nodes[i])
			f.awaitAvailable(nodes[i])
			nodes[i].UseBinary("")
			delete(f.binary, nodes[i])
			nodes[i].Start()
		}})
		if i < len(nodes)-1 {
			f.useMixedCluster(nodes[i], nodes[i+1], allProbes)
			mixed(nodes[i], nodes[i+1])
		}
	}

	for i, queue := range parked[:3] { // one of each type
		nodes[i].peekOverAMQP10(queue)
	}

	f.locator, f.probes = "random", allProbes
	f.step(fault{name: "kill-all", do: func(f *faultRun) { f.killAndStart(nodes...) }})
	f.step(fault{name: "restore-old-backup", do: func(f *faultRun) {
		f.expectRestore(nodes[2], backup.began)
		nodes[2].Stop()
		f.restoreFrom(nodes[2], backup)
		nodes[2].Start()
	}})
	for i, queue := range parked {
		if count, _ := nodes[0].open().Ready(queue); count != parkedCount {
			t.Fatalf("%s holds %d messages, want %d", queue, count, parkedCount)
		}
		consumeRange(nodes[i%len(nodes)], queue, parkedCount)
	}
}

// park declares a queue of each type on each node, fills them, and returns their names.
func (f *faultRun) park() (queues []string) {
	for i, n := range f.nodes {
		for _, kind := range []string{"classic", "mirrored", "quorum"} {
			queue, arguments := fmt.Sprint("parked.", kind, i), amqp.Table(nil)
			if kind == "quorum" {
				arguments = quorumArguments(3)
			}
			ch := n.open()
			ch.Declare(queue, true, arguments)
			ch.Close()
			publishRange(n, queue, 0, parkedCount)
			queues = append(queues, queue)
		}
	}
	return queues
}

// useMixedCluster changes definitions through an upgraded and an old node, and then restarts both. The restarts
// make each version read back what the other version replicated to it.
func (f *faultRun) useMixedCluster(upgraded, old *node, allProbes []probe) {
	restartProbes := f.probes
	f.probes = allProbes
	f.step(fault{name: "mixed-definitions", do: func(f *faultRun) {
		for _, n := range []*node{upgraded, old} {
			limit := 1e6 + 10*f.steps + slices.Index(f.nodes, n)
			f.retryCommand(n, "ctl", "set_policy", "limit", `^load\.(quorum|classic)`, fmt.Sprintf(`{"max-length":%d}`, limit))
			f.retryCommand(n, "ctl", "add_user", fmt.Sprint("user", limit), "password")
		}
		f.retryCommand(f.pick([]*node{upgraded, old}), "ctl", "delete_queue", redeclaredQueue)
		f.deletionOutput = redeclaredQueue
		awaitSameDefinitions(f.t, f.nodes)
	}})
	f.probes = restartProbes
	f.step(fault{name: "mixed-restarts", do: func(f *faultRun) {
		for _, n := range []*node{old, upgraded} {
			n.Kill()
			f.awaitAvailable(n)
			n.Start()
		}
	}})
}

package cluster

import (
	"fmt"
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/olddata"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// parkedCount is how many messages stay in each parked queue from before the upgrade until the test ends.
const parkedCount = 200

// TestRollingUpgrade replaces the nodes of the latest release one at a time under load. In each mixed state, old and
// new nodes change definitions, restart, and extend data sets that were declared before and during the upgrade.
//
//tier:e2e
func TestRollingUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	f, released := loadRelease(t, harness.LatestRelease)
	nodes, sets := f.nodes, []*olddata.Set{released}
	f.upgrade(func() {
		f.upgradeNode(nodes[0], (*node).Stop)
		sets = append(sets, olddata.WriteSample(t, nodes[0].listeners(), "through-new"),
			olddata.WriteSample(t, nodes[1].listeners(), "through-old"))
		f.useMixedCluster(nodes[0], nodes[1], sets)
		f.upgradeNode(nodes[1], (*node).Kill)
		f.useMixedCluster(nodes[1], nodes[2], sets)
		f.upgradeNode(nodes[2], (*node).Stop)
	})
	for _, data := range sets {
		data.Verify(t, nodes[2].listeners())
	}
}

// configureAllProtocols opens the listeners that package olddata needs from the next start on. It returns Kafka's.
func configureAllProtocols(nodes []*node) (seeds []string) {
	for _, n := range nodes {
		n.appendConfig(messagingConfig + "enabled_plugins = " + olddata.Plugins +
			"\nstream.listeners.tcp.default = 0.0.0.0:5552\n")
	}
	return listenForKafka(nodes...)
}

func (n *node) listeners() olddata.Node {
	host := n.ClientIP()
	return olddata.Node{AMQP: n.Address(), HTTP: n.API(), Stream: n.streamAddress(), Kafka: host + ":9092",
		MQTT: host + ":1883", STOMP: host + ":61613", Clustered: true}
}

// loadRelease starts a cluster of a release, which writes the data set of package olddata and then runs the workloads
// of all protocols and features. With -short, only a sample of the workloads runs.
func loadRelease(t *testing.T, commit string) (*faultRun, *olddata.Set) {
	nodes := prepareCluster(t, 3, fixedLeaders)
	seeds := configureAllProtocols(nodes)
	f := launchRelease(t, nodes, commit)
	f.rate /= 3 // with this many workloads, the usual rate starves the nodes on a busy machine
	f.await("all nodes vote", f.checkNodes)
	// Not on the node that is restored, which may lose its later messages.
	data := olddata.Write(t, nodes[0].listeners(), commit)
	f.sampleWorkloads(fault{needs: []string{redeclaredQueue, "load.classic0"}},
		testkit.Size(1, *faultsShare, *faultsShare))
	f.begin(f.chosenWorkloads())
	f.beginRetained()
	f.beginStreams(f.chosenStreams())
	f.beginKafka(seeds)
	return f, data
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

// upgrade leaves a backlog in queues of each type, and calls replaceNodes. Afterwards all nodes restart, the last one
// is restored from a backup that the release took, and the backlog is read back.
func (f *faultRun) upgrade(replaceNodes func()) {
	t, nodes := f.t, f.nodes
	parked := f.park()
	backup := f.backUp(nodes[2])
	replaceNodes()
	awaitClusterVersion(t, nodes)
	for i, queue := range parked[:3] { // one of each type
		nodes[i].peekOverAMQP10(queue)
	}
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

// upgradeNode ends a node of the release, and starts it with the current version.
func (f *faultRun) upgradeNode(n *node, end func(*node)) {
	f.step(fault{name: fmt.Sprint("upgrade-n", slices.Index(f.nodes, n)), do: func(f *faultRun) {
		end(n)
		f.awaitAvailable(n)
		expectOldClusterVersion(f.t, "before the last node was upgraded", f.nodes)
		n.UseBinary("")
		delete(f.binary, n)
		n.Start()
	}})
}

// useMixedCluster changes definitions through an upgraded and an old node, restarts both, and extends the data sets
// through both. The restarts make each version read back what the other version replicated to it.
func (f *faultRun) useMixedCluster(upgraded, old *node, sets []*olddata.Set) {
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
	f.step(fault{name: "mixed-restarts", do: func(f *faultRun) {
		for _, n := range []*node{old, upgraded} {
			n.Kill()
			f.awaitAvailable(n)
			n.Start()
		}
	}})
	for _, data := range sets {
		data.Extend(f.t, upgraded.listeners())
		data.Extend(f.t, old.listeners())
	}
}

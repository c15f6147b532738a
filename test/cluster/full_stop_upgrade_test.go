package cluster

import (
	"net/http"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/olddata"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// startRelease starts three nodes of a release, and waits until all of them vote.
func startRelease(t *testing.T, commit, extraConfig string) []*node {
	t.Helper()
	nodes := prepareCluster(t, 3, extraConfig)
	useRelease(t, commit, nodes...)
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	return nodes
}

// useRelease selects the binary of a release for the next start of the nodes.
func useRelease(t *testing.T, commit string, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		n.UseBinary(harness.Released(t, commit))
	}
}

// upgradeWithFullStop stops all nodes, and then starts them with the current version.
func upgradeWithFullStop(nodes []*node) {
	for _, n := range nodes {
		n.Stop()
		n.UseBinary("")
	}
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
}

// TestFullStopUpgrade stops a cluster of each release that cannot share a cluster with this version, under all
// workloads that the release supports. The upgraded cluster must have the release's data, and support every feature.
func TestFullStopUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	t.Run(harness.Release2, func(t *testing.T) {
		t.Parallel()
		nodes := prepareCluster(t, 3, "")
		f := launchRelease(t, nodes, harness.Release2)
		// The release drops publishes to a queue that its host has not opened yet, and to exclusive queues of
		// unreachable nodes. It drops direct replies when a link is busy.
		allProbes := f.probes
		f.locator, f.probes = "client-local", []probe{probeNewQueues}
		f.begin(allWorkloads())
		configureAllProtocols(nodes)
		f.upgrade(func() {
			f.stopAndUpgradeAll()
			f.locator, f.probes = "random", allProbes
		})
		olddata.WriteSample(t, nodes[0].listeners(), "new").Verify(t, nodes[2].listeners())
	})
	t.Run(harness.Release3, func(t *testing.T) {
		t.Parallel()
		f, data := loadRelease(t, harness.Release3)
		f.upgrade(f.stopAndUpgradeAll)
		data.Verify(t, f.nodes[2].listeners())
		olddata.WriteSample(t, f.nodes[0].listeners(), "new").Verify(t, f.nodes[2].listeners())
	})
}

func (f *faultRun) stopAndUpgradeAll() {
	f.step(fault{name: "full-stop", do: func(f *faultRun) {
		upgradeWithFullStop(f.nodes)
		clear(f.binary)
	}})
}

// TestOlderNodesNeedFullStop attempts a rolling upgrade from releases that are too old for it. The versions must refuse
// each other, and the full stop that the log asks for must keep what the old majority has confirmed in the meantime.
//
//tier:e2e 9b2fe6a0
func TestOlderNodesNeedFullStop(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	for _, commit := range []string{harness.Release2, harness.Release3} {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			nodes := startRelease(t, commit, "")
			upgraded, old := nodes[0], nodes[1]
			upgraded.declareFilled("work", quorumArguments(3), 50)
			upgraded.declareFilled("upgraded", nil, 5)
			old.declareFilled("old", nil, 5)
			awaitInSync(t, nodes, "work")

			upgraded.Stop()
			upgraded.UseBinary("")
			upgraded.Launch()
			upgraded.awaitLogLine("incompatible inter-node protocol", "needs a full stop")
			old.awaitLogLine(upgraded.name(0), "versions 7 to 8") // each release has its own words
			publishRange(old, "work", 50, 100)
			publishRange(old, "old", 5, 10)
			old.declareFilled("later", nil, 5)

			upgradeWithFullStop(nodes)
			for queue, count := range map[string]int{"work": 100, "upgraded": 5, "old": 10, "later": 5} {
				consumeRange(upgraded, queue, count)
			}
		})
	}
}

// importDefinitions imports a definitions file. Older releases store what they do not know without checking it.
func (n *node) importDefinitions(text string) {
	n.t.Helper()
	if _, err := n.Request(http.MethodPost, ":15672/api/definitions", text); err != nil {
		n.t.Fatal(err)
	}
}

// TestUpgradeMigratesIgnoredSettings upgrades a release that has stored work settings, a shovel and a schedule without
// supporting them. The valid settings take effect, and the shovel and the schedule wait for the operator.
func TestUpgradeMigratesIgnoredSettings(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := startRelease(t, harness.Release2, linkConfig)
	first := nodes[0]
	stored := map[string]amqp.Table{
		"valid":   {"x-queue-type": "quorum", "x-max-in-flight": 10},
		"invalid": {"x-group-by": 7, "x-max-in-flight": "many"},
		"policy":  nil,
	}
	for queue, arguments := range stored {
		first.declareFilled(queue, arguments, 5)
	}
	first.declareFilled("in", quorumType, 3)
	first.declareFilled("runs", quorumType, 0)
	first.importDefinitions(`{"policies":[{"vhost":"/","name":"old","pattern":"^policy$","apply-to":"queues","priority":0,
			"definition":{"max-in-flight":10}}],
		"parameters":[{"vhost":"/","component":"schedule","name":"runs","value":` + everySecond("runs", "") + `},
			{"vhost":"/","component":"shovel","name":"move",
			"value":{"src-uri":"amqp://","src-queue":"in","dest-uri":"amqp://","dest-queue":"out"}}]}`)
	for _, n := range nodes {
		n.appendConfig(stampPublishes)
	}

	upgradeWithFullStop(nodes)
	for _, queue := range []string{"valid", "policy"} {
		first.awaitResponse(":15672/api/queues/%2f/"+queue, `"max_in_flight":10`)
	}
	for queue, arguments := range stored {
		nodes[1].open().Declare(queue, true, arguments)
		consumeRange(nodes[1], queue, 5)
	}
	first.awaitLinks("paused", "move")
	if ready, _ := first.open().Ready("in"); ready != 3 {
		t.Fatalf("the paused shovel has left %d of 3 messages", ready)
	}
	first.runCtl("resume_shovel move")
	first.awaitLinks("running", "move")
	consumeRange(first, "out", 3)
	first.awaitResponse(schedulesPath+"runs", `"state":"invalid"`, "set it again")
	first.setSchedule("runs", everySecond("runs", ""))
	nodes[2].expectEverySecond("runs")
}

// TestExchangeStateMigratesAfterUpgrade upgrades a release whose nodes keep the state of exchanges to themselves, and
// then kills one of them. A stream of that release must accept Kafka records.
//
//tier:e2e
func TestExchangeStateMigratesAfterUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := startRelease(t, harness.Release2, "")
	declareStateful(t, nodes[0].open())
	awaitSameDefinitions(t, nodes)
	publishStateful(t, nodes[2].open(), "m0", "first")
	publishStateful(t, nodes[0].open(), "m1", "second")
	nodes[0].declareFilled("events", streamWithReplicas(1), 4)
	seeds := configureAllProtocols(nodes)

	upgradeWithFullStop(nodes)
	record := &kgo.Record{Topic: "events", Value: []byte("new")}
	producer := newKafkaClient(t, seeds, kgo.RecordDeliveryTimeout(client.Timeout))
	if err := producer.ProduceSync(t.Context(), record).FirstErr(); err != nil || record.Offset != 4 {
		t.Errorf("a record got offset %d and the error %v, want offset 4", record.Offset, err)
	}
	nodes[1].delayedIDs(2, inStateQueue)
	nodes[2].Kill()
	ch := nodes[1].open()
	publishStateful(t, ch, "m2", "third")
	nodes[0].fireDelayed(3)
	expectDeliveries(t, ch, "later", "m0 m1 m2")
	expectDeliveries(t, ch, "once", "m0 m1 m2")
}

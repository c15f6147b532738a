package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/olddata"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// hasClusterVersion reports whether the node has stored the hidden parameter that commits the current cluster version.
// It reads the file, because the API does not list hidden parameters.
func (n *node) hasClusterVersion() bool {
	n.t.Helper()
	stored, err := os.ReadFile(filepath.Join(n.Dir(), "meta.db"))
	if err != nil {
		n.t.Fatal(err)
	}
	return bytes.Contains(stored, []byte("internal_protocol_8"))
}

func expectOldClusterVersion(t *testing.T, when string, nodes []*node) {
	t.Helper()
	if slices.ContainsFunc(nodes, (*node).hasClusterVersion) {
		t.Fatal("the cluster version was committed", when)
	}
}

func awaitClusterVersion(t *testing.T, nodes []*node) {
	t.Helper()
	for _, n := range nodes {
		eventually(t, "the cluster version is committed", n.hasClusterVersion)
	}
}

// expectFindingsOfBothVersions checks that each node lists the other's findings. Those of the release have no title.
func expectFindingsOfBothVersions(current, released *node) {
	released.declareFilled("doomed", amqp.Table{"x-dead-letter-exchange": "nowhere"}, 0)
	current.awaitResponse(":15672/api/leveret/watch?once=true&name=doomed",
		`"title":"Dead-lettering fails"}]`, `"summary":"queue \"doomed\"`)
	released.awaitResponse(":15672/api/leveret/attention", `"text":"the cluster version waits for`)
}

// TestClusterVersionWaitsForLastNode keeps one member on the latest release. The cluster must admit it until it has run
// the current version, even if no other node has seen it since its own start, and must refuse the release afterwards.
//
//tier:e2e
func TestClusterVersionWaitsForLastNode(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, fixedLeaders)
	configureAllProtocols(nodes)
	useRelease(t, harness.LatestRelease, nodes...)
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	last := nodes[2]
	last.Stop()
	upgradeWithFullStop(nodes[:2])
	nodes[0].declareFilled("work", quorumType, 5) // so the metadata has a leader, and it runs the current version
	time.Sleep(3 * time.Second)                   // it checks the members' versions twice per second
	expectOldClusterVersion(t, "while a member of the release was down", nodes)

	last.Start()
	// In TestRollingUpgrade, the release is the first to use each feature.
	data := olddata.WriteSample(t, nodes[0].listeners(), "first-use")
	data.Extend(t, last.listeners())
	expectOldClusterVersion(t, "while a member ran the release", nodes)
	nodes[0].queuesTool(false, "pause work --for 1m", "needs all cluster nodes")
	nodes[0].queuesTool(false, "pause work --for 1m --uri http://"+last.API(), "does not support this pause")
	output, _ := nodes[0].runCommand("leveret doctor --data-dir " + nodes[0].Dir())
	expectText(t, output, "upgrade_pending")
	expectFindingsOfBothVersions(nodes[0], last)
	askWithRelease := func() (string, error) {
		return last.StartCLI(harness.Program{Binary: harness.Released(t, harness.LatestRelease),
			Arguments: []string{"ctl", "-n", nodes[0].name(0), "--erlang-cookie", "secret", "list_vhosts"}})()
	}
	if output, err := askWithRelease(); err != nil {
		t.Errorf("a tool of the release got %v during the upgrade: %s", err, output)
	}
	last.Stop()
	before := last.snapshotDataDir()
	last.UseBinary("")
	last.Start()
	awaitClusterVersion(t, nodes)
	data.Verify(t, last.listeners())

	last.Stop()
	useRelease(t, harness.LatestRelease, last)
	expectRefusal := func(text string) {
		t.Helper()
		from := len(last.Output())
		last.Launch()
		eventually(t, "the release logs: "+text, func() bool { return strings.Contains(last.Output()[from:], text) })
	}
	expectRefusal("format 9")
	last.AwaitEnd()
	last.restoreDataDir(before)
	expectRefusal("the cluster uses inter-node protocol 8")
	loseDisks(last)
	expectRefusal("the cluster uses inter-node protocol 8")
	last.Kill()
	output, _ = askWithRelease()
	expectText(t, output, "which is encrypted")
	consumeRange(nodes[1], "work", 5)
	if output, err := nodes[0].ctl("stop_app"); err != nil {
		t.Fatal(err, output)
	}
	output, _ = askWithRelease()
	expectText(t, output, "which is encrypted")
	if output, err := nodes[0].ctl("start_app"); err != nil {
		t.Fatal(err, output)
	}
}

// TestNewNodeTrustsVersionOfAbsentMember adds a node while a member is down. The new node has never seen that member,
// and must not take it for an older version.
func TestNewNodeTrustsVersionOfAbsentMember(t *testing.T) {
	testcluster.Run(t, testNewNodeTrustsVersionOfAbsentMember)
}

func testNewNodeTrustsVersionOfAbsentMember(t *testing.T) {
	nodes := prepareCluster(t, 4, fixedLeaders+messagingConfig+"enabled_plugins = "+messagingPlugins+"\n")
	launchCluster(t, nodes[:3])
	awaitVoters(t, nodes[:3])
	awaitClusterVersion(t, nodes[:3])
	nodes[2].Stop()
	added := nodes[3]
	added.Start()

	// Each of these is the cluster's first use of a feature.
	added.declareFilled("events", amqp.Table{"x-queue-type": "stream"}, 1)
	if members := added.queueInfo("events").Members; len(members) != 3 {
		t.Errorf("the stream has the replicas %v, want three", members)
	}
	added.declareFilled("grouped", amqp.Table{"x-queue-type": "quorum", "x-group-by": "header:customer"}, 1)
	added.dialAMQP10().Close()
	added.cleanMQTT5().Disconnect()
	added.setSchedule("runs", everySecond("grouped", ""))
	added.awaitRun("runs")
}

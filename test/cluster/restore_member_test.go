package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// backUpIdle backs up the nodes of an idle cluster, which gives a consistent cut.
func backUpIdle(t *testing.T, nodes []*node) {
	t.Helper()
	awaitVoters(t, nodes)
	time.Sleep(2 * time.Second)
	for _, n := range nodes {
		n.backUp()
	}
}

// restoreMember restores the backup of from as part of the cluster backup id, and returns the warnings.
func (n *node) restoreMember(from *node, id string, renames map[string]string) string {
	n.t.Helper()
	f, err := os.Open(from.backupFile())
	if err != nil {
		n.t.Fatal(err)
	}
	defer f.Close()
	warnings, err := datadir.RestoreMember(n.Dir(), f, datadir.RestoreMemberOptions{BackupID: id, Renames: renames})
	if err != nil {
		n.t.Fatal(err)
	}
	return strings.Join(warnings, "\n")
}

// restoreRenamed restores the backup of each node in from under the name of its counterpart in to.
func restoreRenamed(from, to []*node) (warnings string) {
	renames := map[string]string{}
	for i := range from {
		renames[from[i].name(i)] = to[i].name(i)
	}
	for i, n := range to {
		warnings = n.restoreMember(from[i], "first", renames)
	}
	return warnings
}

func (n *node) clusterID() string {
	return string(n.get(":15672/api/global-parameters/internal_cluster_id"))
}

func TestCopyRunsBesideOriginal(t *testing.T) { testcluster.Run(t, testCopyRunsBesideOriginal) }

func testCopyRunsBesideOriginal(t *testing.T) {
	original, copied := startCluster(t, 3), prepareCluster(t, 3, fixedLeaders)
	original[0].mustRun("ctl", "set_policy pinned ^pinned$ "+
		`{"ha-mode":"nodes","ha-params":["`+original[1].name(1)+`","`+original[2].name(2)+`"]}`)
	original[0].declareFilled("work", quorumType, 50)
	original[1].declareFilled("pinned", nil, 5)
	original[2].declareFilled("own", nil, 5)
	original[2].declareFilled("stream", streamWithReplicas(3), 4)
	backUpIdle(t, original)
	expectText(t, restoreRenamed(original, copied), `policy "pinned"`, original[1].name(1), copied[2].name(2))
	launchCluster(t, copied)
	copied[1].Restart()
	for _, nodes := range [][]*node{copied, original} {
		consumeRange(nodes[1], "work", 50)
		consumeRange(nodes[0], "pinned", 5)
		consumeRange(nodes[0], "own", 5)
		nodes[1].readFromFirstOffset("stream").readTo(4)
		awaitVoters(t, nodes)
	}
	if copied[0].clusterID() == original[0].clusterID() {
		t.Error("the copy has the ID of the original")
	}
	for _, a := range original {
		for _, b := range copied {
			if strings.Contains(a.Output(), b.NodeIP()+":") || strings.Contains(b.Output(), a.NodeIP()+":") {
				t.Errorf("%s and %s know of each other", a.NodeIP(), b.NodeIP())
			}
		}
	}
}

func (n *node) awaitLogged(text string) {
	n.t.Helper()
	eventually(n.t, "the node logs "+text, func() bool { return strings.Contains(n.Output(), text) })
}

// TestCopyWithNamesOfOriginalWaits restores onto other machines without renames, so the names lead to the original.
func TestCopyWithNamesOfOriginalWaits(t *testing.T) {
	testcluster.Run(t, testCopyWithNamesOfOriginalWaits)
}

func testCopyWithNamesOfOriginalWaits(t *testing.T) {
	original, copied := startCluster(t, 2), prepareCluster(t, 2, "")
	original[0].declareFilled("work", quorumType, 5)
	backUpIdle(t, original)
	before := original[0].Output() + original[1].Output()
	for i, n := range copied {
		n.Configure(strings.Replace(clusterConfig(copied[0].Number, i, 2, "secret"), n.name(i), original[i].name(i), 1))
		n.restoreMember(original[i], "first", nil)
		n.Launch()
	}
	copied[0].awaitLogged(original[1].name(1) + " belongs to cluster")
	time.Sleep(5 * time.Second)
	if now := original[0].Output() + original[1].Output(); now != before {
		t.Error("the original has noticed the copy:", now)
	}
	consumeRange(original[1], "work", 5)
	loseDisks(copied...)
}

// TestOnlyEqualRestoresFormACluster restores a cluster in place. Its nodes have no seeds, as after join_cluster.
func TestOnlyEqualRestoresFormACluster(t *testing.T) {
	testcluster.Run(t, testOnlyEqualRestoresFormACluster)
}

func testOnlyEqualRestoresFormACluster(t *testing.T) {
	nodes := startCluster(t, 3)
	odd := nodes[2]
	odd.declareFilled("work", quorumType, 5)
	backUpIdle(t, nodes)
	loseDisks(nodes...)
	for i, n := range nodes {
		n.Configure(clusterConfig(nodes[0].Number, i, 0, "secret"))
	}
	nodes[0].restoreMember(nodes[0], "first", nil)
	nodes[1].restoreMember(nodes[1], "second", nil)
	odd.restoreMember(odd, "first", map[string]string{nodes[1].name(1): nodes[1].name(7)})
	for _, n := range nodes {
		n.Launch()
	}
	nodes[0].awaitLogged(nodes[1].name(1) + " belongs to cluster")
	nodes[0].awaitLogged(odd.name(2) + " belongs to cluster")
	odd.awaitLogged("the same backup, with the same --rename options")
	nodes[0].Kill()
	for _, n := range nodes[1:] {
		loseDisks(n)
		n.restoreMember(n, "first", nil)
	}
	launchWithKills(t, nodes)
	awaitVoters(t, nodes)
	publishRange(odd, "work", 5, 10)

	loseDisks(odd)
	odd.runCtl("restore " + odd.backupFile()) // as a member of the original
	odd.Launch()
	odd.awaitLogged("waiting for a majority of the other nodes")
	loseDisks(odd)
	odd.restoreMember(odd, "first", nil) // as an init container does on an empty disk
	earlier := len(odd.Output())
	odd.Start()
	expectText(t, odd.Output()[earlier:], "will be rebuilt from the other nodes")
	awaitInSync(t, nodes, "work")
	consumeRange(odd, "work", 10)
}

// TestCopyLeavesLinksAndArchiveAlone runs a renamed copy of a standalone node, which then takes over the links.
func TestCopyLeavesLinksAndArchiveAlone(t *testing.T) {
	testcluster.Run(t, testCopyLeavesLinksAndArchiveAlone)
}

func testCopyLeavesLinksAndArchiveAlone(t *testing.T) {
	store, first := testcluster.StartObjectStore(t), testcluster.Reserve(t, 3)
	advanced := filepath.Join(t.TempDir(), "advanced.config")
	prepare := func(i int) *node {
		n := prepareStandalone(t, first+i, 0, "RABBITMQ_ADVANCED_CONFIG_FILE="+advanced)
		n.Configure("node_name = " + n.name(0) + "\n" + linkConfig + store.Config("cold"))
		return n
	}
	original, copied, peer := prepare(0), prepare(1), prepareStandalone(t, first+2, 0)
	if err := os.WriteFile(advanced, fmt.Appendf(nil, `[{rabbitmq_shovel, [{shovels, [{static, [
		{source, [{uris, [%q]}, {queue, <<"in">>}]},
		{destination, [{uris, ["amqp://"]}, {queue, <<"out">>}]}]}]}]}].`, peer.URL()), 0o600); err != nil {
		t.Fatal(err)
	}
	peer.Start()
	peer.declareFilled("in", nil, 0)
	peer.declareFanout("events")
	original.Start()
	original.declareFilled("out", nil, 0)
	original.declareFanout("events")
	original.open().Bind("out", "", "events")
	original.setLink("federation-upstream", "up", object{"uri": peer.URL()})
	original.runCtl(`set_policy federate ^events$ {"federation-upstream":"up"}`)
	original.setLink("shovel", "self",
		object{"src-uri": "amqp://", "src-queue": "a", "dest-uri": original.URL(), "dest-queue": "b"})
	original.put("policies/%2F/p", `{"pattern":"^s$","apply-to":"queues","definition":
		{"archive":"cold","export":"cold","stream-max-segment-age":"5s"}}`)
	original.declareFilled("s", streamWithReplicas(1), 10)
	original.awaitArchive("s", "the uploads", func(s archiveStatus) bool { return s.Archived == 10 && s.Exported == 10 })
	original.awaitLinks("running", "self", "static")
	original.backUp()
	objects, connections := store.Objects(""), strings.Count(peer.Output(), "accepting AMQP connection")

	expectText(t, restoreRenamed([]*node{original}, []*node{copied}), "the cluster keeps the name")
	copied.Start()
	copied.Restart()
	publishRange(copied, "a", 0, 1)
	publishRange(copied, "s", 10, 20)
	time.Sleep(15 * time.Second)
	copied.runCtl("delete_queue s")
	time.Sleep(15 * time.Second)
	if !reflect.DeepEqual(store.Objects(""), objects) {
		t.Error("the copy has changed the archive or the export")
	}
	if ready, _ := original.open().Ready("b"); ready != 0 ||
		strings.Count(peer.Output(), "accepting AMQP connection") != connections {
		t.Error("a link of the copy has connected")
	}

	original.Kill()
	publishRange(peer, "in", 0, 1)
	peer.open().Send("events", "", amqp.Publishing{})
	copied.runCtl("resume_links")
	ch := copied.open()
	eventually(t, "the links find their backlog", func() bool { ready, _ := ch.Ready("out"); return ready == 2 })
}

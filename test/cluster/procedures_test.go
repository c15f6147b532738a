package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// These tests run the commands of the recovery procedures as the documentation prints them.

// follow runs each command under a heading of a page on all the given nodes, and returns the output.
// other is the NODE of the procedure.
func follow(t *testing.T, page, heading, other string, nodes ...*node) (output string) {
	t.Helper()
	return followInOrder(t, page, heading, other, nodes, nodes)
}

// followInOrder is like follow, for a procedure that starts the nodes in first before the others.
// While the others are down, the commands run on one node. first must be a prefix of all.
func followInOrder(t *testing.T, page, heading, other string, all, first []*node) (output string) {
	t.Helper()
	nodes, starting := all, first
	for line := range strings.Lines(docSection(t, page, "### "+heading)) {
		switch line = strings.TrimSpace(line); {
		case strings.HasPrefix(line, "leveret server "):
			for _, n := range starting {
				n.Launch()
			}
			for _, n := range starting {
				n.Await()
			}
			if nodes = all; len(first) < len(all) && starting[0] == first[0] {
				nodes, starting = first[:1], all[len(first):]
			}
		case strings.HasPrefix(line, "leveret "):
			for _, n := range nodes {
				placeholders := strings.NewReplacer("DIR", n.Dir(), "FILE", n.backupFile(), "NODE", other, "CONFIG", n.ConfigFile)
				printed, err := n.runCommand(placeholders.Replace(line))
				if output += printed; err != nil {
					t.Fatalf("%s: %v: %s", line, err, printed)
				}
			}
		}
	}
	return output
}

// docSection returns the text of a page between a heading, given with its # signs, and the next heading.
func docSection(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", page))
	_, section, found := strings.Cut(string(text), "\n"+heading+"\n")
	if err != nil || !found {
		t.Fatalf("%s has no section %q: %v", page, heading, err)
	}
	section, _, _ = strings.Cut(section, "\n##")
	return section
}

func (n *node) backupFile() string { return n.ConfigFile + ".backup" }

func (n *node) backUp() {
	n.t.Helper()
	if output, err := n.ctl("backup " + n.backupFile()); err != nil {
		n.t.Fatal(err, output)
	}
}

// loseDisks kills the nodes and deletes their data.
func loseDisks(nodes ...*node) {
	for _, n := range nodes {
		n.Kill()
		n.removeData("")
	}
}

// declareFilled declares a durable queue on the node, with count messages.
func (n *node) declareFilled(queue string, arguments amqp.Table, count int) {
	n.t.Helper()
	ch := n.open()
	ch.Declare(queue, true, arguments)
	ch.Close()
	publishRange(n, queue, 0, count)
}

// awaitVoters waits until all nodes vote in the metadata Raft group.
func awaitVoters(t *testing.T, nodes []*node) {
	t.Helper()
	eventually(t, "all nodes vote", func() bool {
		output, _ := nodes[0].Request("GET", ":15672/api/nodes", "")
		return strings.Count(string(output), `"voter"`) == len(nodes)
	})
}

func expectText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

var quorumType = amqp.Table{"x-queue-type": "quorum"}

// TestRestoreAllNodes restores backups that were taken at different times. The last backup has the
// newest definitions.
//
//tier:race
//tier:e2e
func TestRestoreAllNodes(t *testing.T) { testcluster.Run(t, testRestoreAllNodes) }

func testRestoreAllNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].declareFilled("work", quorumType, 50)
	nodes[0].declareFilled("own", nil, 5)
	nodes[0].backUp()
	publishRange(nodes[1], "work", 50, 100)
	awaitInSync(t, nodes, "work")
	nodes[1].backUp()
	nodes[2].declareFilled("late", nil, 5)
	nodes[2].backUp()
	loseDisks(nodes...)
	follow(t, "operate/backup-and-recovery.md", "Restore all nodes of a cluster", "", nodes...)
	consumeRange(nodes[0], "work", 100)
	consumeRange(nodes[1], "own", 5)
	consumeRange(nodes[0], "late", 5)
	nodes[1].Restart()
	nodes[1].declareFilled("new", quorumType, 5)
}

// TestRestoreAsNewCluster restores the only remaining backup, and joins new nodes to that node.
func TestRestoreAsNewCluster(t *testing.T) { testcluster.Run(t, testRestoreAsNewCluster) }

func testRestoreAsNewCluster(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	nodes[0].declareFilled("lost", nil, 5)
	nodes[1].declareFilled("work", quorumType, 50)
	nodes[1].backUp()
	loseDisks(nodes...)
	output := follow(t, "reference/recovery.md", "Restore one backup as a new cluster", "", nodes[1])
	expectText(t, output, `queue "lost" in vhost "/"`)
	if strings.Contains(output, `"work"`) {
		t.Error("a queue that survives is listed:", output)
	}
	for _, n := range []*node{nodes[0], nodes[2]} {
		n.Start()
	}
	consumeRange(nodes[0], "work", 50)
	expectText(t, nodes[1].Output(), "deleting a queue that has its only copy on the node")
}

// TestRemoveLostNodeOfTwo checks that the survivor of a two-node cluster can remove the lost node
// and become available again.
func TestRemoveLostNodeOfTwo(t *testing.T) { testcluster.Run(t, testRemoveLostNodeOfTwo) }

func testRemoveLostNodeOfTwo(t *testing.T) {
	nodes := startCluster(t, 2)
	nodes[0].declareFilled("work", quorumType, 50)
	nodes[0].declareFilled("lost", nil, 5)
	awaitVoters(t, nodes)
	loseDisks(nodes[0])
	// The HTTP API lists a suspect node as not running, but forget_cluster_node needs it to be down.
	eventually(t, "the node is down", func() bool { return strings.Contains(nodes[1].Output(), "cluster node down") })
	expectText(t, follow(t, "operate/clustering.md", "Remove a lost node", nodes[0].name(0), nodes[1]), `queue "lost" in vhost "/" (messages: unknown)`)
	nodes[1].Kill()
	nodes[1].Start()
	nodes[1].declareFilled("lost", nil, 1)
	consumeRange(nodes[1], "work", 50)
}

// TestRestoreOneNodeOfTwo restores one node of a two-node cluster. The other node is not a
// majority, but it has all the data.
func TestRestoreOneNodeOfTwo(t *testing.T) { testcluster.Run(t, testRestoreOneNodeOfTwo) }

func testRestoreOneNodeOfTwo(t *testing.T) {
	nodes := startCluster(t, 2)
	nodes[0].declareFilled("work", quorumType, 50)
	nodes[0].declareFilled("own", nil, 5)
	nodes[0].backUp()
	publishRange(nodes[1], "work", 50, 100)
	awaitVoters(t, nodes)
	loseDisks(nodes[0])
	follow(t, "operate/backup-and-recovery.md", "Restore a standalone node", "", nodes[0])
	consumeRange(nodes[0], "work", 100)
	consumeRange(nodes[1], "own", 5)
}

// TestRemoveRunningNode checks that the procedure keeps the node's queues and streams, and that the
// node can be added again.
//
//tier:race
func TestRemoveRunningNode(t *testing.T) { testcluster.Run(t, testRemoveRunningNode) }

func testRemoveRunningNode(t *testing.T) {
	nodes := startCluster(t, 3)
	leaving := nodes[2]
	leaving.declareFilled("work", quorumType, 50)
	leaving.declareFilled("classic", nil, 3)
	leaving.declareFilled("stream", streamWithReplicas(1), 4)
	leaving.declareFilled("single", amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}, 5)
	output := follow(t, "operate/clustering.md", "Remove a running node", "", leaving)
	if strings.Contains(output, "reset deletes") {
		t.Error("reset deletes queues although drain has moved them:", output)
	}
	follow(t, "operate/clustering.md", "Add a node", nodes[0].name(0), leaving)
	leaving.readFromFirstOffset("stream").readTo(4)
	consumeRange(leaving, "classic", 3)
	consumeRange(leaving, "single", 5)
	consumeRange(leaving, "work", 50)

	// Without drain, reset lists and counts what it deletes.
	awaitVoters(t, nodes)
	leaving.declareFilled("left", streamWithReplicas(1), 4)
	leaving.mustRun("ctl", "stop_app")
	expectText(t, leaving.mustRun("ctl", "reset"),
		"only copy on "+leaving.name(2)+":\n  queue \"left\" in vhost \"/\" (messages: 4)\nTo keep a queue")
	eventually(t, "the node logs what it deletes", func() bool { return strings.Contains(leaving.Output(), "messages=4") })
	eventually(t, "the stream is deleted with its node", func() bool { _, exists := nodes[0].open().Ready("left"); return !exists })
	leaving.Kill()
}

package cluster

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server"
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
	warnings, err := server.RestoreMember(n.Dir(), f, server.RestoreMemberOptions{BackupID: id, Renames: renames})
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

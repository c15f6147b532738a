package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestDowngradedNodeIsRefused replaces the binary of one node with an earlier build, which would treat a
// state queue as an ordinary queue, and misread the Raft entries of any queue.
func TestDowngradedNodeIsRefused(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	released := harness.Released(t, harness.Release2)
	nodes := prepareCluster(t, 3, "")
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	nodes[2].Stop()
	// The release refuses the current data format before it contacts the cluster. Without queues, the
	// directory differs from format 2 only in this file.
	if err := os.WriteFile(filepath.Join(nodes[2].Dir(), "format"), []byte("2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	nodes[2].UseBinary(released)
	nodes[2].Launch()
	eventually(t, "the downgraded node is told why it is refused", func() bool {
		return strings.Contains(nodes[2].Output(), "the cluster uses inter-node protocol 7")
	})
	nodes[2].Kill()
}

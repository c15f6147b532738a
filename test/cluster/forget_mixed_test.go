package cluster

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestForgetNamesUnreplicatedDelayedMessages removes the last node of the previous build during a
// rolling upgrade. Until the upgrade completes, each node has the only copy of the delayed messages
// that were published to it, so the command must warn.
func TestForgetNamesUnreplicatedDelayedMessages(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	released := harness.Released(t, harness.Release2)
	nodes := prepareCluster(t, 3, "")
	nodes[2].UseBinary(released)
	launchCluster(t, nodes)
	declareStateful(t, nodes[0].open())
	nodes[2].Stop()
	var output string
	eventually(t, "the node is forgotten", func() bool {
		var err error
		output, err = nodes[0].ctl("forget_cluster_node " + nodes[2].name(2))
		return err == nil
	})
	if !strings.Contains(output, "delayed messages of exchange 'later'") {
		t.Errorf("the command does not name the delayed messages: %s", output)
	}
}

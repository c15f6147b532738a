package cluster

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// TestForgetNamesUnreplicatedDelayedMessages removes the last node of the release during a rolling upgrade. Until
// then each node has the only copy of the delayed messages that were published to it, so the command must warn.
func TestForgetNamesUnreplicatedDelayedMessages(t *testing.T) {
	released := harness.Released(t, harness.Release2)
	nodes := prepared(t, 193, 3, "")
	nodes[2].UseBinary(released)
	launch(t, nodes)
	declareStateful(t, nodes[0].open())
	nodes[2].Stop()
	var said string
	eventually(t, "the node is forgotten", func() bool {
		var err error
		said, err = nodes[0].tool("forget_cluster_node " + nodes[2].name(2))
		return err == nil
	})
	if !strings.Contains(said, "delayed messages of exchange 'later'") {
		t.Errorf("the command does not name the delayed messages: %s", said)
	}
}

package cluster

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestConnectionLimitWithOldAndFrozenNodes checks that the upgraded nodes share a limit without
// asking a node of the previous build, and that a frozen node does not block logins.
func TestConnectionLimitWithOldAndFrozenNodes(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, "")
	nodes[2].UseBinary(harness.Released(t, harness.Release2))
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	nodes[0].put("vhost-limits/%2f/max-connections", `{"value":1}`)
	nodes[1].open()
	admits := func() bool {
		c, err := client.Dial(nodes[0].URL())
		if err == nil {
			c.Close()
		}
		return err == nil
	}
	eventually(t, "the connection on the other node counts", func() bool { return !admits() })
	nodes[1].Freeze()
	defer nodes[1].Thaw()
	eventually(t, "the connection on the frozen node no longer counts", admits)
	if output := nodes[2].Output(); strings.Contains(output, "a frame of another node cannot be read") {
		t.Error("the old node has received a frame that it does not know:", output)
	}
}

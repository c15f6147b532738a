package cluster

import (
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestConnectionLimitWithFrozenNode checks that the nodes share a limit, and that a frozen node does not block logins.
func TestConnectionLimitWithFrozenNode(t *testing.T) {
	testcluster.Run(t, testConnectionLimitWithFrozenNode)
}

func testConnectionLimitWithFrozenNode(t *testing.T) {
	nodes := startCluster(t, 3)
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
}

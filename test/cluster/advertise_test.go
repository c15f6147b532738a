package cluster

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestSetAdvertisedAddress checks that every node names the new address, until the node restarts.
func TestSetAdvertisedAddress(t *testing.T) { testcluster.Run(t, testSetAdvertisedAddress) }

func testSetAdvertisedAddress(t *testing.T) {
	nodes := startClusterWith(t, 2, streamConfig)
	nodes[0].open().Declare("s", true, streamWithReplicas(1))
	awaitLeader := func(want string) {
		for _, n := range nodes {
			c := mustOpenStream(t, n.streamAddress())
			eventually(t, "the leader is at "+want, func() bool {
				leader, _, _ := c.Members("s")
				return strings.HasSuffix(leader, want)
			})
			_ = c.Close()
		}
	}
	nodes[0].mustRun("ctl", "set_advertised_address stream localhost:32768")
	for arguments, want := range map[string]string{
		"mqtt localhost:1": "kafka or stream", "stream localhost": "HOST:PORT", "stream :1": "needs a host",
		"stream localhost:65536": "65535",
	} {
		if out, err := nodes[0].tool("ctl", "set_advertised_address "+arguments); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v, %s; want an error with %q", arguments, err, out, want)
		}
	}
	awaitLeader("localhost:32768")
	nodes[0].Restart()
	awaitLeader(":5552")
}

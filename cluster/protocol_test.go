package cluster

import (
	"testing"
)

// A new node has no session with a member that is down, which says nothing about the member's version.
func TestMemberWithoutSessionSpeaksMinProtocol(t *testing.T) {
	n := &Node{peerTable: newPeerTable()}
	n.peersByName["n2@host"] = &peer{id: 2, name: "n2@host"}
	if got := n.OlderNodes(); len(got) != 1 {
		t.Errorf("%v delay the cluster version, want n2@host", got)
	}
}

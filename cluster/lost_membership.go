package cluster

import (
	"fmt"
	"math"
	"path"
	"slices"
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/persistence"
)

// A member that loses its data directory starts as a standalone node if it has no seeds, and may bootstrap a
// second cluster if it is its own only seed. Only the other members know better: they keep dialing it until it
// rejoins or is forgotten. Any such dial makes a standalone node report that it is not ready. The first dial with a
// transport.Claim stops the node, because rejoining will delete every message that it confirms.

// dialMemory is how long after a member's last dial the node still counts as expected. Members dial
// at least once a second.
const dialMemory = 5 * time.Second

// SetStandalone tells the Port how to stop a standalone broker that a cluster claims. stop must not block. It is nil
// unless such a broker is running: the members' dials to a cluster node that is merely stopped are normal.
func (p *Port) SetStandalone(stop func(error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopStandalone, p.dialedAt = stop, time.Time{}
}

// noteDialingMember records a member's dial, and logs the first one of a series.
func (p *Port) noteDialingMember(member transport.Hello) {
	p.mu.Lock()
	first := p.stopStandalone != nil && time.Since(p.dialedAt) > dialMemory
	if p.stopStandalone != nil {
		p.dialedBy, p.dialedAt = member.Name, time.Now()
	}
	p.mu.Unlock()
	if first {
		p.opt.Logger.Error(p.LostMembership())
	}
}

// LostMembership returns a description of the problem if a cluster expects a member at the address
// of this standalone node, and otherwise "".
func (p *Port) LostMembership() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.dialedAt) > dialMemory {
		return ""
	}
	return "this node is standalone, but the cluster of " + p.dialedBy + " expects it to be a member; it may have lost " +
		"its data directory. Run stop_app, join_cluster " + quote.Shell(p.dialedBy) + " and start_app on this node"
}

// claim implements transport.Options.Claim. Only a node that would know of the member's removal makes a claim: one
// with the metadata read lease, or the only other member.
func (n *Node) claim(name string) transport.Claim {
	peers := n.Peers()
	if !n.joined.Load() || !slices.ContainsFunc(peers, func(p PeerInfo) bool { return p.Name == name }) {
		return transport.Claim{}
	}
	if len(peers) > 1 && !n.HasLease() {
		return transport.Claim{}
	}
	others := slices.DeleteFunc(peers, func(p PeerInfo) bool { return !p.Up })
	return transport.Claim{Name: name, Running: uint8(min(1+len(others), math.MaxUint8))}
}

// onClaimed stops this node, also across restarts. A cluster of several nodes yields only to a larger one, so two
// clusters never stop each other.
func (n *Node) onClaimed(by transport.Hello) {
	members := 1 + len(n.Peers())
	if !n.joined.Load() || by.ClusterID == n.clusterID() || members > 1 && members >= int(by.Claim.Running) {
		return
	}
	if !LeftOnPurpose(n.opt.FS) {
		n.opt.OnFailure(n.saveForgotten(claimedError(by)))
	}
}

func (p *Port) onClaimed(by transport.Hello) {
	p.mu.Lock()
	stop := p.stopStandalone
	p.mu.Unlock()
	if stop != nil {
		stop(claimedError(by))
	}
}

func claimedError(by transport.Hello) ForgottenError {
	return ForgottenError(fmt.Sprintf("%s is a member of the cluster of %s, but has started without that member's "+
		"data. Messages that it has confirmed since then exist only in its current data directory. To keep them, run "+
		"force_boot --alone, start_app and suspend_listeners on it, and move them to %[2]s with shovels; see "+
		"\"Rejoin an emptied node\" in docs/operate/backup-and-recovery.md. Then mount the original data directory. "+
		"If that is permanently lost, run forget_cluster_node %[4]s on %[2]s, and join again, which deletes the messages "+
		"on this node: %[3]s",
		by.Claim.Name, by.Name, rejoinCommands(by.Name, by.Address), quote.Shell(by.Claim.Name)))
}

// LeftOnPurpose reports whether an operator has taken the node with this data directory out of a cluster, with a
// reset or with force_boot --alone. That cluster may still list the node, but cannot claim it.
func LeftOnPurpose(fsys persistence.FS) bool {
	force, _ := readForce(fsys) // an unreadable file proves nothing
	names, _ := fsys.ReadDir(path.Dir(LeftFile))
	return leavesCluster(force) || slices.Contains(names, path.Base(LeftFile))
}

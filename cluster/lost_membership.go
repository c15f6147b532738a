package cluster

import (
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
)

// A member without seeds that loses its data directory starts as a standalone node. Only the other
// members know better: they keep dialing it until it rejoins or is forgotten.

// dialMemory is how long after a member's last dial the node still counts as expected. Members dial
// at least once a second.
const dialMemory = 5 * time.Second

// SetStandalone tells the Port whether the broker has started as a standalone node. The members'
// dials to a cluster node that is merely stopped are normal.
func (p *Port) SetStandalone(standalone bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.standalone, p.dialedAt = standalone, time.Time{}
}

// noteDialingMember records a member's dial, and logs the first one of a series.
func (p *Port) noteDialingMember(member transport.Hello) {
	p.mu.Lock()
	first := p.standalone && time.Since(p.dialedAt) > dialMemory
	if p.standalone {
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
		"its data directory. Run stop_app, join_cluster " + p.dialedBy + " and start_app on this node"
}

package cluster

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/cluster/gossip"
)

// downAfterSeconds is how long the metadata leader must have had no session with a node before it
// declares the node down. The seconds are counted as ticks, so a pause of the leader's own process
// counts as one.
const downAfterSeconds = 5

// downNodeLoop deletes the transient and exclusive queues of nodes that are down. Until then
// publishes to those queues are nacked. Only the metadata leader acts, and only if gossip agrees:
// gossip probes through other nodes, so one broken connection does not delete the queues of a
// running node.
func (n *Node) downNodeLoop() {
	t := time.NewTicker(time.Second)
	defer t.Stop()
	unreachable := map[*peer]int{} // seconds
	for n.awaitTick(t) {
		n.trackIsolation()
		before := unreachable
		unreachable = map[*peer]int{}
		for _, p := range n.peerList() {
			n.mu.Lock()
			up := p.up
			n.mu.Unlock()
			if !up {
				unreachable[p] = before[p] + 1
			}
		}
		if len(unreachable) == 0 || n.group.Status().Leader != n.ownRaftID() {
			continue
		}
		alive := n.gossip.List()
		for p, seconds := range unreachable {
			if seconds >= downAfterSeconds && !slices.ContainsFunc(alive,
				func(m gossip.Member) bool { return uint64(m.NodeID) == p.id }) {
				n.deleteTransientQueues(p)
			}
		}
	}
}

func (n *Node) deleteTransientQueues(p *peer) {
	deleted, err := n.broker.DeleteTransientQueues(p.id)
	for _, q := range deleted {
		n.opt.Logger.Warn("transient or exclusive queue deleted because its node is down", "vhost", q.VHost,
			"queue", q.Name, "node", p.name)
	}
	if err != nil {
		n.opt.Logger.Info("cannot delete the transient and exclusive queues of a node that is down; retrying",
			"node", p.name, "err", err)
	}
}

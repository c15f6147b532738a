package cluster

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Place implements broker.Cluster. An exclusive queue stays on the node of its connection.
func (n *Node) Place(q *meta.Queue, p broker.Placement, queues func() map[uint64]int) {
	q.Home = n.chooseHome(q, &p, queues)
	n.placeReplicas(q, &p)
}

// chooseHome chooses the home node of a new queue among the nodes that are up. It avoids nodes in
// maintenance mode and nodes that p does not allow, unless no others are left.
func (n *Node) chooseHome(q *meta.Queue, p *broker.Placement, queues func() map[uint64]int) uint64 {
	candidates := n.upNodesExcept(math.MaxUint64)
	self := candidates[len(candidates)-1]
	if q.Exclusive && !n.opt.AvoidLocalPlacement {
		return self
	}
	if n.opt.AvoidLocalPlacement && len(candidates) > 1 {
		candidates = candidates[:len(candidates)-1]
	}
	if active := slices.DeleteFunc(slices.Clone(candidates), n.InMaintenance); len(active) > 0 {
		candidates = active
	}
	if allowed := n.allowedNodes(candidates, p); len(allowed) > 0 {
		candidates = allowed
	}
	switch {
	case p.Locator == "random":
		return candidates[rand.IntN(len(candidates))]
	case n.opt.AvoidLocalPlacement, p.Locator != "" && p.Locator != "client-local", !slices.Contains(candidates, self):
		return sortByQueueCount(candidates, queues)[0]
	}
	return self
}

// allowedNodes returns those of nodes on which the placement allows a queue.
func (n *Node) allowedNodes(nodes []uint64, placement *broker.Placement) (allowed []uint64) {
	if placement.Nodes == nil {
		return nodes
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, nodeID := range nodes {
		name := n.opt.Name
		if p := n.peersByID[nodeID]; p != nil {
			name = p.name
		}
		if slices.ContainsFunc(placement.Nodes, func(one string) bool { return matchesNodeName(one, name) }) {
			allowed = append(allowed, nodeID)
		}
	}
	return allowed
}

// matchesNodeName reports whether a node name from a policy refers to the node called name.
// rabbit@HOST matches any node on that host, because the policy may have been written for RabbitMQ.
func matchesNodeName(policyName, name string) bool {
	_, host, _ := strings.Cut(name, "@")
	return policyName == name || policyName == "rabbit@"+host
}

// sortByQueueCount sorts nodes by how many queues they host, fewest first.
func sortByQueueCount(nodes []uint64, queues func() map[uint64]int) []uint64 {
	if len(nodes) > 1 {
		count := queues()
		slices.SortFunc(nodes, func(x, y uint64) int {
			return cmp.Or(cmp.Compare(count[x], count[y]), cmp.Compare(x, y))
		})
	}
	return nodes
}

// IsHomeDown implements broker.Cluster.
func (n *Node) IsHomeDown(q *meta.Queue) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peersByID[q.Home]
	return q.Home != n.self.nodeID && (p == nil || !p.up)
}

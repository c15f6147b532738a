package cluster

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/balance"
)

// Place implements broker.Cluster. An exclusive queue stays on the node of its connection.
func (n *Node) Place(q *meta.Queue, p broker.Placement, queues func() map[uint64]int) {
	v := n.placementView()
	if q.Home = n.chooseHome(v, q, p, queues); p.Replicas == 0 {
		return
	}
	if len(v.Up) > p.Replicas { // otherwise every allowed node gets a replica
		// Break ties at random. Otherwise the same nodes would share all their queues, and one of them
		// would take over all leaders of a failed node.
		rand.Shuffle(len(v.Up), func(i, j int) { v.Up[i], v.Up[j] = v.Up[j], v.Up[i] })
		v.Load = p.ReplicaLoad()
	}
	p.Exact = false // the home node has a replica, even if p does not allow it
	q.Replicas = nil
	for _, node := range balance.Wanted(v, p, balance.Replicas{Staying: []uint64{q.Home}}) {
		q.Replicas = append(q.Replicas, meta.Replica{Node: node})
	}
}

// placementView returns the view without the load. This node is the last of those that are up.
func (n *Node) placementView() balance.View {
	n.mu.Lock()
	defer n.mu.Unlock()
	v := balance.View{Names: map[uint64]string{n.self.nodeID: n.opt.Name}}
	for _, p := range n.peersByName {
		if v.Names[p.id] = p.name; p.up && !n.forgottenIDs[p.id] {
			v.Up = append(v.Up, p.id)
		}
	}
	v.Up = append(v.Up, n.self.nodeID)
	return v
}

// chooseHome chooses the home node of a new queue among the nodes that are up. It avoids nodes in
// maintenance mode and nodes that p does not allow, unless no others are left.
func (n *Node) chooseHome(v balance.View, q *meta.Queue, p broker.Placement, queues func() map[uint64]int) uint64 {
	candidates := v.Up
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
	if allowed := v.Allowed(candidates, p); len(allowed) > 0 {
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

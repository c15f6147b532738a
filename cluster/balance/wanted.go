package balance

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
)

// View is what a node knows of the cluster when it chooses the nodes of replicas.
type View struct {
	Up    []uint64          // the nodes that can take a replica; their order breaks ties
	Names map[uint64]string // by node ID
	Load  map[uint64]int    // see broker.Placer.ReplicaLoad
}

// Replicas has the nodes on which a queue is now.
type Replicas struct {
	Staying, Leaving []uint64
	Leader           uint64 // matters only for an exact placement
}

// Wanted returns the nodes on which a queue with the placement p should have its replicas. Unless p is exact, the
// result begins with now.Staying.
//
// It adds a node whose replica is leaving only as a last resort, and prefers any other node to one that an operator has
// emptied. Then it prefers the zone with the fewest replicas, and then the lowest load.
func Wanted(v View, p broker.Placement, now Replicas) []uint64 {
	nodes := now.Staying
	if p.Exact { // keep the leader, then the running nodes
		if nodes = v.Allowed(nodes, p); slices.Contains(nodes, now.Leader) {
			nodes = append([]uint64{now.Leader}, without(nodes, now.Leader)...)
		}
		down := without(without(nodes, v.Up...), now.Leader)
		nodes = Spread(p.Zones, without(nodes, down...), down, p.Replicas)
	}
	up := v.Allowed(v.Up, p)
	slices.SortStableFunc(up, func(x, y uint64) int { return v.Load[x] - v.Load[y] })
	isEmptied := func(node uint64) bool { return v.Load[node] >= broker.EmptiedLoad }
	size := max(p.Replicas, len(nodes))
	for _, candidates := range [][]uint64{without(up, now.Leaving...), up} {
		nodes = Spread(p.Zones, nodes, slices.DeleteFunc(slices.Clone(candidates), isEmptied), size)
		nodes = Spread(p.Zones, nodes, candidates, size)
	}
	if len(nodes) == 0 { // no node that the policy names is running
		return slices.Concat(now.Staying, now.Leaving)
	}
	return nodes
}

// Allowed returns a copy of nodes that has only those on which p allows a queue. In a policy, rabbit@HOST matches any
// node on that host, because the policy may have been written for RabbitMQ.
func (v View) Allowed(nodes []uint64, p broker.Placement) []uint64 {
	return slices.DeleteFunc(slices.Clone(nodes), func(node uint64) bool {
		_, host, _ := strings.Cut(v.Names[node], "@")
		return p.Nodes != nil && !slices.Contains(p.Nodes, v.Names[node]) && !slices.Contains(p.Nodes, "rabbit@"+host)
	})
}

package link

import (
	"hash/fnv"
	"slices"

	"github.com/leveretmq/leveret/broker"
)

// Plugins says which kinds of links a node runs.
type Plugins struct{ Shovel, Federation bool }

func (p Plugins) runs(k Kind) bool { return k.IsShovel() && p.Shovel || !k.IsShovel() && p.Federation }

func pluginsOf(n broker.LinkNode) Plugins { return Plugins{n.Shovel, n.Federation} }

// clusterView is what a node knows of its cluster when it decides who runs each link. Nodes with the same view reach
// the same decisions.
type clusterView struct {
	self     string
	nodes    []broker.LinkNode // including this node
	majority bool              // this node reaches a majority
	// noAMQP10 says why AMQP 1.0 shovels must wait, or is empty. A node of an earlier build would not run one.
	noAMQP10 string
	// suspended stops the links to other brokers; see Manager.Suspend.
	suspended bool
}

// assignment is the node that should run a link, or the reason why no node can.
type assignment struct {
	node   string
	state  State
	reason string
	hashed bool // the node was chosen by its hash, not because of a queue
}

// assign chooses the node of a link. host is where the queue d.follows runs.
func (v *clusterView) assign(d *definition, host broker.QueueHost) assignment {
	waiting := func(reason string) assignment { return assignment{state: Waiting, reason: reason} }
	plugin := broker.LinkPlugin(broker.ComponentUpstream)
	if d.Kind.IsShovel() {
		plugin = broker.LinkPlugin(broker.ComponentShovel)
	}
	switch {
	case d.dormant:
		return assignment{state: Dormant,
			reason: "an earlier version stored this link without running it; set or restart it to run it"}
	case d.invalid != "":
		return assignment{state: Stopped, reason: d.invalid}
	case v.suspended && d.isRemote():
		return assignment{state: Stopped, reason: suspendedReason}
	case d.usesAMQP10() && v.noAMQP10 != "":
		return waiting(v.noAMQP10)
	case d.Kind == StaticShovel:
		host = broker.QueueHost{Exists: true, Node: v.self}
	}
	if host.Exists {
		i := slices.IndexFunc(v.nodes, func(n broker.LinkNode) bool { return n.Name == host.Node })
		switch {
		case i < 0:
			return waiting("queue '" + d.follows.Name + "' has no leader")
		case !v.nodes[i].Online:
			return waiting("node " + host.Node + ", which hosts queue '" + d.follows.Name + "', is down")
		case pluginsOf(v.nodes[i]).runs(d.Kind):
			return assignment{node: host.Node}
		case d.Kind != DynamicShovel: // a shovel can reach its queue from any node
			return waiting("plugin " + plugin + " is not enabled on node " + host.Node)
		}
	} else if d.Kind == FederatedQueue {
		return waiting("the node of queue '" + d.Name + "' is down")
	}
	if !v.majority {
		return waiting("this node cannot reach a majority of the cluster")
	}
	if node := v.rendezvous(d.Key); node != "" {
		return assignment{node: node, hashed: true}
	}
	return waiting("plugin " + plugin + " is not enabled on any running node")
}

// rendezvous returns the node with the highest hash for a link, so that losing a node moves only that node's links.
// It uses nodes that are draining or on standby only if there is no other.
func (v *clusterView) rendezvous(k Key) (node string) {
	var best uint64
	for _, n := range v.nodes {
		if !n.Online || !pluginsOf(n).runs(k.Kind) {
			continue
		}
		h := fnv.New64a()
		for _, part := range []string{k.VHost, k.Name, k.Upstream, k.Override, n.Name} {
			_, _ = h.Write([]byte(part + "\x00"))
		}
		// FNV mixes its last bytes poorly, and node names differ only there.
		sum := h.Sum64()
		score := (sum ^ sum>>32) * 0x9e3779b97f4a7c15 >> 2
		if !n.Draining {
			score |= 1 << 63
		}
		if !n.Standby {
			score |= 1 << 62
		}
		if node == "" || score > best {
			node, best = n.Name, score
		}
	}
	return node
}

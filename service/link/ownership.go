package link

import (
	"context"
	"hash/fnv"
	"slices"
	"time"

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
	waiting := func(reason string) assignment {
		if d.paused {
			return assignment{state: Paused, reason: reason}
		}
		return assignment{state: Waiting, reason: reason}
	}
	plugin := broker.LinkPlugin(broker.ComponentUpstream)
	if d.Kind.IsShovel() {
		plugin = broker.LinkPlugin(broker.ComponentShovel)
	}
	switch {
	case d.unowned:
		return assignment{state: Paused, reason: "the link has never run, and connects to nothing until you resume it"}
	case d.invalid != "":
		return assignment{state: Stopped, reason: d.invalid}
	case v.suspended && d.isRemote():
		return assignment{state: Stopped, reason: suspendedReason}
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

// standbyDuration is how long a node that was down must be stable before it takes its hashed links back.
const standbyDuration = 30 * time.Second

// recordKeeper keeps the cluster's broker.LinkNodeRecords current. Only the manager's goroutine uses it.
type recordKeeper struct {
	stableSince time.Time // since when this node has been on standby and has reached a majority; otherwise zero
}

// recordUpdate is a change of one node's record.
type recordUpdate struct {
	node  uint64
	apply func(*broker.LinkNodeRecord)
}

// next returns a change that the records need, or false. stored holds the nodes with their stored records.
func (k *recordKeeper) next(
	v *clusterView, stored []broker.LinkNode, plugins Plugins, hasHashedLinks bool, now time.Time,
) (u recordUpdate, ok bool) {
	for _, n := range stored {
		if n.Name != v.self {
			if hasHashedLinks && !n.Online && !n.Standby && pluginsOf(n) != (Plugins{}) && !ok {
				u, ok = recordUpdate{n.ID, func(r *broker.LinkNodeRecord) { r.Standby = true }}, true
			}
			continue
		}
		if !n.Standby || !v.majority {
			k.stableSince = time.Time{}
		} else if k.stableSince.IsZero() {
			k.stableSince = now
		}
		stable := !k.stableSince.IsZero() && (now.Sub(k.stableSince) >= standbyDuration || !hasHashedLinks)
		if stable || pluginsOf(n) != plugins {
			u, ok = recordUpdate{n.ID, func(r *broker.LinkNodeRecord) {
				r.Shovel, r.Federation, r.Standby = plugins.Shovel, plugins.Federation, r.Standby && !stable
			}}, true
		}
	}
	return u, ok && v.majority
}

// updateRecord stores a change in the background, unless another is in progress. After an error, the next round of the
// manager tries again.
func (m *Manager) updateRecord(ctx context.Context, u recordUpdate) {
	if m.updating.CompareAndSwap(false, true) {
		m.wg.Go(func() {
			defer m.updating.Store(false)
			_ = m.store.UpdateNode(ctx, u.node, u.apply)
		})
	}
}

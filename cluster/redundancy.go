package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	"github.com/leveretmq/leveret/internal/clocks"
)

// A node completes its startup only when the cluster would survive the loss of any one node. Every sign of readiness
// follows from startup: the log line, the open ports, the health checks and the list of running nodes. If copying
// takes longer than clients can wait, the node starts, and only its readiness check keeps waiting. A node that has
// seen redundancy is not affected, and every wait has a limit, so nodes can start in any order.

// redundancyPath is the endpoint that returns the result of missingLocally.
const redundancyPath = "/redundancy"

const (
	// How long a starting node waits for absent nodes, which may be starting at the same time.
	joinPeerWait, restartPeerWait = 3 * time.Second, time.Second
	// How long it waits in total. A member waits less, because clients may need the queues that it hosts.
	joinRedundancyWait, restartRedundancyWait = 15 * time.Second, 5 * time.Second
	// How long the readiness check waits after that. A copy that cannot finish must not keep clients away forever.
	readinessWait = 10 * time.Minute

	redundancyInterval = 100 * time.Millisecond
)

// AwaitRedundancy waits until the metadata and the replicated queues would survive the loss of any one node, as far as
// the running nodes can achieve that. It may be called after Join has returned, and fails only if ctx ends.
func (n *Node) AwaitRedundancy(ctx context.Context) error {
	seeds, peerWait, limit := 0, restartPeerWait, restartRedundancyWait
	if n.isNew {
		seeds, peerWait, limit = len(n.opt.Seeds), joinPeerWait, joinRedundancyWait
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	defer func() {
		if n.delaysClients.Load() {
			n.broker.PeerBackend().RestartExpiry()
			n.delaysClients.Store(false)
		}
	}()
	for missing := ""; ; {
		running, expected := n.responsiveNodes(), max(seeds, len(n.Peers())+1)
		switch {
		case expected < raftutil.MinRedundant:
			return nil
		case len(running) < expected && time.Since(n.joinStart) < peerWait:
			missing = "the other cluster nodes to connect"
		default:
			if missing = n.MissingRedundancy(limited); missing == "" {
				return nil
			}
		}
		n.delaysClients.Store(true)
		n.opt.OnWaiting(missing)
		if !clocks.Sleep(redundancyInterval, limited.Done()) {
			if ctx.Err() == nil {
				n.opt.Logger.Warn("accepting clients, although the cluster may not tolerate the loss of a node yet; "+
					"run `leveret queues check_if_node_is_quorum_critical` on a node before you stop it",
					"waited_for", missing)
				n.delaysReadiness.Store(true)
				n.tasks.Go(n.readinessLoop)
			}
			return ctx.Err()
		}
	}
}

// readinessLoop continues the wait of AwaitRedundancy. It ends at Close at the latest.
func (n *Node) readinessLoop() {
	defer n.delaysReadiness.Store(false)
	ctx, cancel := n.untilClosed()
	defer cancel()
	t := time.NewTicker(time.Second)
	defer t.Stop()
	for start := time.Now(); n.awaitTick(t); {
		missing := "the other cluster nodes to connect" // a network glitch must not end the wait
		if n.canBeRedundant() {
			missing = n.missingOnAnyNode(ctx)
		}
		if missing == "" {
			return
		}
		if time.Since(start) > readinessWait {
			n.opt.Logger.Warn("reporting ready, although the cluster may still not tolerate the loss of a node; "+
				"run `leveret doctor`", "waited_for", missing)
			return
		}
	}
}

// DelaysReadiness reports whether this node has started without redundancy, and still waits for it. The metadata
// leader never waits, so that a load balancer has a node to use after all nodes have restarted. No node waits while
// that leader may be refusing clients.
func (n *Node) DelaysReadiness() bool {
	if !n.delaysReadiness.Load() {
		return false
	}
	leader := n.metadataLeaderName()
	return leader != n.opt.Name && !slices.ContainsFunc(n.Peers(), func(p PeerInfo) bool {
		return p.Name == leader && (n.InMaintenance(p.ID) || n.replicas.MayBeStalled(p.ID))
	})
}

// canBeRedundant reports whether this node reaches enough nodes to achieve redundancy.
func (n *Node) canBeRedundant() bool {
	return len(n.responsiveNodes()) >= raftutil.MinRedundant && n.HasMajority()
}

// responsiveNodes returns the IDs of this node and of the members that it reaches.
func (n *Node) responsiveNodes() []uint64 {
	nodes := []uint64{n.NodeID()}
	for _, p := range n.Peers() {
		if p.Up {
			nodes = append(nodes, p.ID)
		}
	}
	return nodes
}

// MissingRedundancy returns what must still happen before any one node may be lost. It returns "" if nothing must, or
// if too few nodes run to achieve it.
//
// It asks every running node. The leaders' view is not enough: a survivor can campaign only if it has applied its own
// promotion, and a node places new replicas only on the nodes that it reaches.
func (n *Node) MissingRedundancy(ctx context.Context) string {
	if !n.canBeRedundant() {
		return ""
	}
	return n.missingOnAnyNode(ctx)
}

func (n *Node) missingOnAnyNode(ctx context.Context) string {
	missing := n.missingLocally()
	for _, p := range n.Peers() {
		if missing == "" && p.Up {
			missing = n.requestRedundancy(ctx, p.Name)
		}
	}
	return missing
}

// requestRedundancy returns the result of missingLocally on another node.
func (n *Node) requestRedundancy(ctx context.Context, node string) string {
	missing, err := askPeer[string](ctx, n, node, redundancyPath)
	if err != nil {
		return "a response from node " + node
	}
	return missing
}

// missingLocally returns what must still happen, in this node's view, before any one node may be lost, or "". It
// omits what cannot happen until a node returns.
func (n *Node) missingLocally() string {
	running := n.responsiveNodes()
	if n.metadataStale() || len(running) < raftutil.MinRedundant {
		return fmt.Sprintf("node %s to catch up with the cluster", n.opt.Name)
	}
	if !raftutil.IsRedundant(n.group.Status().Voters, n.wantedRaftIDs()) {
		return "three nodes to vote in the metadata Raft group"
	}
	q, unconverted := n.broker.Replicas.Unconverted()
	if !unconverted && n.isNew { // an upgrade must not make the nodes of a working cluster unready
		q, unconverted = nextAwaiting(n)
	}
	if unconverted {
		return fmt.Sprintf("queue '%s' in vhost '%s' to be replicated", q.Name, q.VHost)
	}
	v := n.placementView()
	for _, q := range n.replicas.NotRedundant() {
		available := 0
		for _, r := range q.Replicas {
			if !r.Leaving && slices.Contains(running, r.Node) {
				available++
			}
		}
		if available >= raftutil.MinRedundant || len(n.desiredNodes(v, &q, 0, nil)) >= raftutil.MinRedundant {
			return fmt.Sprintf("queue '%s' in vhost '%s' to have three replicas", q.Name, q.VHost)
		}
	}
	return ""
}

package broker

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Nodes knows the members of the cluster: their names, which of them are reachable, and which one hosts or leads a
// queue. It also works on a standalone node.
type Nodes struct {
	*topology
	opt     *Options
	updates *updater
}

// clusterIDName is the name of the global parameter that holds the cluster ID.
const clusterIDName = "internal_cluster_id"

// ClusterID returns the permanent ID of the cluster, or "" if this node has no definitions yet.
func (ns *Nodes) ClusterID() string {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	p := ns.meta.GlobalParameters[clusterIDName]
	if p == nil {
		return ""
	}
	id, _ := decodeJSON(p.Value)
	text, _ := id.(string)
	return text
}

// List returns the cluster's nodes, sorted by ID, without those that were forgotten. The result is
// empty on a standalone node.
func (ns *Nodes) List() []meta.Node {
	all := sortedCopies(&ns.mu, ns.meta.Nodes, func(x, y meta.Node) int { return cmp.Compare(x.ID, y.ID) })
	return slices.DeleteFunc(all, func(n meta.Node) bool { return n.Forgotten })
}

// Unreachable returns the number of nodes that this node cannot reach.
func (ns *Nodes) Unreachable() (nodes int) {
	if ns.opt.Cluster == nil {
		return 0
	}
	for _, n := range ns.List() {
		if !ns.isOnline(n.ID) {
			nodes++
		}
	}
	return nodes
}

// RemoteConsumers returns the status of a node's consumers on the queues that this node hosts or
// leads, by remote consumer ID. Each replicated queue assigns its own IDs, and so gets its own map
// in the result. On a replicated queue, this node's consumers count as remote consumers too.
func (ns *Nodes) RemoteConsumers(node string) (parts []map[uint32]queue.ConsumerStatus) {
	nodes := ns.List()
	at := slices.IndexFunc(nodes, func(n meta.Node) bool { return n.Name == node })
	if at < 0 || ns.opt.Cluster == nil {
		return nil
	}
	nodeID := nodes[at].ID
	if peer := ns.opt.Cluster.Peer(nodeID); peer != nil {
		parts = append(parts, peer.RemoteConsumers())
	}
	ns.mu.RLock()
	led := ns.leaderQueues()
	ns.mu.RUnlock()
	for _, q := range led {
		if remoteConsumers := leaderSchedulerOf(q).remoteConsumers; remoteConsumers != nil {
			if statuses := remoteConsumers(nodeID); len(statuses) > 0 {
				parts = append(parts, statuses)
			}
		}
	}
	return parts
}

// LeaderOf returns the name of the node that hosts or leads a queue, or "" if a replicated queue
// has no leader.
func (ns *Nodes) LeaderOf(q *meta.Queue) string {
	if ns.opt.Cluster == nil {
		return ns.opt.NodeName
	}
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	return ns.leaderNameLocked(q)
}

// leaderNameLocked implements LeaderOf. mu must be held.
func (ns *Nodes) leaderNameLocked(q *meta.Queue) string {
	nodeID := q.Home
	if ns.isReplicated(q) {
		if r := ns.replicas[q.ID]; r != nil && r.leaderQueue.Load() != nil {
			return ns.opt.NodeName
		}
		leader, ok := ns.opt.Cluster.Leader(q)
		if !ok {
			leader, ok = ns.downHost(q)
		}
		if !ok {
			return ""
		}
		nodeID = leader
	}
	return ns.name(nodeID)
}

// name returns the name of a node. mu must be held.
func (ns *Nodes) name(nodeID uint64) string {
	if n := ns.meta.Nodes[nodeID]; n != nil {
		return n.Name
	}
	return ns.opt.NodeName // this is the only node
}

// MembersOf returns the names of the nodes that have a copy of a queue, and the reachable ones
// among them.
func (ns *Nodes) MembersOf(q *meta.Queue) (all, online []string) {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	if !ns.isReplicated(q) {
		all = []string{ns.leaderNameLocked(q)}
		return all, all
	}
	for _, r := range q.Replicas {
		name := ns.name(r.Node)
		all = append(all, name)
		if ns.isOnline(r.Node) {
			online = append(online, name)
		}
	}
	return all, online
}

// ReplicaView is a replica of a queue, with the name of its node.
type ReplicaView struct {
	ReplicaState
	Name string
}

// ReplicasOf returns the replicas of a queue. The result is empty unless the queue is replicated
// and this node is its leader.
func (ns *Nodes) ReplicasOf(q *meta.Queue) (all []ReplicaView) {
	if !ns.isReplicated(q) {
		return nil
	}
	states := ns.opt.Cluster.Replicas(q.ID)
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	for _, s := range states {
		all = append(all, ReplicaView{s, ns.name(s.Node)})
	}
	return all
}

// Add adds a node to the cluster's metadata and returns its ID. An existing member keeps its
// ID.
func (ns *Nodes) Add(ctx context.Context, name, address string) (id uint64, err error) {
	return administerResult(ctx, ns.updates, func() ([]meta.Change, uint64, error) {
		// The count includes forgotten nodes, so their IDs are not reused.
		node := meta.Node{ID: uint64(len(ns.meta.Nodes)), Name: name}
		for _, n := range ns.meta.Nodes {
			if n.Name == name && !n.Forgotten {
				node = *n
			}
		}
		node.Address = address
		return ns.meta.PutNode(&node), node.ID, nil
	})
}

// ErrNoNode is returned for a node that is not a member of the cluster.
var ErrNoNode = errors.New("node is not a member of the cluster")

// Rename changes the name and address of a node. Other members identify a node by its name, so
// the node must be the only one that is running.
func (ns *Nodes) Rename(ctx context.Context, id uint64, name, address string) error {
	return ns.updates.administer(ctx, func() ([]meta.Change, error) {
		if ns.meta.Nodes[id] == nil {
			return nil, ErrNoNode
		}
		node := *ns.meta.Nodes[id]
		node.Name, node.Address = name, address
		return ns.meta.PutNode(&node), nil
	})
}

// FailureDetector is implemented by a Cluster that notices an unresponsive node before it declares
// the node down.
type FailureDetector interface {
	// IsResponsive reports whether a node is this node, or has sent something in the last seconds.
	IsResponsive(node uint64) bool
}

// isOnline reports whether a cluster node is reachable.
func (ns *Nodes) isOnline(node uint64) bool {
	if d, ok := ns.opt.Cluster.(FailureDetector); ok {
		return d.IsResponsive(node)
	}
	return !ns.opt.Cluster.IsHomeDown(&meta.Queue{Home: node})
}

// ClusterName returns the global parameter cluster_name. The default is the name of the node that
// bootstrapped the cluster.
func (ns *Nodes) ClusterName() string {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	if p := ns.meta.GlobalParameters["cluster_name"]; p != nil {
		if name, ok := decodeJSON(p.Value); ok && isString(name) {
			return name.(string)
		}
	}
	if founder := ns.meta.Nodes[0]; founder != nil {
		return founder.Name
	}
	return ns.opt.NodeName
}

// isHomeNode reports whether a queue is unreplicated and this node hosts it.
func (ns *Nodes) isHomeNode(def *meta.Queue) bool {
	return ns.opt.Cluster == nil || !ns.isReplicated(def) && ns.opt.Cluster.IsLocal(def)
}

// isAbandoned reports whether q is an unreplicated transient or exclusive queue whose home node is
// down. A restart of that node would delete the queue anyway, so it is treated as nonexistent
// (RabbitMQ 3 deletes it). A client that reconnects to another node can reuse the name, and
// messages do not wait for the queue.
func (ns *Nodes) isAbandoned(q *queueRef) bool {
	return ns.opt.MetadataLog != nil && q.replicated == nil && (!q.def.Durable || q.def.Exclusive) &&
		ns.opt.Cluster.IsHomeDown(q.def)
}

// MayMissDefinitions reports whether this node is in a cluster whose majority may have declared
// queues and bindings without it. The known routes of a message may then be incomplete.
func (ns *Nodes) MayMissDefinitions() bool {
	return ns.opt.MetadataLog != nil && !ns.opt.MetadataLog.HasAllChanges()
}

// lacksLease reports whether this node is in a cluster and has no lease, and so cannot change definitions.
func (ns *Nodes) lacksLease() bool {
	return ns.opt.MetadataLog != nil && !ns.opt.MetadataLog.HasLease()
}

func (ns *Nodes) isDown(node uint64) bool {
	return ns.opt.Cluster.IsHomeDown(&meta.Queue{Home: node})
}

// MovingTo returns the name of the node to which a queue is moving, or "".
func (ns *Nodes) MovingTo(q *meta.Queue) string {
	m, moving := q.Move()
	if !moving {
		return ""
	}
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	return ns.name(m.To)
}

// HostOf returns the name of the node of a queue with a single copy, even while the queue is not
// running. For any other queue it returns the leader, like LeaderOf.
func (ns *Nodes) HostOf(q *meta.Queue) string {
	if ns.opt.MetadataLog == nil || !q.SingleCopy() {
		return ns.LeaderOf(q)
	}
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	return ns.name(q.Host())
}

// downHost returns the node of a queue for which isSingleClassic holds, if that node is down. mu
// must be held.
func (ns *Nodes) downHost(q *meta.Queue) (node uint64, down bool) {
	if !isSingleClassic(q) {
		return 0, false
	}
	return q.Host(), ns.isDown(q.Host())
}

// hostDownError returns the error of an unreplicated queue whose node is down, if downHost holds for
// the replicated queue with that id. Otherwise it returns nil.
func (ns *Nodes) hostDownError(id uint64) error {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	r := ns.replicas[id]
	if r == nil {
		return nil
	}
	def := r.ref.def
	node, down := ns.downHost(def)
	if _, led := ns.opt.Cluster.Leader(def); !down || led || !def.Durable {
		return nil
	}
	err := message.Errorf(message.NotFound, "home node '%s' of durable queue '%s' in vhost '%s' is down or inaccessible",
		ns.name(node), def.Name, def.VHost)
	err.Cause = queue.ErrNodeDown
	return err
}

// isReplicated reports whether a queue has replicas. A standalone node treats every queue as
// unreplicated.
func (ns *Nodes) isReplicated(def *meta.Queue) bool {
	return !def.Unreplicated() && ns.opt.Cluster != nil
}

// MetadataRole reports whether this node is the leader of the metadata Raft group, and whether it
// is a voter.
func (ns *Nodes) MetadataRole() (leads, votes bool) {
	if ns.opt.MetadataLog == nil {
		return true, true
	}
	return ns.opt.MetadataLog.Role()
}

// idOf returns the ID of the named cluster member.
func (ns *Nodes) idOf(name string) (id uint64, ok bool) {
	for _, n := range ns.List() {
		if n.Name == name {
			return n.ID, true
		}
	}
	return 0, false
}

// countReachable counts the replicas that are not lost and whose nodes are reachable.
func (ns *Nodes) countReachable(rs []meta.Replica) (n int) {
	for _, r := range rs {
		if !r.Lost && !ns.opt.Cluster.IsHomeDown(&meta.Queue{Home: r.Node}) {
			n++
		}
	}
	return n
}

// countOnline is like countReachable, but also leaves out nodes that have stopped responding and are
// not yet declared down. It therefore agrees with what operators see in health checks and metrics.
func (ns *Nodes) countOnline(rs []meta.Replica) int {
	online := slices.DeleteFunc(slices.Clone(rs), func(r meta.Replica) bool { return !ns.isOnline(r.Node) })
	return ns.countReachable(online)
}

// LocalID returns this node's ID in the cluster, or 0 on a standalone node.
func (ns *Nodes) LocalID() uint64 {
	if ns.opt.Cluster == nil {
		return 0
	}
	return ns.opt.Cluster.NodeID()
}

// IsReachable reports whether the node with the given ID is this node or responds to it.
func (ns *Nodes) IsReachable(node uint64) bool {
	return node == ns.LocalID() || ns.opt.Cluster != nil && ns.isOnline(node)
}

// streamLeaderLocked returns the reachable node that hosts or leads a stream. mu must be held.
func (ns *Nodes) streamLeaderLocked(q *queueRef) (node uint64, ok bool) {
	switch {
	case ns.opt.Cluster == nil:
		return q.def.Home, true
	case q.localQueue() != nil:
		return ns.opt.Cluster.NodeID(), true
	case ns.isReplicated(q.def):
		return ns.opt.Cluster.Leader(q.def)
	}
	return q.def.Home, !ns.opt.Cluster.IsHomeDown(q.def)
}

// isMinority reports whether at most half of the voters of a queue are reachable. A node without a
// replica does not know the voters, and assumes that all replicas vote. mu must not be held.
func (ns *Nodes) isMinority(id uint64, replicas []meta.Replica) bool {
	unusable := func(r meta.Replica) bool { return r.Lost || !ns.isOnline(r.Node) }
	if !slices.ContainsFunc(replicas, unusable) {
		return false
	}
	voters, usable, all := ns.opt.Cluster.Voters(id), 0, 0
	for _, r := range replicas {
		if voters != nil && !slices.Contains(voters, r.Node) {
			continue
		}
		if all++; !unusable(r) {
			usable++
		}
	}
	return 2*usable <= max(all, len(voters))
}

// HasMetadataQuorum reports whether this node reaches a majority of the metadata Raft group. It is
// true on a standalone node.
func (ns *Nodes) HasMetadataQuorum() bool {
	return ns.opt.MetadataLog == nil || ns.opt.MetadataLog.HasMajority()
}

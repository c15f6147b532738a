package broker

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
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

// InitCluster completes Open on a cluster node. It is called once the node has caught up with the
// cluster's definitions. On the first node of a new cluster, it creates the initial definitions.
// stale is the result of StaleTransientQueues; InitCluster deletes these queues.
func (b *Broker) InitCluster(ctx context.Context, stale []*queue.Queue) error {
	err := b.updates.administer(ctx, func() ([]meta.Change, error) { return b.meta.ReserveIDs(), nil })
	switch {
	case err != nil:
		return err
	case b.Nodes.ClusterID() == "":
		return b.firstBoot(ctx)
	}
	if err = b.Replicas.announceConversions(ctx); err != nil {
		return err
	}
	var old []*queueRef
	b.mu.RLock()
	for _, q := range stale {
		o := q.Options()
		if v := b.vhosts[o.VHost]; v != nil && v.queues[o.Name] != nil && v.queues[o.Name].Queue == q {
			old = append(old, v.queues[o.Name])
		}
	}
	b.mu.RUnlock()
	b.discard(old, internalUser, false)
	if slices.ContainsFunc(old, func(q *queueRef) bool { return !q.Deleted() }) {
		return errors.New("the deletion of this node's transient queues from before its restart is not committed")
	}
	b.commits.deletions.remove(&b.commits.deletions.leftOver)
	return b.repairMetadata(ctx)
}

// StaleTransientQueues returns this node's transient and exclusive queues that are left in the
// cluster's definitions from before a restart. It must be called before clients connect. The queues
// that clients can use confirm nothing until InitCluster has deleted them.
func (b *Broker) StaleTransientQueues() (stale []*queue.Queue) {
	leftOver := &b.commits.deletions.leftOver
	leftOver.inherited = true // the lease returns before InitCluster is retried
	b.mu.RLock()
	defer b.mu.RUnlock()
	for id, q := range b.queuesByID {
		if o := q.Options(); b.exchangesByID[id] == nil && (!o.Durable || o.Exclusive) {
			stale = append(stale, q)
			if v := b.vhosts[o.VHost]; v != nil && v.queues[o.Name] != nil && !o.Exclusive {
				leftOver.queues = append(leftOver.queues, v.queues[o.Name])
			}
		}
	}
	b.commits.deletions.add(leftOver)
	return stale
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

// Leader returns the name of the node that hosts or leads the queue, or "" if a replicated queue
// has no leader.
func (r QueueRef) Leader() string {
	r.b.mu.RLock()
	defer r.b.mu.RUnlock()
	return r.b.Nodes.leaderNameLocked(r.q.def)
}

// LocalQueueRefs is like QueueRefs, but returns only the queues that this node hosts or leads.
func (b *Broker) LocalQueueRefs(in func(vhost string) bool) []QueueRef {
	all := b.QueueRefs(in)
	if b.opt.Cluster == nil {
		return all
	}
	return slices.DeleteFunc(all, func(r QueueRef) bool { return r.q.localQueue() == nil })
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

// queuesOnlyOn returns the queues, replicated or not, that have their only copy on a node.
func (top *topology) queuesOnlyOn(nodeID uint64) (all []*queueRef) {
	top.mu.RLock()
	defer top.mu.RUnlock()
	for _, v := range top.vhosts {
		for _, q := range v.queues {
			if on, others := top.meta.UsableReplicas(q.def, nodeID); on && len(others) == 0 {
				all = append(all, q)
			}
		}
	}
	return all
}

// ForgetNode permanently removes a stopped node from the cluster. It deletes the queues that have
// their only copy there, as RabbitMQ does; ForgetNodeLosses lists them. Their archived objects stay.
func (b *Broker) ForgetNode(ctx context.Context, name string) error {
	nodes := b.Nodes.List()
	at := slices.IndexFunc(nodes, func(n meta.Node) bool { return n.Name == name })
	if at < 0 {
		return ErrNoNode
	}
	node := nodes[at]
	for chunk := range slices.Chunk(b.queuesOnlyOn(node.ID), chunkSize) {
		if err := b.Archives.abandon(ctx, chunk); err != nil {
			return err
		}
		done := make(chan error, 1)
		b.deleteQueues(chunk, internalUser, false, false, func(_ int, err error) { done <- err })
		if err := <-done; err != nil && !isNotFound(err) {
			return err
		}
	}
	node.Forgotten = true
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		return append(b.StateQueues.replaceAt(node.ID), b.meta.PutNode(&node)...), nil
	})
}

package broker

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// clusterIDName is the name of the global parameter that holds the cluster ID.
const clusterIDName = "internal_cluster_id"

// ClusterID returns the permanent ID of the cluster, or "" if this node has no definitions yet.
func (b *Broker) ClusterID() string {
	b.mu.RLock()
	defer b.mu.RUnlock()
	p := b.meta.GlobalParameters[clusterIDName]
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
	err := b.administer(ctx, func() ([]meta.Change, error) { return b.meta.ReserveIDs(), nil })
	switch {
	case err != nil:
		return err
	case b.ClusterID() == "":
		return b.firstBoot(ctx)
	}
	if err = b.announceConversions(ctx); err != nil {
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

// Nodes returns the cluster's nodes, sorted by ID, without those that were forgotten. The result is
// empty on a standalone node.
func (b *Broker) Nodes() []meta.Node {
	all := sortedCopies(b, b.meta.Nodes, func(x, y meta.Node) int { return cmp.Compare(x.ID, y.ID) })
	return slices.DeleteFunc(all, func(n meta.Node) bool { return n.Forgotten })
}

// UnreachableNodes returns the number of nodes that this node cannot reach.
func (b *Broker) UnreachableNodes() (nodes int) {
	if b.opt.Cluster == nil {
		return 0
	}
	for _, n := range b.Nodes() {
		if !b.isOnline(n.ID) {
			nodes++
		}
	}
	return nodes
}

// RemoteConsumers returns the status of a node's consumers on the queues that this node hosts or
// leads, by remote consumer ID. Each replicated queue assigns its own IDs, and so gets its own map
// in the result. On a replicated queue, this node's consumers count as remote consumers too.
func (b *Broker) RemoteConsumers(node string) (parts []map[uint32]queue.ConsumerStatus) {
	nodes := b.Nodes()
	at := slices.IndexFunc(nodes, func(n meta.Node) bool { return n.Name == node })
	if at < 0 || b.opt.Cluster == nil {
		return nil
	}
	nodeID := nodes[at].ID
	if peer := b.opt.Cluster.Peer(nodeID); peer != nil {
		parts = append(parts, peer.RemoteConsumers())
	}
	b.mu.RLock()
	led := b.leaderQueues()
	b.mu.RUnlock()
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
func (b *Broker) LeaderOf(q *meta.Queue) string {
	if b.opt.Cluster == nil {
		return b.opt.NodeName
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.leaderNameLocked(q)
}

// leaderNameLocked implements LeaderOf. mu must be held.
func (b *Broker) leaderNameLocked(q *meta.Queue) string {
	nodeID := q.Home
	if b.isReplicated(q) {
		if r := b.replicas[q.ID]; r != nil && r.leaderQueue.Load() != nil {
			return b.opt.NodeName
		}
		leader, ok := b.opt.Cluster.Leader(q)
		if !ok {
			leader, ok = b.downHost(q)
		}
		if !ok {
			return ""
		}
		nodeID = leader
	}
	return b.nodeName(nodeID)
}

// nodeName returns the name of a node. mu must be held.
func (b *Broker) nodeName(nodeID uint64) string {
	if n := b.meta.Nodes[nodeID]; n != nil {
		return n.Name
	}
	return b.opt.NodeName // this is the only node
}

// MembersOf returns the names of the nodes that have a copy of a queue, and the reachable ones
// among them.
func (b *Broker) MembersOf(q *meta.Queue) (all, online []string) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if !b.isReplicated(q) {
		all = []string{b.leaderNameLocked(q)}
		return all, all
	}
	for _, r := range q.Replicas {
		name := b.nodeName(r.Node)
		all = append(all, name)
		if b.isOnline(r.Node) {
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
func (b *Broker) ReplicasOf(q *meta.Queue) (all []ReplicaView) {
	if !b.isReplicated(q) {
		return nil
	}
	states := b.opt.Cluster.Replicas(q.ID)
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, s := range states {
		all = append(all, ReplicaView{s, b.nodeName(s.Node)})
	}
	return all
}

// Leader returns the name of the node that hosts or leads the queue, or "" if a replicated queue
// has no leader.
func (r QueueRef) Leader() string {
	r.b.mu.RLock()
	defer r.b.mu.RUnlock()
	return r.b.leaderNameLocked(r.q.def)
}

// LocalQueueRefs is like QueueRefs, but returns only the queues that this node hosts or leads.
func (b *Broker) LocalQueueRefs(in func(vhost string) bool) []QueueRef {
	all := b.QueueRefs(in)
	if b.opt.Cluster == nil {
		return all
	}
	return slices.DeleteFunc(all, func(r QueueRef) bool { return r.q.localQueue() == nil })
}

// AddNode adds a node to the cluster's metadata and returns its ID. An existing member keeps its
// ID.
func (b *Broker) AddNode(ctx context.Context, name, address string) (id uint64, err error) {
	return administerResult(ctx, b, func() ([]meta.Change, uint64, error) {
		// The count includes forgotten nodes, so their IDs are not reused.
		node := meta.Node{ID: uint64(len(b.meta.Nodes)), Name: name}
		for _, n := range b.meta.Nodes {
			if n.Name == name && !n.Forgotten {
				node = *n
			}
		}
		node.Address = address
		return b.meta.PutNode(&node), node.ID, nil
	})
}

// ErrNoNode is returned for a node that is not a member of the cluster.
var ErrNoNode = errors.New("node is not a member of the cluster")

// RenameNode changes the name and address of a node. Other members identify a node by its name, so
// the node must be the only one that is running.
func (b *Broker) RenameNode(ctx context.Context, id uint64, name, address string) error {
	return b.administer(ctx, func() ([]meta.Change, error) {
		if b.meta.Nodes[id] == nil {
			return nil, ErrNoNode
		}
		node := *b.meta.Nodes[id]
		node.Name, node.Address = name, address
		return b.meta.PutNode(&node), nil
	})
}

// queuesOnlyOn returns the queues, replicated or not, that have their only copy on a node.
func (b *Broker) queuesOnlyOn(nodeID uint64) (all []*queueRef) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, v := range b.vhosts {
		for _, q := range v.queues {
			if on, others := b.meta.UsableReplicas(q.def, nodeID); on && len(others) == 0 {
				all = append(all, q)
			}
		}
	}
	return all
}

// ForgetNode permanently removes a stopped node from the cluster. It deletes the queues that have
// their only copy there, as RabbitMQ does; ForgetNodeLosses lists them. Their archived objects stay.
func (b *Broker) ForgetNode(ctx context.Context, name string) error {
	nodes := b.Nodes()
	at := slices.IndexFunc(nodes, func(n meta.Node) bool { return n.Name == name })
	if at < 0 {
		return ErrNoNode
	}
	node := nodes[at]
	for chunk := range slices.Chunk(b.queuesOnlyOn(node.ID), chunkSize) {
		if err := b.abandonArchives(ctx, chunk); err != nil {
			return err
		}
		done := make(chan error, 1)
		b.deleteQueues(chunk, internalUser, false, false, func(_ int, err error) { done <- err })
		if err := <-done; err != nil && !isNotFound(err) {
			return err
		}
	}
	node.Forgotten = true
	return b.administer(ctx, func() ([]meta.Change, error) {
		return append(b.replaceStateQueuesAt(node.ID), b.meta.PutNode(&node)...), nil
	})
}

package broker

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// A replicated queue has replicas on several nodes, and the leader's node runs the queue. Clients
// use a proxy on every node, including the leader's, so a failover is transparent to them.

// Replicas keeps the replica lists in the definitions of queues. It adds, removes and moves replicas, and tells the
// Cluster, whose Raft groups follow the committed lists.
type Replicas struct {
	*topology
	opt      *Options
	features *feature.Set
	updates  *updater
	nodes    *Nodes
	placer   *Placer
	closing  <-chan struct{}

	// convertedAtStartup lists the queues that got their first replica at this startup, until the
	// other nodes are told. Only the startup uses it.
	convertedAtStartup []*meta.Queue
	// mayNeedConversion is set when an unreplicated queue may have to get replicas; see MarkForConversion.
	mayNeedConversion atomic.Bool
	rebalanced        rebalanceCounts
}

// replicatedQueue holds this node's state for a replicated queue, in addition to its queueRef.
type replicatedQueue struct {
	leaderQueue atomic.Pointer[queue.Queue] // the running queue while this node is the leader
	expiring    atomic.Pointer[queue.Queue] // the leader queue that is to be deleted if it is unused
	ref         *queueRef                   // guarded by Broker.mu
	announced   bool                        // the Cluster is told of the queue; guarded by Broker.mu
	committed   []meta.Replica              // the replicas without undecided changes; guarded by Broker.mu
	unmarking   bool                        // a rollback may restore the deletion mark; guarded by Broker.mu

	lastBacking atomic.Pointer[backingQueue] // for a state queue, from this node's latest leadership
}

// localQueue returns the running queue if this node hosts or leads it, and otherwise nil.
func (q *queueRef) localQueue() *queue.Queue {
	switch {
	case q.replicated != nil:
		return q.replicated.leaderQueue.Load()
	case q.Remote() != nil:
		return nil
	}
	return q.Queue
}

// localOrProxy returns the running queue if this node hosts or leads it, and otherwise its proxy.
func (q *queueRef) localOrProxy() *queue.Queue {
	if s := q.localQueue(); s != nil {
		return s
	}
	return q.Queue
}

// isReplicated reports whether a queue has replicas. A standalone node treats every queue as
// unreplicated.
func (ns *Nodes) isReplicated(def *meta.Queue) bool {
	return !def.Unreplicated() && ns.opt.Cluster != nil
}

// track registers a new or changed replicated queue, and announces it to the Cluster at the
// commit. mu must be held.
func (rp *Replicas) track(q *queueRef) {
	id := q.def.ID
	r := rp.replicas[id]
	if r == nil {
		if rp.replicas == nil {
			rp.replicas = map[uint64]*replicatedQueue{}
		}
		r = &replicatedQueue{}
		rp.replicas[id] = r
	}
	if r.ref = q; q.replicated == nil { // set only once, because it is read without mu
		q.replicated = r
	}
	replicas := q.def.Replicas
	rp.updates.onCommit(func() {
		r.announced, r.committed = true, replicas
		rp.updates.afterUnlock = append(rp.updates.afterUnlock, func() { rp.announce(id) })
	})
}

// announce passes the current definition and placement of a replicated queue to the
// Cluster. It does nothing for any other queue. It passes only committed replicas, because a Raft
// group cannot undo the removal of a replica when the change is rolled back.
func (rp *Replicas) announce(id uint64) {
	rp.mu.RLock()
	r := rp.replicas[id]
	if r == nil || !r.announced {
		rp.mu.RUnlock()
		return
	}
	def := *r.ref.def
	def.Replicas = r.committed
	p := rp.placer.placement(&def, r.ref.applied)
	p.WorkPolicy = firstWorkKey(r.ref.applied.settings()) != ""
	rp.mu.RUnlock()
	rp.opt.Cluster.UpdateReplicatedQueue(&def, p)
}

// OpenLeaderQueue creates the running queue when this node becomes the leader of its replicas. log
// is the replicated log. The queue is empty, so the caller restores its messages and then calls
// ActivateLeaderQueue. An error means that the queue has been deleted.
func (b *Broker) OpenLeaderQueue(id uint64, log queue.Log) (*queue.Queue, error) {
	b.mu.RLock()
	r := b.replicas[id]
	if r == nil {
		b.mu.RUnlock()
		return nil, queueNotOnNode()
	}
	o, config := r.ref.Options(), r.ref.config()
	o.Arguments = r.ref.Arguments()
	state, isState := stateKeyOf(r.ref.def)
	o.ConsumerTimeout = max(b.opt.ConsumerTimeout, 0)
	b.mu.RUnlock()
	b.Compat.quorum.apply(&o)
	ls := newLeaderScheduler(b, r, config)
	if isState && state != groupsKey {
		o, ls.state = stateOptions(o), state
	}
	// Durable is always set, because the replicas keep every message even for a transient queue.
	o.Log, o.Scheduler, o.Replicated, o.Durable = log, ls, true, true
	q := queue.New(o)
	return q, config.applyTo(q, queueConfig{expires: config.expires})
}

// queueConfig holds the settings of a queue that can change after it is declared.
type queueConfig struct {
	policies *appliedPolicies
	paused   bool
	expires  time.Duration // x-expires
}

// config returns the queue's current settings. mu must be held.
func (q *queueRef) config() queueConfig {
	return queueConfig{q.applied, q.def.Paused, q.Arguments().Expires}
}

// applyTo applies to q the settings that differ from before.
func (c queueConfig) applyTo(q *queue.Queue, before queueConfig) error {
	if c.policies != before.policies || c.expires != before.expires {
		args := q.Options().Arguments
		args.Expires = c.expires
		q.Configure(args.WithPolicy(c.policies.settings()))
	}
	if c.paused != before.paused {
		return q.Pause(c.paused)
	}
	return nil
}

// settings returns the merged policy definition. a may be nil.
func (a *appliedPolicies) settings() map[string]any {
	if a == nil {
		return nil
	}
	return a.values
}

// ActivateLeaderQueue is called once the messages of a queue from OpenLeaderQueue are restored.
// From then on, clients on all nodes can reach the queue, and its timers and tasks run.
// remoteConsumers returns the status of a node's consumers by remote consumer ID. If it is nil,
// Peer.RemoteConsumers has that information.
func (b *Broker) ActivateLeaderQueue(
	q *queue.Queue, remoteConsumers func(node uint64) map[uint32]queue.ConsumerStatus,
) {
	ls := leaderSchedulerOf(q)
	ls.startLeader(q)
	b.updates.notifyMu.Lock()
	defer b.updates.notifyMu.Unlock()
	b.mu.Lock()
	config := ls.replicated.ref.config()
	exists := b.replicas[q.ID()] == ls.replicated
	if exists {
		ls.remoteConsumers = remoteConsumers
		b.commits.deletions.inherit(b, ls.replicated.ref)
		ls.replicated.leaderQueue.Store(q)
		b.StateQueues.noteTableChange(ls.replicated.ref.def)
	}
	timeout := max(b.opt.ConsumerTimeout, 0)
	b.mu.Unlock()
	if !exists { // the queue was deleted in the meantime
		ls.end(q)
		return
	}
	if config.applyTo(q, ls.config) != nil {
		return // only pausing a stream fails, and PauseQueue refuses that
	}
	if o := q.Options(); o.ConsumerTimeout != timeout {
		o.ConsumerTimeout = timeout
		b.Compat.quorum.apply(&o)
		q.SetConsumerTimeout(o.ConsumerTimeout)
	}
	ls.activate(q)
}

// CloseLeaderQueue is called when this node is no longer the leader of a queue. Once it returns,
// the queue from OpenLeaderQueue runs neither timers nor tasks, and nothing is published on its
// behalf. The caller must hold no lock.
func (b *Broker) CloseLeaderQueue(id uint64, q *queue.Queue) {
	ls, s := leaderSchedulerOf(q), q.Stats()
	b.mu.Lock()
	if ls.replicated.leaderQueue.CompareAndSwap(q, nil) {
		b.retainCounters(ls.replicated.ref, &s.Counters)
		b.StateQueues.noteTableChange(ls.replicated.ref.def)
	}
	b.mu.Unlock()
	ls.end(q)
}

// leaderQueues returns the running replicated queues that this node leads. mu must be held.
func (top *topology) leaderQueues() (all []*queue.Queue) {
	for _, r := range top.replicas {
		if q := r.leaderQueue.Load(); q != nil {
			all = append(all, q)
		}
	}
	return all
}

// localQueue returns the running queue with the given id, or nil if this node neither hosts nor
// leads it.
func (top *topology) localQueue(id uint64) *queue.Queue {
	top.mu.RLock()
	defer top.mu.RUnlock()
	if q := top.queuesByID[id]; q != nil && q.Remote() == nil { // otherwise it is being converted
		return q
	}
	if r := top.replicas[id]; r != nil {
		return r.leaderQueue.Load()
	}
	return nil
}

// SetStorageEpoch records the new storage epoch of a node that has lost data, and marks the node's
// replicas as lost. Lost replicas no longer participate in their groups. ReplaceReplicas replaces
// them once their queues have leaders on other nodes.
func (rp *Replicas) SetStorageEpoch(ctx context.Context, name string, epoch uint64) error {
	return rp.updates.administer(ctx, func() ([]meta.Change, error) {
		for _, n := range rp.meta.Nodes {
			if n.Name == name && !n.Forgotten {
				updated := *n
				updated.StorageEpoch = epoch
				return append(rp.meta.PutNode(&updated), rp.markLost(n.ID)...), nil
			}
		}
		return nil, ErrNoNode
	})
}

// markLost marks the replicas on a node as lost. The only replica of a queue is not marked:
// it continues with its remaining data, because no other replica could have more. mu must be held.
func (rp *Replicas) markLost(node uint64) (cs []meta.Change) {
	for _, r := range rp.replicas {
		cs = append(cs, rp.abortMoveFromLostNode(r.ref, node)...)
		replicas := slices.Clone(r.ref.def.Replicas)
		if len(replicas) == 1 {
			continue
		}
		for i := range replicas {
			replicas[i].Lost = replicas[i].Lost || replicas[i].Node == node
		}
		cs = append(cs, rp.set(r.ref, replicas)...)
	}
	return cs
}

// assignReplicaIDs assigns ids to new replicas. mu must be held.
func (top *topology) assignReplicaIDs(replicas []meta.Replica) (cs []meta.Change) {
	for i := range replicas {
		if replicas[i].ID == 0 {
			id, reserved := top.meta.NextID()
			replicas[i].ID, cs = id, append(cs, reserved...)
		}
	}
	return cs
}

// set replaces the replica list of a queue. mu must be held.
func (rp *Replicas) set(q *queueRef, replicas []meta.Replica) []meta.Change {
	cs := rp.meta.ReplicateQueue(q.def, replicas)
	rp.noteConversion(q) // a rollback may have removed the mark
	if len(cs) > 0 && q.replicated != nil {
		rp.track(q)
	}
	return cs
}

// Leaderless returns the replicated queues without a leader, in the virtual hosts for which in
// returns true.
func (b *Broker) Leaderless(in func(vhost string) bool) []QueueRef {
	return b.filterReplicated(func(q *queueRef) bool {
		return in(q.vhost.name) && b.Nodes.leaderNameLocked(q.def) == ""
	})
}

// MetadataRole reports whether this node is the leader of the metadata Raft group, and whether it
// is a voter.
func (ns *Nodes) MetadataRole() (leads, votes bool) {
	if ns.opt.MetadataLog == nil {
		return true, true
	}
	return ns.opt.MetadataLog.Role()
}

// CatchingUp returns the replicated queues whose replica on this node is not in sync yet, and so is
// not a voter.
func (b *Broker) CatchingUp() []QueueRef {
	if b.opt.Cluster == nil {
		return nil
	}
	self := b.opt.Cluster.NodeID()
	return b.filterReplicated(func(q *queueRef) bool {
		return replicaIndex(remainingReplicas(q.def.Replicas), self) >= 0 &&
			!slices.Contains(b.opt.Cluster.Voters(q.def.ID), self)
	})
}

// filterReplicated returns the replicated queues for which f returns true. f is called with mu
// held.
func (b *Broker) filterReplicated(f func(q *queueRef) bool) (refs []QueueRef) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, r := range b.replicas {
		if b.vhosts[r.ref.vhost.name] == r.ref.vhost && f(r.ref) {
			refs = append(refs, QueueRef{b, r.ref})
		}
	}
	return refs
}

package broker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// Cluster is the broker's interface to the other nodes.
type Cluster interface {
	// Remote returns the Remote through which this node's clients reach a queue, or nil if they use
	// the queue directly.
	Remote(q *meta.Queue) queue.Remote
	// IsLocal reports whether this node hosts a queue. If it does not, Remote returns a non-nil
	// value.
	IsLocal(q *meta.Queue) bool
	// NodeID returns this node's ID.
	NodeID() uint64
	// Peer returns the node with the given ID, or nil if the ID is unknown or is this node's.
	Peer(id uint64) Peer
	// IsHomeDown reports whether the node q.Home is unreachable.
	IsHomeDown(q *meta.Queue) bool
	// InMaintenance reports whether a node is in maintenance mode, and so should not be given more
	// queues.
	InMaintenance(node uint64) bool
	// OutdatedNodes returns the names of the other members that were not last seen speaking the given
	// inter-node protocol version, including those that have never connected.
	OutdatedNodes(protocol int) []string
	// Place sets the Home of a new queue and, if it is to be replicated, the nodes of its Replicas.
	// queues returns how many queues each node currently hosts or leads.
	Place(q *meta.Queue, p Placement, queues func() map[uint64]int)

	// Survey asks all nodes which voters of their Raft groups are in sync. It waits for a few
	// seconds at most.
	Survey(ctx context.Context) Survey
	// HasReplica asks a node whether it still runs a replica of a queue. It returns true if the
	// node does not respond.
	HasReplica(node, id uint64) bool

	// The following methods are about replicated queues. Clients always reach such a queue through
	// a Remote, even on the leader's node. These methods must not block or call the broker.

	// UpdateReplicatedQueue is called when a replicated queue is created or loaded, and when its
	// definition or placement changes. It may be called again with the same values.
	UpdateReplicatedQueue(q *meta.Queue, p Placement)
	// RemoveReplicatedQueue is called when a replicated queue is deleted. It returns the position
	// up to which this node's log must be durable before the queue is removed from the metadata
	// store, or 0 if there is nothing to wait for.
	RemoveReplicatedQueue(id uint64) (pos uint64)
	// Leader returns the node of the queue's leader, or false if no leader is known.
	Leader(q *meta.Queue) (node uint64, ok bool)
	// Replicas returns the leader's view of all replicas, or nil if the leader is not on this node.
	Replicas(id uint64) []ReplicaState
	// Voters returns the nodes of the voters, as known to this node's replica. It returns nil if
	// this node has no replica, or if the replica has not received anything yet.
	Voters(id uint64) []uint64
	// TransferLeadership asks another node to take over a queue that this node leads. It may fail
	// silently.
	TransferLeadership(id, node uint64)
}

// ReplicaState is the leader's view of one replica of a queue.
type ReplicaState struct {
	Node              uint64
	IsLeader, IsVoter bool
	Active            bool // the replica has responded recently
	// Last is the index of the last entry that the replica has synced. Applied is the index of the
	// last entry that the leader has applied.
	Last, Applied uint64
	Term          uint64
}

// isHomeNode reports whether a queue is unreplicated and this node hosts it.
func (ns *Nodes) isHomeNode(def *meta.Queue) bool {
	return ns.opt.Cluster == nil || !ns.isReplicated(def) && ns.opt.Cluster.IsLocal(def)
}

// placeQueue chooses the nodes of a new queue. mu must be held.
func (pl *Placer) placeQueue(def *meta.Queue) []meta.Change {
	if pl.opt.Cluster == nil {
		return nil
	}
	applied := pl.vhosts[def.VHost].policies.prematch(queueTarget(def.Name, def.Arguments))
	pl.place(def, applied)
	return pl.assignReplicaIDs(def.Replicas)
}

// isAbandoned reports whether q is an unreplicated transient or exclusive queue whose home node is
// down. A restart of that node would delete the queue anyway, so it is treated as nonexistent
// (RabbitMQ 3 deletes it). A client that reconnects to another node can reuse the name, and
// messages do not wait for the queue.
func (ns *Nodes) isAbandoned(q *queueRef) bool {
	return ns.opt.MetadataLog != nil && q.replicated == nil && (!q.def.Durable || q.def.Exclusive) &&
		ns.opt.Cluster.IsHomeDown(q.def)
}

// leaderDrift is how far the number of queues that each node leads differs from the number of queues
// whose home it is. Measuring it visits all queues, so a series of declares shares one measurement.
type leaderDrift struct {
	byNode     map[uint64]int
	measuredAt time.Time
	uses       int // since measuredAt
}

// A measurement of leaderDrift serves one declare for every queuesPerDriftUse queues, and expires after
// maxDriftAge. A cluster with fewer queues therefore measures for each declare.
const (
	queuesPerDriftUse = 100
	maxDriftAge       = time.Second
)

// queuesPerNode returns how many queues each node hosts or leads. It may miss the leader changes of the
// last maxDriftAge. mu must be held for writing.
func (pl *Placer) queuesPerNode() map[uint64]int {
	d, now := &pl.drift, pl.opt.Clock.Now()
	if d.uses++; d.uses*queuesPerDriftUse >= len(pl.meta.Queues) || now.Sub(d.measuredAt).Abs() >= maxDriftAge {
		*d = leaderDrift{byNode: map[uint64]int{}, measuredAt: now}
		for _, q := range pl.meta.Queues {
			if !pl.nodes.isReplicated(q) {
				continue
			}
			if leader, ok := pl.opt.Cluster.Leader(q); ok && leader != q.Home {
				d.byNode[q.Home]--
				d.byNode[leader]++
			}
		}
	}
	counts := pl.meta.QueuesByHome()
	for node, n := range d.byNode {
		counts[node] += n
	}
	return counts
}

// newClientQueue returns the queue that this node's clients use: a new proxy if the cluster
// provides a Remote, and otherwise local. local is nil if this node does not host the queue. mu
// must be held.
func (b *Broker) newClientQueue(local *queue.Queue, o queue.Options, def *meta.Queue) *queue.Queue {
	if b.opt.Cluster == nil {
		return local
	}
	remote := b.opt.Cluster.Remote(def)
	if remote == nil {
		return local
	}
	if b.proxies == nil {
		b.proxies = map[uint64]*queue.Queue{}
	}
	proxy := queue.NewProxy(o, remote)
	b.proxies[def.ID] = proxy
	return proxy
}

// deleteUnusedRemote asks the hosting node of each proxy in qs to delete the queue if it is unused,
// and waits for the responses. It returns the queues that are not proxies.
func deleteUnusedRemote(qs []*queue.Queue) (local []*queue.Queue) {
	if !slices.ContainsFunc(qs, func(q *queue.Queue) bool { return q.Remote() != nil }) {
		return qs
	}
	var wg sync.WaitGroup
	for _, q := range qs {
		if remote := q.Remote(); remote != nil {
			wg.Add(1)
			remote.Call(queue.RequestDelete, true, false, func(int, int, error) { wg.Done() })
		} else {
			local = append(local, q)
		}
	}
	wg.Wait()
	return local
}

// PeerBackend handles the requests of other nodes for the queues that this node hosts.
type PeerBackend struct{ b *Broker }

// PeerBackend returns the broker's backend for requests from other nodes.
func (b *Broker) PeerBackend() PeerBackend { return PeerBackend{b} }

// LocalQueue returns the queue with the given id, or nil if this node neither hosts nor leads it.
func (pb PeerBackend) LocalQueue(id uint64) *queue.Queue { return pb.b.localQueue(id) }

// Purge removes the ready messages of a queue, and passes their number to reply.
func (pb PeerBackend) Purge(q *queue.Queue, reply func(messages int, err error)) {
	pb.b.purge(q, reply)
}

// DeleteQueue deletes a queue, and passes the number of its ready messages to reply.
func (pb PeerBackend) DeleteQueue(id uint64, ifUnused, ifEmpty bool, reply func(messages int, err error)) {
	q := pb.b.localQueue(id)
	if q == nil {
		reply(0, queueNotOnNode())
		return
	}
	o := q.Options()
	pb.b.mu.RLock()
	var ref *queueRef
	if v := pb.b.vhosts[o.VHost]; v != nil {
		ref = v.queues[o.Name]
	}
	pb.b.mu.RUnlock()
	if ref == nil || ref.localQueue() != q {
		// The queue's deletion may not be committed yet, and the requesting node may still list it.
		pb.b.updates.readBarrier(0, func(error) { reply(0, queueNotOnNode()) })
		return
	}
	if r := ref.replicated; r != nil && ifUnused { // see deleteConditions.check
		r.expiring.Store(q)
	}
	deleteHosted(pb.b, ref, internalUser, ifUnused, ifEmpty, reply)
}

func queueNotOnNode() error { return message.Errorf(message.NotFound, "no such queue on this node") }

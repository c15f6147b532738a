package broker

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// topology holds the node's virtual hosts, exchanges, queues and sessions, but not the contents of
// the queues.
type topology struct {
	parking *queue.Parking  // learns of each new route; never changes
	version *ClusterVersion // Broker.Version; never changes

	// mu guards the following fields. Every login, declare and uncached publish needs it, so its
	// holder must do only short, bounded work and must not block.
	//
	// In particular, the holder must not lock a queue that clients can reach. A publisher to many
	// queues locks all of them for a whole batch, and several publishers may be waiting for those
	// locks. Calls into such a queue are made after mu is released; see afterUnlock and
	// view_list.go.
	//
	// Where both locks are needed, mu is taken before the queue's mutex. This applies only to new
	// queues that are not visible yet, and to the backing queues of exchanges.
	mu            sync.RWMutex
	meta          *meta.State
	vhosts        map[string]*vhost
	queuesByID    map[uint64]*queue.Queue     // unreplicated queues on this node, and backing queues
	proxies       map[uint64]*queue.Queue     // proxies of remote and replicated queues; nil without a cluster
	replicas      map[uint64]*replicatedQueue // nil until there is a replicated queue
	exchangesByID map[uint64]*exchangeRef
	usageByUser   map[string]*userUsage // users with open sessions, by name
	lastImport    ImportReport          // report of the last import

	streams map[uint64]*streamIdentity // by queue id, until the stream's removal is committed

	tombstones tombstones // recently deleted queues
}

// queueRef is a queue's entry in the topology.
type queueRef struct {
	*queue.Queue              // the queue itself if it is in queuesByID, otherwise its proxy
	clientQueue  *queue.Queue // what clients use: the proxy if there is one, otherwise Queue
	vhost        *vhost
	applied      *appliedPolicies // nil if no policy applies
	def          *meta.Queue
	owner        *Session         // the session that owns an exclusive queue
	replicated   *replicatedQueue // nil if the queue has no replicas
	stream       *streamIdentity  // nil unless the queue is a stream

	usage       atomic.Pointer[streamUsage]   // nil until a stream has a reader by offset
	memoryIndex atomic.Pointer[history.Index] // see Broker.indexOf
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

// hostsQueue reports whether this node hosts a queue or leads its replicas. mu must be held.
func (top *topology) hostsQueue(d exchange.Dest) bool {
	if r := top.replicas[d.ID]; r != nil {
		return r.leaderQueue.Load() != nil
	}
	return top.queuesByID[d.ID] != nil
}

// queueCount returns the number of queues. It does not use queuesByID, which also has the backing
// queues of exchanges. mu must be held.
func (top *topology) queueCount() (n int) {
	for _, v := range top.vhosts {
		n += len(v.queues)
	}
	return n
}

// findQueue returns the current state of the queue that q is a copy of. mu must be held.
func (top *topology) findQueue(q *meta.Queue) (*queueRef, error) {
	if v := top.vhosts[q.VHost]; v != nil && v.queueOf(q) != nil {
		return v.queueOf(q), nil
	}
	return nil, queueNotOnNode()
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

// currentRemote returns the current Remote for the proxy q. A queue gets a new proxy when it
// becomes replicated, and the old proxy leads only to its former home node.
func (top *topology) currentRemote(q *queue.Queue) queue.Remote {
	top.mu.RLock()
	defer top.mu.RUnlock()
	return cmp.Or(top.proxies[q.ID()], q).Remote()
}

// hasReplicas reports whether there is a replicated queue with the given id.
func (top *topology) hasReplicas(id uint64) bool {
	top.mu.RLock()
	defer top.mu.RUnlock()
	return top.replicas[id] != nil
}

// hasVHost reports whether the virtual host exists.
func (top *topology) hasVHost(vhost string) bool {
	top.mu.RLock()
	defer top.mu.RUnlock()
	return top.vhosts[vhost] != nil
}

// stateQueues returns all state queues, in the order of their ids. mu must be held.
func (top *topology) stateQueues() (all []*queueRef) {
	for _, v := range top.vhosts {
		all = slices.AppendSeq(all, maps.Values(v.states))
	}
	slices.SortFunc(all, compareQueueIDs)
	return all
}

package server

import (
	"context"
	"log/slog"
	"sync"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/queue"
)

// loopbackCluster is a fake single-node cluster for tests. Clients reach its queues through the
// remote path, as if another node hosted them. On an in-memory node, quorum queues also get one
// replica, of which this node is the leader.
type loopbackCluster struct {
	*remote.Loopback
	inMemory bool
	mirrored bool // classic queues get a replica too
	logger   *slog.Logger
	broker   *broker.Broker // set before clients connect
	wg       sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	queues  map[uint64]*loopbackQueue
	started uint64 // number of calls of lead
}

// loopbackQueue tracks the opening of a replicated queue.
type loopbackQueue struct {
	started bool          // lead has been started; guarded by loopbackCluster.mu
	ready   chan struct{} // closed when the attempt to open the queue has finished
}

// start begins forwarding queue requests to b.
func (l *loopbackCluster) start(b *broker.Broker) {
	l.broker = b
	l.Start(loopbackBackend{b.PeerBackend(), l})
}

// Close stops the loopback and waits for its goroutines.
func (l *loopbackCluster) Close() {
	l.Loopback.Close()
	l.wg.Wait()
}

// Settle waits until new replicated queues are open, which starts their timers, and until all
// frames are handled. done counts this work since startup.
func (l *loopbackCluster) Settle() (done uint64) {
	var pending []chan struct{}
	l.mu.Lock()
	for _, lq := range l.queues {
		if lq.started {
			pending = append(pending, lq.ready)
		}
	}
	done = l.started
	l.mu.Unlock()
	for _, ready := range pending {
		<-ready
	}
	return done + l.Loopback.Settle()
}

// Remote implements broker.Cluster. It registers a replicated queue on first use.
func (l *loopbackCluster) Remote(q *meta.Queue) queue.Remote {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(q.Replicas) > 0 && l.queues[q.ID] == nil {
		l.queues[q.ID] = &loopbackQueue{ready: make(chan struct{})}
	}
	return l.Loopback.Remote(q.ID, q.VHost, q.Name)
}

// IsLocal returns true, because the loopback leads back to this node.
func (l *loopbackCluster) IsLocal(*meta.Queue) bool { return true }

// IsHomeDown implements broker.Cluster.
func (l *loopbackCluster) IsHomeDown(*meta.Queue) bool { return false }

// NodeID implements broker.Cluster.
func (l *loopbackCluster) NodeID() uint64 { return 0 }

// Peer implements broker.Cluster.
func (l *loopbackCluster) Peer(uint64) broker.Peer { return l.Loopback.Peer() }

// Place keeps every queue on this node, and gives it a replica if it is to be replicated.
func (l *loopbackCluster) Place(q *meta.Queue, _ broker.Placement, _ func() map[uint64]int) {
	kind, _ := q.Arguments.Get("x-queue-type")
	if l.inMemory && (kind == "quorum" || l.mirrored && kind != "stream" && !q.Exclusive) {
		q.Replicas = []meta.Replica{{}}
	}
}

// UpdateReplicatedQueue makes this node the leader of a new queue.
func (l *loopbackCluster) UpdateReplicatedQueue(q *meta.Queue, _ broker.Placement) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lq := l.queues[q.ID]; lq != nil && !lq.started {
		lq.started = true
		l.started++
		l.wg.Go(func() { l.lead(q.ID, lq) })
	}
}

func (l *loopbackCluster) lead(id uint64, lq *loopbackQueue) {
	defer close(lq.ready)
	log := trial.NewMemoryLog()
	q, err := l.broker.OpenLeaderQueue(id, log.Lead())
	if err != nil {
		l.logger.Info("replicated queue was deleted before it was opened", "err", err)
		return
	}
	log.Restore(q)
	l.broker.ActivateLeaderQueue(q, nil)
}

// RemoveReplicatedQueue implements broker.Cluster.
func (l *loopbackCluster) RemoveReplicatedQueue(id uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.queues, id)
	return 0
}

// Leader implements broker.Cluster.
func (l *loopbackCluster) Leader(*meta.Queue) (uint64, bool) { return 0, true }

// Replicas implements broker.Cluster.
func (l *loopbackCluster) Replicas(uint64) []broker.ReplicaState { return nil }

// InMaintenance implements broker.Cluster.
func (l *loopbackCluster) InMaintenance(uint64) bool { return false }

// OlderNodes implements broker.Cluster.
func (l *loopbackCluster) OlderNodes() []string { return nil }

// Voters implements broker.Cluster.
func (l *loopbackCluster) Voters(uint64) []uint64 { return nil }

// Survey implements broker.Cluster.
func (l *loopbackCluster) Survey(context.Context) broker.Survey { return broker.Survey{} }

// TransferLeadership implements broker.Cluster.
func (l *loopbackCluster) TransferLeadership(uint64, uint64) {}

// loopbackBackend is the serving end of the loopback. It delays requests for a replicated queue
// until the queue is open.
type loopbackBackend struct {
	broker.PeerBackend
	l *loopbackCluster
}

// LocalQueue waits until the queue is open, and returns it.
func (h loopbackBackend) LocalQueue(id uint64) *queue.Queue {
	h.waitReady(id)
	return h.PeerBackend.LocalQueue(id)
}

// DeleteQueue waits until the queue is open, and deletes it.
func (h loopbackBackend) DeleteQueue(id uint64, ifUnused, ifEmpty bool, reply func(messages int, err error)) {
	h.waitReady(id)
	h.PeerBackend.DeleteQueue(id, ifUnused, ifEmpty, reply)
}

func (h loopbackBackend) waitReady(id uint64) {
	h.l.mu.Lock()
	lq := h.l.queues[id]
	h.l.mu.Unlock()
	if lq != nil {
		<-lq.ready
	}
}

package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// InitCluster completes Open on a cluster node. It is called once the node has caught up with the
// cluster's definitions. On the first node of a new cluster, it creates the initial definitions.
// stale is the result of StaleTransientQueues; InitCluster deletes these queues.
func (b *Broker) InitCluster(ctx context.Context, stale []*queue.Queue) error {
	err := b.updates.administer(ctx, func() ([]meta.Change, error) { return b.meta.ReserveIDs(), nil })
	if err != nil {
		return err
	}
	b.limitGate.caughtUp.Store(true)
	if b.Nodes.ClusterID() == "" {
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

// ForgetNode permanently removes a stopped node from the cluster. It deletes the queues that have
// their only copy there, as RabbitMQ does; ForgetNodeLosses lists them. Their archived objects stay.
func (b *Broker) ForgetNode(ctx context.Context, name string) error {
	nodes := b.Nodes.List()
	at := slices.IndexFunc(nodes, func(n meta.Node) bool { return n.Name == name })
	if at < 0 {
		return ErrNoNode
	}
	node := nodes[at]
	keepSubscriptions(ctx, b, b.queuesOnlyOn(node.ID))
	lost := b.queuesOnlyOn(node.ID)
	for chunk := range slices.Chunk(lost, chunkSize) {
		if err := b.Archives.abandon(ctx, chunk); err != nil {
			return err
		}
		done := make(chan error, 1)
		b.deleteQueues(chunk, internalUser, queue.DeleteConditions{}, func(_ int, err error) { done <- err })
		if err := <-done; err != nil && !isNotFound(err) {
			return err
		}
	}
	node.Forgotten = true
	err := b.updates.administer(ctx, func() ([]meta.Change, error) {
		return append(b.StateQueues.replaceAt(node.ID), b.meta.PutNode(&node)...), nil
	})
	if err == nil {
		b.Audit(actorFrom(ctx), NodeForgotten, "", "", Uncounted, "node", name, "queues", len(lost))
	}
	return err
}

// QueueLoss is a queue whose messages depend on a node that an operator is about to reset or remove.
type QueueLoss struct {
	ID    uint64 `json:"ID"`
	VHost string `json:"VHost"`
	Name  string `json:"Name"`
	// Messages is the number of messages in the queue, or -1 if it is unknown.
	Messages int `json:"Messages"`
	// AtRisk is false if the queue is deleted with the node. It is true if the queue has replicas on
	// other nodes, but they are not known to hold all of its messages.
	AtRisk bool `json:"AtRisk"`
}

// NewQueueLoss returns the entry for a queue whose message count is unknown.
func NewQueueLoss(q *meta.Queue, atRisk bool) QueueLoss {
	return QueueLoss{ID: q.ID, VHost: q.VHost, Name: q.Name, Messages: -1, AtRisk: atRisk}
}

// SortLosses sorts by virtual host and name, and returns its argument.
func SortLosses(all []QueueLoss) []QueueLoss {
	slices.SortFunc(all, func(x, y QueueLoss) int {
		return cmp.Or(cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Name, y.Name))
	})
	return all
}

// LogLosses logs one warning for each queue, before the node is reset or removed.
func LogLosses(logger *slog.Logger, node string, all []QueueLoss) {
	for _, q := range all {
		event, messages := "deleting a queue that has its only copy on the node", any(q.Messages)
		if q.AtRisk {
			event = "deleting the node's replica of a queue whose other replicas may be down or incomplete"
		}
		if q.Messages < 0 {
			messages = "unknown"
		}
		logger.Warn(event, "queue", q.Name, "vhost", q.VHost, "node", node, "messages", messages)
	}
}

// ForgetNodeLosses returns the queues that ForgetNode would delete or put at risk. It omits
// transient and exclusive queues, which are already lost with their node. The only error is
// ErrNoNode.
func (ns *Nodes) ForgetNodeLosses(node string) (all []QueueLoss, err error) {
	nodeID, ok := ns.idOf(node)
	if !ok {
		return nil, ErrNoNode
	}
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	for _, q := range ns.meta.Queues {
		if on, others := ns.meta.UsableReplicas(q, nodeID); on && q.SurvivesRestart() &&
			!ns.survivesWithout(q, nodeID, others) {
			all = append(all, NewQueueLoss(q, len(others) > 0))
		}
	}
	return SortLosses(all), nil
}

// survivesWithout reports whether the other replicas of a queue are known to hold all its confirmed
// messages. A leader holds them, and so does either voter in a group of two. mu must be held.
func (ns *Nodes) survivesWithout(q *meta.Queue, without uint64, others []meta.Replica) bool {
	if len(others) == 0 {
		return false
	}
	if leader, ok := ns.opt.Cluster.Leader(q); ok && leader != without {
		return true
	}
	if len(q.Replicas) != 2 || ns.countReachable(others) == 0 {
		return false
	}
	voters := ns.opt.Cluster.Voters(q.ID)
	return !others[0].Added || len(voters) == 2 && slices.Contains(voters, others[0].Node)
}

// MessageCounts returns the number of messages in each queue that this node hosts or leads, by
// queue id. It may be called after Close.
func (vw *Views) MessageCounts() map[uint64]int {
	counts := map[uint64]int{}
	refs := vw.QueueRefs(func(string) bool { return true })
	vw.mu.RLock()
	for _, q := range vw.stateQueues() {
		refs = append(refs, QueueRef{vw, q})
	}
	vw.mu.RUnlock()
	for _, r := range refs {
		if q := r.q.localQueue(); q != nil {
			s := q.Stats()
			counts[q.ID()] = s.Stored()
		}
	}
	return counts
}

// A standalone node restarts its broker to become the first node of a cluster. RabbitMQ needs no
// restart for that, so this one must keep what a restart normally drops. The old broker writes its
// transient messages to the log, and its transient definitions are stored as a cluster node would
// have stored them. A node that bootstraps a cluster deletes no transient queues at startup.

// PersistTransientMessages writes the transient messages of all queues to the log, except those of
// exclusive queues. From then on these queues log every message. It gives up when stop is closed.
func (b *Broker) PersistTransientMessages(stop <-chan struct{}) error {
	b.mu.RLock()
	queues := slices.Collect(maps.Values(b.queuesByID))
	b.mu.RUnlock()
	for _, q := range queues {
		o := q.Options()
		if o.Exclusive || o.Arguments.Type == "stream" || o.Arguments.Type == "quorum" || q.Deleted() {
			continue // streams and quorum queues have no transient messages
		}
		err := b.persist(stop, q)
		if errors.Is(err, errStopped) {
			err = errors.New("the disk is too slow or full")
		}
		if err != nil {
			return fmt.Errorf("cannot store the transient messages of queue '%s' in vhost '%s': %w", o.Name, o.VHost, err)
		}
	}
	return nil
}

// TransientDefinitions returns the changes that store the transient exchanges, queues and bindings.
// Call it after Close, because a standalone broker does not record the deletion of these.
func (b *Broker) TransientDefinitions() []meta.Change {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.meta.TransientChanges()
}

package broker

import (
	"cmp"
	"log/slog"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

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
func (b *Broker) MessageCounts() map[uint64]int {
	counts := map[uint64]int{}
	refs := b.QueueRefs(func(string) bool { return true })
	b.mu.RLock()
	for _, q := range b.stateQueues() {
		refs = append(refs, QueueRef{b, q})
	}
	b.mu.RUnlock()
	for _, r := range refs {
		if q := r.q.localQueue(); q != nil {
			s := q.Stats()
			counts[q.ID()] = s.Stored()
		}
	}
	return counts
}

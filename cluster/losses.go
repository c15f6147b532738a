package cluster

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/persistence"
)

// lossesPath is the endpoint at which a stopped node asks which queues depend on its data.
const lossesPath = "/losses"

// handleLosses responds to a stopped node that is about to be reset.
func (n *Node) handleLosses(r *http.Request) ([]broker.QueueLoss, error) {
	name, ok := n.requestingMember(r)
	losses, err := n.broker.Nodes.ForgetNodeLosses(name)
	if !ok || err != nil {
		return nil, n.refuseForgotten(r)
	}
	return losses, nil
}

// ResetLosses returns the queues that a reset of a stopped node deletes, according to the node's
// own definitions. Every queue that also has replicas elsewhere counts as at risk, because the
// state of those replicas is unknown.
func ResetLosses(store persistence.Meta) ([]broker.QueueLoss, error) {
	stored, err := loadState(store)
	if err != nil {
		return nil, err
	}
	var all []broker.QueueLoss
	for _, q := range stored.definitions.Queues {
		on, others := stored.definitions.UsableReplicas(q, stored.nodeID)
		if q.SurvivesRestart() && (on || stored.clusterID == "") {
			all = append(all, broker.NewQueueLoss(q, len(others) > 0))
		}
	}
	return broker.SortLosses(all), nil
}

// CorrectLosses corrects the result of ResetLosses with the current view of the first member that
// responds. It returns own unchanged if no member responds.
func CorrectLosses(ctx context.Context, o Options, own []broker.QueueLoss) ([]broker.QueueLoss, error) {
	stored, err := loadState(o.Store)
	if err != nil {
		return own, errors.Join(err, o.Listener.Close())
	}
	tr, err := openOfflineTransport(o, stored)
	if err != nil {
		return own, err
	}
	for _, n := range stored.members() {
		if n.ID == stored.nodeID {
			continue
		}
		queryCtx, cancel := context.WithTimeout(ctx, peerQueryTimeout)
		current, err := callMember[[]broker.QueueLoss](queryCtx, tr, n.Address, lossesPath+stored.query())
		cancel()
		if _, removed := errors.AsType[ForgottenError](err); removed {
			// The cluster no longer counts on this node's replicas.
			return slices.DeleteFunc(own, func(q broker.QueueLoss) bool { return q.AtRisk }), tr.Close()
		}
		if err == nil {
			return current, tr.Close()
		}
	}
	return own, tr.Close()
}

// ForceAloneLosses returns the queues that force_boot --alone deletes: those without a copy on this node.
func ForceAloneLosses(store persistence.Meta) ([]broker.QueueLoss, error) {
	stored, err := loadState(store)
	if err != nil || stored.clusterID == "" {
		return nil, err
	}
	var all []broker.QueueLoss
	for _, q := range stored.definitions.Queues {
		if on, _ := stored.definitions.UsableReplicas(q, stored.nodeID); !on && q.SurvivesRestart() {
			all = append(all, broker.NewQueueLoss(q, false))
		}
	}
	return broker.SortLosses(all), nil
}

// IsMember reports whether a stopped node belongs to a cluster.
func IsMember(store persistence.Meta) (bool, error) {
	stored, err := loadState(store)
	return stored.clusterID != "", err
}

// members returns the nodes that are not forgotten, sorted by node ID.
func (s *storedState) members() []meta.Node {
	all := slices.DeleteFunc(slices.Clone(s.nodes), func(n meta.Node) bool { return n.Forgotten })
	slices.SortFunc(all, func(x, y meta.Node) int { return int(x.ID) - int(y.ID) })
	return all
}

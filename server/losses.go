package server

import (
	"context"
	"errors"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/datadir"
)

// ResetLosses returns the queues that [LeaveCluster] and datadir.Reset would delete or put at risk. The
// node must be stopped. A cluster member asks the other members, and relies on its own definitions
// if it cannot reach any. The result has no message counts; see [Server.MessageCounts].
func ResetLosses(ctx context.Context, o Options) ([]broker.QueueLoss, error) {
	local, err := datadir.WithMeta(o.DataDir, cluster.ResetLosses)
	if err != nil {
		return nil, err
	}
	if member, err := datadir.WithMeta(o.DataDir, cluster.IsMember); err != nil || !member {
		return local, err
	}
	nodeOpts, cleanup, err := openOffline(ctx, o)
	if err != nil { // the node cannot contact the others, for example without the secret
		return local, nil
	}
	current, err := cluster.CorrectLosses(ctx, nodeOpts, local)
	return current, errors.Join(err, cleanup())
}

// ForgetNodeLosses returns the queues that [Server.ForgetNode] would delete or put at risk, or the
// error with which it would refuse. Just after a promotion, the list also names the exchanges
// whose delayed messages are not replicated yet.
func (s *Server) ForgetNodeLosses(name string) ([]broker.QueueLoss, error) {
	if s.clusterNode == nil {
		return nil, broker.ErrNoNode
	}
	losses, err := s.clusterNode.ForgetLosses(name)
	if err != nil {
		return nil, err
	}
	return append(losses, s.broker.UnreplicatedDelayedMessages()...), nil
}

// MessageCounts returns the number of messages in each queue that this node hosts or leads, keyed
// by QueueLoss.ID. After Shutdown it returns the final counts.
func (s *Server) MessageCounts() map[uint64]int { return s.broker.Views.MessageCounts() }

// LocalDelayedMessages returns one entry for each exchange with delayed messages that only this node
// stores. A reset deletes these messages. After Shutdown it returns the final counts.
func (s *Server) LocalDelayedMessages() []broker.QueueLoss { return s.broker.LocalDelayedMessages() }

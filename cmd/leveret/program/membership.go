package program

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/server"
)

// membershipChangeTimeout is how long the other nodes have to agree to a join or leave. It includes
// the restart of a standalone node, and is below the default timeout of the CLI tools.
const membershipChangeTimeout = 50 * time.Second

// resetLosses returns the queues that a reset of this stopped node deletes or endangers.
func (n *node) resetLosses(ctx context.Context) ([]broker.QueueLoss, error) {
	so := n.serverOptions(n.options)
	so.DataDir = n.dataDir
	losses, err := server.ResetLosses(ctx, so)
	for i := range losses {
		if count, known := n.messageCounts[losses[i].ID]; known {
			losses[i].Messages = count
		}
	}
	return append(losses, n.delayed...), err
}

// logResetLosses logs what a reset is about to delete. Unreadable metadata must not prevent the reset.
func (n *node) logResetLosses(ctx context.Context) {
	losses, err := n.resetLosses(ctx)
	if err != nil {
		n.logger.Warn("cannot list this node's queues; the reset deletes all of its messages", "err", err)
	}
	broker.LogLosses(n.logger, n.name, losses)
}

// changeMembership runs the join, reset or force_reset command. The broker must be stopped.
func (n *node) changeMembership(ctx context.Context, cmd controlCommand) (err error) {
	if cmd.name != "join" {
		n.logResetLosses(ctx)
		defer func() {
			if err == nil {
				n.delayed = nil
			}
		}()
	}
	ctx, done := context.WithTimeout(ctx, membershipChangeTimeout)
	defer done()
	if cmd.name == "force_reset" { // the other nodes may be permanently lost, so do not contact them
		return datadir.Reset(n.dataDir)
	}
	c, err := n.configure()
	if err != nil {
		return err
	}
	so := n.serverOptions(c)
	if cmd.name == "join" {
		target := targetNode(c, cmd.node)
		if target.Addresses == nil {
			return fmt.Errorf("invalid node name %q: expected NAME@HOST, such as rabbit@host1", cmd.node)
		}
		err := server.JoinNode(ctx, so, target, n.hasOnlyBootData(ctx))
		if opErr := (*net.OpError)(nil); errors.As(err, &opErr) && opErr.Op == "dial" {
			return fmt.Errorf("%w; check that the node is running and has the same Erlang cookie or cluster.secret; if it uses another inter-node port, run join_cluster NODE:PORT", err)
		}
		return err
	}
	if len(c.Cluster.Secret) > 0 { // without a secret the node has never been in a cluster
		if err := server.LeaveCluster(ctx, so); err != nil {
			return err
		}
	}
	return datadir.Reset(n.dataDir)
}

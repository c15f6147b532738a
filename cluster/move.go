package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

const (
	// activeMoveInterval is how often moves are advanced while there are any. It keeps the phase
	// short in which a queue needs both nodes.
	activeMoveInterval = 100 * time.Millisecond
	// moveTargetTimeout is how long the target of a move may be unreachable. It is well below the
	// 30 s after which a queue without a leader nacks publishes.
	moveTargetTimeout = 10 * time.Second
)

// moveLoop advances the moves of queues from and to this node; see broker.Replicas.AdvanceMoves.
func (n *Node) moveLoop() {
	unreachableSince := map[uint64]time.Time{}
	for interval := replicaLoopInterval; clocks.Sleep(interval, n.stop); {
		unfit := n.unfitMoveTargets(unreachableSince, time.Now())
		ctx, cancel := context.WithTimeout(context.Background(), metadataTimeout)
		active, err := n.broker.Replicas.AdvanceMoves(ctx, func(node uint64) string {
			if n.isForgotten(node) {
				return "the target node was removed from the cluster"
			}
			return unfit[node]
		})
		cancel()
		n.handOver(active.Handovers)
		if interval = replicaLoopInterval; err != nil {
			n.opt.Logger.Info("cannot record the next step of a queue move; retrying", "err", err)
		} else if active.Count > 0 {
			interval = activeMoveInterval
		}
	}
}

// handOver transfers the leadership of moving queues to those of their targets that are in sync.
// targets is keyed by queue ID.
func (n *Node) handOver(targets map[uint64]uint64) {
	var transfers sync.WaitGroup
	for id, to := range targets {
		if n.replicas.CheckInSync(id) != nil {
			continue
		}
		transfers.Go(func() {
			// A queue that never stops dead-lettering refuses every handover, and must move nevertheless.
			if n.replicas.HandOver(id, to) != nil {
				n.replicas.TransferLeadership(id, to)
			}
		})
	}
	transfers.Wait()
}

// unfitMoveTargets returns, by node ID, why moves to other nodes must be aborted. It updates
// unreachableSince.
func (n *Node) unfitMoveTargets(unreachableSince map[uint64]time.Time, now time.Time) map[uint64]string {
	unfit := map[uint64]string{}
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, p := range n.peersByID {
		if p.isResponsive() {
			delete(unreachableSince, id)
		} else if since, known := unreachableSince[id]; !known {
			unreachableSince[id] = now
		} else if now.Sub(since) >= moveTargetTimeout {
			unfit[id] = fmt.Sprint("the target node has been unreachable for ", moveTargetTimeout)
		}
		if p.alarms&maintenanceBit != 0 {
			unfit[id] = "the target node is in maintenance mode"
		}
		for bit, alarm := range sharedAlarms {
			if p.alarms>>bit&1 != 0 { // the alarm blocks all publishers, and the copy may be its cause
				unfit[id] = fmt.Sprintf("the target node has a %s alarm", alarm)
			}
		}
	}
	return unfit
}

// ReplicaMessages returns the number of messages in this node's replica of a queue.
func (n *Node) ReplicaMessages(id uint64) int { return n.replicas.Messages(id) }

package broker

import (
	"context"

	"github.com/leveretmq/leveret/broker/meta"
)

// From three nodes on, durable queues and streams are replicated by default. One that is older than the third node, or
// than the cluster version, awaits its replicas (Placement.Awaited). Its own node decides when and where they fit, and
// then calls MarkAwaiting, Broker.ConvertQueues and AddAwaited. A queue that a crash leaves between these steps still
// has a single copy, and so is found again.

// AwaitingQueue is a queue of this node that awaits its replicas.
type AwaitingQueue struct {
	ID       uint64
	Name     meta.Name
	Replicas int // how many it gets, including this node's; at most the number of nodes
	Zones    meta.Zones
}

// Awaiting returns up to limit of this node's queues that await their replicas. It returns none in a cluster of fewer
// than three nodes.
func (rp *Replicas) Awaiting(limit int) (all []AwaitingQueue) {
	rp.mu.RLock()
	defer rp.mu.RUnlock()
	members := rp.placer.members()
	if members < defaultReplicas || !rp.mayAwait.Load() {
		return nil
	}
	self := rp.opt.Cluster.NodeID()
	for _, v := range rp.vhosts {
		for _, q := range v.queues {
			if p := rp.awaitedPlacement(q, self); p.Awaited > 0 {
				name := meta.Name{VHost: q.def.VHost, Name: q.def.Name}
				all = append(all, AwaitingQueue{q.def.ID, name, min(p.Awaited, members), p.Zones})
				if len(all) == limit {
					return all
				}
			}
		}
	}
	rp.mayAwait.Store(all != nil) // mu keeps noteConversion out
	return all
}

// awaitedPlacement returns the placement of a queue whose single copy is on the given node and stays there, and
// otherwise the zero value. mu must be held.
func (rp *Replicas) awaitedPlacement(q *queueRef, node uint64) Placement {
	if len(q.def.Replicas) > 1 || q.def.Host() != node || q.def.Moving() {
		return Placement{}
	}
	return rp.placer.placement(q.def, q.applied)
}

// changeAwaiting makes one metadata change for those of the given queues that still await their replicas.
func (rp *Replicas) changeAwaiting(
	ctx context.Context, queues []AwaitingQueue, change func(*queueRef) []meta.Change,
) error {
	return rp.updates.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, one := range queues {
			q, err := rp.findQueue(&meta.Queue{ID: one.ID, VHost: one.Name.VHost, Name: one.Name.Name})
			if err == nil && rp.awaitedPlacement(q, rp.opt.Cluster.NodeID()).Awaited > 0 {
				cs = append(cs, change(q)...)
			}
		}
		return cs, nil
	})
}

// MarkAwaiting marks the queues that have no Raft group for conversion.
func (rp *Replicas) MarkAwaiting(ctx context.Context, queues []AwaitingQueue) error {
	return rp.changeAwaiting(ctx, queues, func(q *queueRef) []meta.Change {
		if len(q.def.Replicas) > 0 {
			return nil
		}
		return rp.meta.MarkForConversion(q.def)
	})
}

// AddAwaited gives each converted queue replicas on its nodes, which are keyed by queue ID and include this node.
func (rp *Replicas) AddAwaited(ctx context.Context, queues []AwaitingQueue, nodes map[uint64][]uint64) error {
	return rp.changeAwaiting(ctx, queues, func(q *queueRef) []meta.Change {
		if q.def.Unreplicated() {
			return nil
		}
		replicas := rp.moveReplicas(q.def.Replicas, nodes[q.def.ID])
		return append(rp.assignReplicaIDs(replicas), rp.set(q, replicas)...)
	})
}

// ReplicationProgress says how far this node is with the queues that await their replicas.
type ReplicationProgress struct {
	Left int       // queues that await their replicas, or are being copied
	Next meta.Name // one of them
	// Obstacle says why none of them can be copied now, or is empty. Fix is empty if the obstacle ends by itself.
	Obstacle, Fix string
}

// SetProgress records the result of Progress.
func (rp *Replicas) SetProgress(p ReplicationProgress) { rp.progress.Store(&p) }

// Progress returns the zero value if no queue of this node awaits its replicas.
func (rp *Replicas) Progress() ReplicationProgress {
	if p := rp.progress.Load(); p != nil {
		return *p
	}
	return ReplicationProgress{}
}

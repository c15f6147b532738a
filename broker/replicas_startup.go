package broker

import (
	"context"
	"time"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
)

// An unreplicated queue gets its first replica either while it runs (see replicas_convert.go) or
// when its home node starts. That replica takes over the queue's messages and has the queue's id.
// Further replicas are added afterwards.
//
// In a cluster, the definition is marked first. Until a node learns that the replica exists, its
// clients use the queue as before, which works as long as the home node is the leader. New consumers
// could not follow the next leader, so they wait, or get an error on a node of protocol 1.

// convertAtStartup gives queues their first replicas. It runs before the log is replayed, because
// the metadata determines how the log's records are treated.
func (rp *Replicas) convertAtStartup() error {
	if rp.opt.MetadataLog == nil {
		return nil
	}
	var cs []meta.Change
	for _, def := range rp.meta.Queues {
		switch {
		case def.ConversionPending() && def.Home == rp.opt.Cluster.NodeID():
			rp.meta.CompleteConversion(def)
			rp.convertedAtStartup = append(rp.convertedAtStartup, def)
		case rp.opt.Bootstrap && def.Durable &&
			rp.placer.shouldReplicate(def,
				rp.vhosts[def.VHost].policies.prematch(queueTarget(def.Name, def.Arguments))):
			cs = append(cs, rp.meta.CompleteConversion(def)...)
		}
	}
	if len(cs) == 0 {
		return nil
	}
	return rp.opt.Meta.Commit(cs)
}

// shouldReplicate reports whether an unreplicated queue should get replicas.
func (pl *Placer) shouldReplicate(def *meta.Queue, a *appliedPolicies) bool {
	return len(def.Replicas) == 0 && !def.Exclusive && pl.placement(def, a).Replicas > 0
}

// noteConversion makes the next MarkForConversion look at the queues if q should get replicas. It must
// be called when a queue is added, and when its policies or replicas change. mu must be held.
func (rp *Replicas) noteConversion(q *queueRef) {
	if rp.opt.Cluster != nil && rp.placer.shouldReplicate(q.def, q.applied) {
		rp.mayNeedConversion.Store(true)
	}
}

// announceConversions tells the other nodes which queues got their first replica at this startup.
func (rp *Replicas) announceConversions(ctx context.Context) error {
	if len(rp.convertedAtStartup) == 0 {
		return nil
	}
	err := rp.updates.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, def := range rp.convertedAtStartup {
			if rp.meta.Queues[meta.Name{VHost: def.VHost, Name: def.Name}] == def {
				cs = append(cs, rp.meta.QueueChanges(def)...)
			}
		}
		return cs, nil
	})
	if err == nil {
		rp.convertedAtStartup = nil
	}
	return err
}

// MarkForConversion marks this node's unreplicated queues that a newer policy gives replicas. While
// the cluster has nodes of protocol 1, only durable queues are marked, and they get their replicas
// when this node restarts.
func (rp *Replicas) MarkForConversion(timeout time.Duration) error {
	if !rp.mayNeedConversion.Swap(false) {
		return nil
	}
	live, self := rp.features.Supports(feature.LiveConversion), rp.opt.Cluster.NodeID()
	rp.mu.RLock()
	var found []*queueRef
	for _, v := range rp.vhosts {
		for _, q := range v.queues {
			if q.def.Home != self || !rp.placer.shouldReplicate(q.def, q.applied) {
				continue
			}
			rp.mayNeedConversion.Store(true) // until a call finds the queue marked
			if live || q.def.Durable {
				found = append(found, q)
			}
		}
	}
	rp.mu.RUnlock()
	if len(found) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := rp.updates.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, q := range found {
			if q.vhost.queues[q.def.Name] == q && len(q.def.Replicas) == 0 {
				cs = append(cs, rp.meta.MarkForConversion(q.def)...)
			}
		}
		return cs, nil
	})
	if err == nil && !live {
		rp.opt.Logger.Info("queues will be mirrored when all nodes are upgraded, or when this node restarts",
			"queues", len(found))
	}
	return err
}

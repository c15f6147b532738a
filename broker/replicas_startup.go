package broker

import (
	"context"
	"time"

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
func (b *Broker) convertAtStartup() error {
	if b.opt.MetadataLog == nil {
		return nil
	}
	var cs []meta.Change
	for _, def := range b.meta.Queues {
		switch {
		case def.ConversionPending() && def.Home == b.opt.Cluster.NodeID():
			b.meta.CompleteConversion(def)
			b.convertedAtStartup = append(b.convertedAtStartup, def)
		case b.opt.Bootstrap && def.Durable &&
			b.shouldReplicate(def, b.vhosts[def.VHost].policies.prematch(queueTarget(def.Name, def.Arguments))):
			cs = append(cs, b.meta.CompleteConversion(def)...)
		}
	}
	if len(cs) == 0 {
		return nil
	}
	return b.opt.Meta.Commit(cs)
}

// shouldReplicate reports whether an unreplicated queue should get replicas.
func (b *Broker) shouldReplicate(def *meta.Queue, a *appliedPolicies) bool {
	return len(def.Replicas) == 0 && !def.Exclusive && b.placement(def, a).Replicas > 0
}

// noteConversion makes the next MarkForConversion look at the queues if q should get replicas. It must
// be called when a queue is added, and when its policies or replicas change. mu must be held.
func (b *Broker) noteConversion(q *queueRef) {
	if b.opt.Cluster != nil && b.shouldReplicate(q.def, q.applied) {
		b.mayNeedConversion.Store(true)
	}
}

// announceConversions tells the other nodes which queues got their first replica at this startup.
func (b *Broker) announceConversions(ctx context.Context) error {
	if len(b.convertedAtStartup) == 0 {
		return nil
	}
	err := b.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, def := range b.convertedAtStartup {
			if b.meta.Queues[meta.Name{VHost: def.VHost, Name: def.Name}] == def {
				cs = append(cs, b.meta.QueueChanges(def)...)
			}
		}
		return cs, nil
	})
	if err == nil {
		b.convertedAtStartup = nil
	}
	return err
}

// MarkForConversion marks this node's unreplicated queues that a newer policy gives replicas. While
// the cluster has nodes of protocol 1, only durable queues are marked, and they get their replicas
// when this node restarts.
func (b *Broker) MarkForConversion(timeout time.Duration) error {
	if !b.mayNeedConversion.Swap(false) {
		return nil
	}
	live, self := b.opt.Cluster.Upgraded(), b.opt.Cluster.NodeID()
	b.mu.RLock()
	var found []*queueRef
	for _, v := range b.vhosts {
		for _, q := range v.queues {
			if q.def.Home != self || !b.shouldReplicate(q.def, q.applied) {
				continue
			}
			b.mayNeedConversion.Store(true) // until a call finds the queue marked
			if live || q.def.Durable {
				found = append(found, q)
			}
		}
	}
	b.mu.RUnlock()
	if len(found) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := b.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, q := range found {
			if q.vhost.queues[q.def.Name] == q && len(q.def.Replicas) == 0 {
				cs = append(cs, b.meta.MarkForConversion(q.def)...)
			}
		}
		return cs, nil
	})
	if err == nil && !live {
		b.opt.Logger.Info("queues will be mirrored when all nodes are upgraded, or when this node restarts",
			"queues", len(found))
	}
	return err
}

package broker

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
)

// An unreplicated queue gets its first replica either while it runs or
// when its home node starts. That replica takes over the queue's messages and has the queue's id.
// Further replicas are added afterwards.
//
// In a cluster, the definition is marked first. Until a node learns that the replica exists, its
// clients use the queue as before, which works as long as the home node is the leader. New consumers
// could not follow the next leader, so they wait.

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

// noteConversion makes the next MarkForConversion or Awaiting look at the queues if q should get replicas. It must
// be called when a queue is added, and when its policies or replicas change. mu must be held.
func (rp *Replicas) noteConversion(q *queueRef) {
	switch {
	case rp.opt.Cluster == nil || !q.def.SingleCopy():
	case rp.placer.shouldReplicate(q.def, q.applied):
		rp.mayNeedConversion.Store(true)
	case rp.placer.placement(q.def, q.applied).Awaited > 0:
		rp.mayAwait.Store(true)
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

// MarkForConversion marks this node's unreplicated queues that a newer policy gives replicas.
func (rp *Replicas) MarkForConversion(timeout time.Duration) error {
	if !rp.mayNeedConversion.Swap(false) {
		return nil
	}
	self := rp.opt.Cluster.NodeID()
	rp.mu.RLock()
	var found []*queueRef
	for _, v := range rp.vhosts {
		for _, q := range v.queues {
			if q.def.Home != self || !rp.placer.shouldReplicate(q.def, q.applied) {
				continue
			}
			rp.mayNeedConversion.Store(true) // until a call finds the queue marked
			found = append(found, q)
		}
	}
	rp.mu.RUnlock()
	if len(found) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return rp.updates.administer(ctx, func() (cs []meta.Change, _ error) {
		for _, q := range found {
			if q.vhost.queues[q.def.Name] == q && len(q.def.Replicas) == 0 {
				cs = append(cs, rp.meta.MarkForConversion(q.def)...)
			}
		}
		return cs, nil
	})
}

// Unconverted returns a queue of this node that is about to get its first replica, if there is one.
func (rp *Replicas) Unconverted() (_ meta.Name, found bool) {
	self := rp.opt.Cluster.NodeID()
	rp.mu.RLock()
	defer rp.mu.RUnlock()
	for _, v := range rp.vhosts {
		for _, q := range v.queues {
			if q.def.Home == self && (q.def.ConversionPending() || rp.placer.shouldReplicate(q.def, q.applied)) {
				return meta.Name{VHost: q.def.VHost, Name: q.def.Name}, true
			}
		}
	}
	return meta.Name{}, false
}

// A running queue gets its first replica in these steps:
//
//  1. MarkForConversion marks its definition. Once the mark is stored, a restart of the home node
//     completes the conversion (see convertAtStartup), so a crash during the later steps does no
//     harm.
//  2. The queue writes its transient messages to the log.
//  3. The cluster moves the clients, and turns the queue's records into a replica.
//  4. The definition lists that replica, first on this node and then on all nodes. Further replicas
//     are added afterwards.

// ConvertQueues takes the marked queues of this node through steps 2 to 4. convert is step 3; it
// returns false if the queue was deleted or stop is closed.
func (b *Broker) ConvertQueues(stop <-chan struct{}, convert func(*queue.Queue) bool) {
	marked := b.markedQueues()
	if len(marked) == 0 || b.storeMarks() != nil {
		return
	}
	for q := range b.markedQueues() {
		if !marked[q] { // its mark may not be stored yet
			continue
		}
		o := q.Options()
		switch err := b.persist(stop, q); {
		case err == errStopped:
			return
		case err != nil:
			b.opt.Logger.Error("cannot mirror or move a queue because one of its messages is unreadable; purge the queue or restart the node",
				"vhost", o.VHost, "queue", o.Name, "err", err)
		case convert(q):
			for !b.recordFirstReplica(q) && clocks.Sleep(retryInterval, stop) {
			}
			if now, ok := b.Views.Queue(o.VHost, o.Name); ok && now.Effective["ha-mode"] != nil { // else moved or restored
				b.opt.Logger.Info("queue is now replicated because of a policy", "vhost", o.VHost, "queue", o.Name)
			}
		}
	}
}

// markedQueues returns this node's queues that are marked.
func (b *Broker) markedQueues() map[*queue.Queue]bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	all := map[*queue.Queue]bool{}
	for def := range b.meta.QueuesInTransition() {
		if q := b.queuesByID[def.ID]; def.ConversionPending() && q != nil {
			all[q] = true
		}
	}
	return all
}

// storeMarks waits until the definitions that this node has seen so far are committed and on its
// disk.
func (b *Broker) storeMarks() error {
	stored := make(chan error, 1)
	b.commits.awaitAll(0, func(err error) { stored <- err })
	return <-stored
}

var errStopped = errors.New("the node is stopping")

// persist writes all transient messages of a queue to the log, as fast as the disk allows.
func (b *Broker) persist(stop <-chan struct{}, q *queue.Queue) (err error) {
	for from := uint64(1); from != 0 && err == nil; {
		var pause time.Duration
		if b.throttleMove(0) {
			pause = diskFullPause
		} else {
			from, err = q.Persist(from)
		}
		if !clocks.Sleep(pause, stop) {
			return errStopped
		}
	}
	return err
}

// recordFirstReplica is step 4. It returns false if it must be repeated.
func (b *Broker) recordFirstReplica(converted *queue.Queue) bool {
	o, counters := converted.Options(), converted.Stats().Counters
	current := func() *queueRef {
		if v := b.vhosts[o.VHost]; v != nil && v.queues[o.Name] != nil && v.queues[o.Name].def.ID == o.ID {
			return v.queues[o.Name]
		}
		return nil
	}
	b.mu.Lock()
	q, err := current(), error(nil)
	if q != nil && q.replicated == nil {
		def, events := *q.def, b.meta.OnChange
		def.Replicas = def.FirstReplica()
		b.retainCounters(q, &counters)
		b.meta.OnChange = nil // do not publish queue.deleted and queue.created events
		err = (&changeApplier{b: b}).replicate(q, &def)
		b.meta.OnChange = events
		b.updates.runCommitHooks()
	}
	undecided := q == nil && b.queuesByID[o.ID] != nil // its deletion may still be rolled back
	b.updates.unlockAndNotify()
	if q == nil || err != nil {
		return !undecided
	}
	ctx, cancel := context.WithTimeout(context.Background(), leaderTimeout)
	defer cancel()
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		if q := current(); q != nil {
			return b.meta.QueueChanges(q.def), nil
		}
		return nil, nil
	}) == nil
}

// replicate replaces an unreplicated queue with the replicated queue that def describes, and keeps
// its bindings. Existing consumers stay on the old proxy. mu must be held.
func (a *changeApplier) replicate(q *queueRef, def *meta.Queue) error {
	delete(a.b.streams, def.ID) // a stream keeps its identity, so its clients see no deletion
	bindings, _ := a.b.unlistQueue(q)
	a.removeRoutes(bindings, exchange.Dest{ID: def.ID})
	a.removed = append(a.removed, q)
	a.b.updates.runCommitHooks()
	if q.stream != nil {
		a.b.streams[def.ID] = q.stream
	}
	if err := a.putQueue(def); err != nil {
		return err
	}
	var err error
	for _, binding := range bindings {
		err = errors.Join(err, a.put(binding))
	}
	return err
}

// replicateRestored is replicate for a queue that this node hosts. Only the home node converts a
// queue, so this node's data is from a backup that predates the conversion. If the converted queue
// is still the only replica, the backup has all messages that are left, and the queue is converted
// again. Otherwise the replicas in def supersede it. mu must be held.
func (a *changeApplier) replicateRestored(q *queueRef, def *meta.Queue) error {
	b, restored := a.b, q.Queue
	if def.Durable && len(def.Replicas) == 1 && def.Replicas[0].ID == def.ID {
		mark := def.Replicas[0]
		mark.Added = true // only in memory: with the stored definition, a restart adopts the messages
		b.pauseQueue(q, def.Pause)
		b.Replicas.set(q, []meta.Replica{mark})
		return nil
	}
	var nodes []string
	for _, r := range def.Replicas {
		nodes = append(nodes, b.Nodes.name(r.Node))
	}
	b.updates.afterUnlock = append(b.updates.afterUnlock, func() { // runs before deleteQueues
		if s := restored.Stats(); s.Ready+s.Delayed > 0 {
			b.opt.Logger.Warn("discarding the restored messages of a queue that was moved or mirrored after the backup; "+
				"if the queue now lacks them, restore the backup as a separate cluster and publish them again",
				"vhost", def.VHost, "queue", def.Name, "messages", s.Ready+s.Delayed, "replicas", strings.Join(nodes, ","))
		}
	})
	return a.replicate(q, def)
}

// Proxy returns this node's proxy for a queue, or nil.
func (pb PeerBackend) Proxy(id uint64) *queue.Queue {
	pb.b.mu.RLock()
	defer pb.b.mu.RUnlock()
	return pb.b.proxies[id]
}

package broker

import (
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// PeerBackend handles the requests of other nodes for the queues that this node hosts.
type PeerBackend struct{ b *Broker }

// PeerBackend returns the broker's backend for requests from other nodes.
func (b *Broker) PeerBackend() PeerBackend { return PeerBackend{b} }

// LocalQueue returns the queue with the given id, or nil if this node neither hosts nor leads it.
func (pb PeerBackend) LocalQueue(id uint64) *queue.Queue { return pb.b.localQueue(id) }

// Purge removes the ready messages of a queue, and passes the counts of queue.Seen.Purge to reply.
func (pb PeerBackend) Purge(q *queue.Queue, reply func(messages, parked int, err error)) {
	pb.b.purge(q, queue.Seen{}, reply)
}

// DeleteQueue deletes a queue, and passes the number of its ready messages to reply.
func (pb PeerBackend) DeleteQueue(id uint64, ifUnused, ifEmpty bool, reply func(messages int, err error)) {
	q := pb.b.localQueue(id)
	if q == nil {
		reply(0, queueNotOnNode())
		return
	}
	o := q.Options()
	pb.b.mu.RLock()
	var ref *queueRef
	if v := pb.b.vhosts[o.VHost]; v != nil {
		ref = v.queues[o.Name]
	}
	pb.b.mu.RUnlock()
	if ref == nil || ref.localQueue() != q {
		// The queue's deletion may not be committed yet, and the requesting node may still list it.
		pb.b.updates.readBarrier(0, func(error) { reply(0, queueNotOnNode()) })
		return
	}
	if r := ref.replicated; r != nil && ifUnused { // see deleteConditions.check
		r.expiring.Store(q)
	}
	deleteHosted(pb.b, ref, internalUser, queue.DeleteConditions{IfUnused: ifUnused, IfEmpty: ifEmpty}, reply)
}

func queueNotOnNode() error { return message.Errorf(message.NotFound, "no such queue on this node") }

// maxTombstones is the size of one generation of tombstones. A node remembers between one and two
// generations.
const maxTombstones = 1 << 15

// tombstones holds the ids of queues whose deletion was committed recently. This node confirms
// another node's publish to a queue that it does not have only if it finds the queue here.
// Broker.mu guards the tombstones.
type tombstones struct{ recent, older map[uint64]struct{} }

func (t *tombstones) add(id uint64) {
	if t.recent == nil || len(t.recent) >= maxTombstones {
		t.recent, t.older = map[uint64]struct{}{}, t.recent
	}
	t.recent[id] = struct{}{}
}

func (t *tombstones) remove(id uint64) {
	delete(t.recent, id)
	delete(t.older, id)
}

func (t *tombstones) has(id uint64) bool {
	_, recent := t.recent[id]
	_, older := t.older[id]
	return recent || older
}

// MissingReason explains why LocalQueue returned nil. deleted is true if the queue is known to be
// deleted. expected is true if this node may host it soon, because the definition has not arrived
// yet or the queue is being opened.
func (pb PeerBackend) MissingReason(id uint64) (deleted, expected bool) {
	b := pb.b
	b.mu.RLock()
	defer b.mu.RUnlock()
	switch r := b.replicas[id]; {
	case b.queuesByID[id] != nil: // the queue has been opened since
		return false, true
	case r != nil:
		leader, known := b.opt.Cluster.Leader(r.ref.def)
		return false, !known || leader == b.opt.Cluster.NodeID()
	case b.proxies[id] != nil: // another node hosts the queue
		return false, false
	}
	// Without a metadata log, no definition can arrive late.
	deleted = b.opt.MetadataLog == nil || b.tombstones.has(id)
	return deleted, !deleted
}

// HasDiskSpace reports whether this node can store that many bytes of another node's messages.
func (pb PeerBackend) HasDiskSpace(bytes int) bool {
	return pb.b.opt.Log == nil || pb.b.opt.Log.Admit(bytes)
}

// Store commits a batch from another node. Once its effects are durable, it calls stored with the
// tags of the messages that a full queue refused. If ok is false, any message of the batch may be
// missing.
func (pb PeerBackend) Store(batch *queue.Batch, stored func(refused []uint32, ok bool)) {
	c := pb.b.commits
	if streams := pb.b.opt.Streams; streams.Backlogged() { // slow the other node down
		ack := stored
		stored = func(refused []uint32, ok bool) {
			if !streams.AfterBacklog(func() { ack(refused, ok) }) {
				ack(refused, ok)
			}
		}
	}
	// A crash would lose a message whose queue definition is not stored yet.
	dependency := c.dependencyTicket(batch.Targets())
	if parts := batch.SplitByLog(pb.b.log()); parts != nil {
		pb.storeParts(parts, dependency, stored)
		return
	}
	pos := batch.Commit(pb.b.log())
	refused := slices.Clone(batch.Refused())
	if batch.PendingWrite() != nil { // a queue was converted after the lookup, and has passed the messages on
		stored(nil, false)
		return
	}
	if dependency > 0 {
		c.whenStored(dependency, func() {
			c.await(pos, func(err error) { stored(refused, err == nil && !c.isAborted(dependency)) })
		})
		return
	}
	if done := durableFunc(func() { stored(refused, true) }); pos == 0 || pb.b.opt.Log.Notify(pos, done) {
		done()
	}
}

// PendingDeletion returns nil unless this node is deleting q under a condition. Otherwise await reports,
// without blocking, whether the messages that q has stored may be confirmed.
func (pb PeerBackend) PendingDeletion(q *queue.Queue) (await func(then func(ok bool))) {
	c := pb.b.commits
	if !c.deletions.has(q.ID()) {
		return nil
	}
	return func(then func(bool)) {
		ticket := c.dependencyTicket([]*queue.Queue{q})
		c.whenStored(ticket, func() { then(!c.isAborted(ticket)) })
	}
}

// storeParts is Store for a batch whose queues have different logs.
func (pb PeerBackend) storeParts(parts []*queue.Batch, dependency uint64, stored func(refused []uint32, ok bool)) {
	var refused []uint32
	var left atomic.Int32
	var failed atomic.Bool
	left.Store(int32(len(parts)) + 1)
	finish := func(ok bool) {
		if !ok {
			failed.Store(true)
		}
		if left.Add(-1) == 0 {
			slices.Sort(refused)
			stored(slices.Compact(refused), !failed.Load())
		}
	}
	for _, p := range parts {
		q, log := p.Queue(), p.Log()
		pos := p.Commit(log)
		refused = append(refused, p.Refused()...)
		if p.PendingWrite() != nil { // see Store
			finish(false)
		} else if q != nil && leaderSchedulerOf(q) != nil {
			pb.whenReplicated(q, pos, finish)
		} else if pos == 0 || log.Notify(pos, durableFunc(func() { finish(true) })) {
			finish(true)
		}
	}
	pb.b.commits.whenStored(dependency, func() { finish(!pb.b.commits.isAborted(dependency)) })
}

// whenReplicated calls then with true once a majority of the replicas has everything that q has
// appended, or q is deleted. It calls then with false if this node loses the leadership first.
// Position 0 proves nothing here, because the log of a deposed leader returns it for an append that
// it has dropped.
func (pb PeerBackend) whenReplicated(q *queue.Queue, pos uint64, then func(ok bool)) {
	ls, done := leaderSchedulerOf(q), make(chan struct{})
	if q.Options().Log.Notify(pos, durableFunc(func() { close(done) })) {
		then(true)
		return
	}
	pb.b.scheduler.spawn(func() {
		select {
		case <-done:
			then(true)
		case <-ls.done:
			then(q.Deleted())
		case <-pb.b.closing:
			then(false)
		}
	})
}

// awaitRoutes waits until the definitions that routed messages to targets are committed and stored
// on this node. Otherwise a rollback or a crash would lose a message whose source is settled in the
// same append. lastAborted is the value of committer.lastAborted before the routing. If the result
// is false, the caller must not use the routes.
func (b *Broker) awaitRoutes(lastAborted uint64, targets []*queue.Queue) bool {
	c := b.commits
	ticket := c.dependencyTicketSince(lastAborted, targets)
	if ticket == 0 {
		return true
	}
	done := make(chan struct{})
	c.whenStored(ticket, func() { close(done) })
	select {
	case <-done:
	case <-b.closing:
		c.flush()
	}
	return ticket <= c.lastStored.Load() && !c.isAborted(ticket)
}

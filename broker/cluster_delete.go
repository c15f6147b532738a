package broker

import (
	"errors"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// deleteInCluster implements deleteQueues in a cluster, where a deletion may be aborted. The queues
// leave the topology first, but keep their messages and consumers until the deletion is committed.
func (b *Broker) deleteInCluster(qs []*queueRef, by string, ifUnused, ifEmpty bool, reply func(int, error)) {
	b.opt.MetadataLog.WithWriteLock(func(err error) {
		if err != nil {
			reply(0, notCommittedError(err))
			return
		}
		errs := checkDeletions(qs, ifUnused, ifEmpty)
		var removing []*queueRef
		var results []queue.Deletion
		b.propose(by, func(err error) {
			n := 0
			if errs[0] == nil && err == nil {
				n = results[0].Ready
			}
			reply(n, err)
		}, func() (uint64, []meta.Change, error) {
			var cs []meta.Change
			for i, q := range qs {
				if errs[i] == nil && q.vhost.queues[q.def.Name] != q {
					errs[i] = queueNotOnNode() // another client deleted it first
				}
				if errs[i] == nil {
					bindings, changes := b.removeQueue(q)
					cs = slices.Concat(cs, changes, b.removeRoutes(bindings, exchange.Dest{ID: q.def.ID}))
					b.totals.deleted.Add(1)
					removing = append(removing, q)
				}
			}
			return 0, cs, errs[0]
		}, func() (pos uint64) {
			results, pos = b.deleteQueueContents(removing)
			return pos
		})
	})
}

// removeAbandoned removes q from the topology if it is abandoned, so that its name can be reused.
// inUse is true if q exists and is not abandoned. q may be nil. mu must be held.
//
// With redeclare, auto-delete exchanges stay even if they lose their last binding. A client that
// has failed over has redeclared its exchange, and is about to bind the new queue to it.
func (b *Broker) removeAbandoned(q *queueRef, redeclare bool) (cs []meta.Change, inUse bool) {
	if q == nil || !b.isAbandoned(q) {
		return nil, q != nil
	}
	removed, cs := b.removeQueue(q)
	b.totals.deleted.Add(1)
	dest := exchange.Dest{ID: q.def.ID}
	if !redeclare {
		return append(cs, b.removeRoutes(removed, dest)...), false
	}
	for _, bd := range removed {
		b.removeRoute(bd, dest)
	}
	return cs, false
}

// DeleteTransientQueues deletes the transient and exclusive queues of a node that is down, with
// their bindings and auto-delete exchanges, and returns their names. It stops deleting if the node
// comes back.
func (b *Broker) DeleteTransientQueues(node uint64) (deleted []meta.Name, err error) {
	var found []*queueRef
	b.mu.RLock()
	if !b.meta.HasTransientQueues(node) { // the cluster calls every second while the node is down
		b.mu.RUnlock()
		return nil, nil
	}
	for _, v := range b.vhosts {
		for _, q := range v.queues {
			if q.def.Home == node && b.isAbandoned(q) {
				found = append(found, q)
			}
		}
	}
	b.mu.RUnlock()
	for chunk := range slices.Chunk(found, chunkSize) {
		var names []meta.Name
		done := make(chan error, 1)
		b.updateTopology(internalUser, func(err error) { done <- err }, func() (_ uint64, cs []meta.Change, _ error) {
			for _, q := range chunk {
				if q.vhost.queues[q.def.Name] != q {
					continue
				}
				if removed, stays := b.removeAbandoned(q, false); !stays {
					cs, names = append(cs, removed...), append(names, meta.Name{VHost: q.def.VHost, Name: q.def.Name})
				}
			}
			return 0, cs, nil
		})
		if err := <-done; err != nil {
			return deleted, err
		}
		deleted = append(deleted, names...)
	}
	return deleted, nil
}

// checkDeletions returns, for each queue, the reason why it must not be deleted, or nil. A
// condition can be checked only while this node hosts or leads the queue. Otherwise the queue is
// reported as not found, and the client's node retries with the current leader.
func checkDeletions(qs []*queueRef, ifUnused, ifEmpty bool) []error {
	errs := make([]error, len(qs))
	for i, q := range qs {
		s := q.localQueue()
		if s == nil && (ifUnused || ifEmpty) || ifUnused && q.replicated != nil && s != q.replicated.expiring.Load() {
			errs[i] = queueNotOnNode()
		} else if s != nil {
			errs[i] = s.CheckDelete(ifUnused, ifEmpty)
		}
	}
	return errs
}

// deleteQueueContents deletes the messages and consumers of queues that have left the topology. It
// returns the position up to which the log must be durable before the deletion is stored. qs must
// be sorted by id.
func (b *Broker) deleteQueueContents(qs []*queueRef) (list []queue.Deletion, pos uint64) {
	list, pos = b.deleteAll(qs, false, false)
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, q := range qs {
		if list[i].Err == nil { // otherwise another node hosts the queue
			b.retainCounters(q, &list[i].Counters)
		}
	}
	return list, pos
}

// retryInterval is the pause before a failed background change of the metadata is tried again.
const retryInterval = time.Second

// discardInCluster implements discard in a cluster. If there is no majority, it returns and keeps
// retrying in the background. Otherwise the name of an exclusive queue would stay locked
// permanently.
func (b *Broker) discardInCluster(qs []*queueRef, by string, ifUnused bool) {
	try := func() bool {
		done := make(chan error, 1)
		b.deleteInCluster(slices.Clone(qs), by, ifUnused, false, func(_ int, err error) { done <- err })
		e := new(message.Error)
		return !errors.As(<-done, &e) || e.Code != message.InternalError
	}
	if try() {
		return
	}
	b.scheduler.spawn(func() {
		for {
			due := make(chan struct{})
			stop := b.opt.Clock.AfterFunc(retryInterval, func() { close(due) })
			select {
			case <-due:
			case <-b.closing:
				stop()
				return
			}
			if try() {
				return
			}
		}
	})
}

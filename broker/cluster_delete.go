package broker

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// deleteInCluster implements deleteQueues in a cluster, where a deletion may be aborted. The queues
// leave the topology first, but keep their messages and consumers until the deletion is committed.
func (b *Broker) deleteInCluster(qs []*queueRef, by string, when deleteConditions, reply func(int, error)) {
	b.opt.MetadataLog.WithWriteLock(func(err error) {
		if err != nil {
			reply(0, notCommittedError(err))
			return
		}
		var pending *pendingDeletion
		if when.ifUnused || when.ifEmpty {
			pending = &pendingDeletion{queues: qs, proposed: true, lastAborted: b.commits.lastAborted.Load()}
			b.commits.deletions.add(pending)
		}
		errs := checkDeletions(qs, when)
		var removing []*queueRef
		var results []queue.Deletion
		b.propose(by, func(err error) {
			if pending != nil && len(removing) > 0 && isUncommitted(err) {
				b.scheduler.spawn(func() {
					for !b.commits.deletions.resolve(pending) && sleep(b.opt.Clock, retryInterval, b.closing) {
					}
				})
			} else if pending != nil {
				b.commits.deletions.remove(pending)
			}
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

// deleteConditions are checked when a deletion is proposed, which may be long after it was requested.
type deleteConditions struct {
	ifUnused, ifEmpty bool
	automatic         bool // the queue has expired, or lost its last consumer
}

var errExpiryRevoked = errors.New("the queue has been used since it expired")

// checkDeletions returns, for each queue, the reason why it must not be deleted, or nil. A
// condition can be checked only while this node hosts or leads the queue. Otherwise the queue is
// reported as not found, and the client's node retries with the current leader.
func checkDeletions(qs []*queueRef, when deleteConditions) []error {
	ifUnused, ifEmpty := when.ifUnused, when.ifEmpty
	errs := make([]error, len(qs))
	for i, q := range qs {
		s := q.localQueue()
		if s == nil && (ifUnused || ifEmpty) || ifUnused && q.replicated != nil && s != q.replicated.expiring.Load() {
			errs[i] = queueNotOnNode()
		} else if when.automatic && s.ExpiryRevoked() {
			errs[i] = errExpiryRevoked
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
	when, deletions := deleteConditions{ifUnused: ifUnused, automatic: ifUnused}, &b.commits.deletions
	decided := new(pendingDeletion)
	try := func() (finished bool) {
		if ifUnused {
			b.mu.RLock()
			qs = currentRefs(qs)
			b.mu.RUnlock()
			hasLease := b.opt.MetadataLog.HasLease()
			qs = slices.DeleteFunc(qs, func(q *queueRef) bool { // end the doubt about a queue that is in use again
				return !hasLease && checkDeletions([]*queueRef{q}, when)[0] != nil
			})
			previous := decided
			decided = &pendingDeletion{queues: qs}
			deletions.add(decided)
			deletions.remove(previous)
			if !hasLease { // the outcome of a proposal would stay unknown
				return len(qs) == 0
			}
		}
		done := make(chan error, 1)
		b.deleteInCluster(slices.Clone(qs), by, when, func(_ int, err error) { done <- err })
		if finished = !isUncommitted(<-done); finished {
			deletions.remove(decided)
		}
		return finished
	}
	if !try() {
		b.scheduler.spawn(func() {
			for sleep(b.opt.Clock, retryInterval, b.closing) && !try() {
			}
		})
	}
}

// currentRefs returns a copy of qs, with the entries that a rollback has replaced. mu must be held.
func currentRefs(qs []*queueRef) (current []*queueRef) {
	for _, q := range qs {
		current = append(current, cmp.Or(q.vhost.queueOf(q.def), q))
	}
	return current
}

// isUncommitted reports whether err comes from notCommittedError.
func isUncommitted(err error) bool {
	e := new(message.Error)
	return errors.As(err, &e) && e.Code == message.InternalError
}

// sleep waits for d. It returns false if stop is closed first.
func sleep(clock queue.Clock, d time.Duration, stop <-chan struct{}) bool {
	due := make(chan struct{})
	cancel := clock.AfterFunc(d, func() { close(due) })
	select {
	case <-due:
		return true
	case <-stop:
		cancel()
		return false
	}
}

// failedTicket is a ticket that is always aborted.
const failedTicket = math.MaxUint64

// pendingDeletions tracks this node's conditional deletions until their outcome is known. Without a
// majority, that takes indefinitely long while the queue keeps serving. Such a queue is in doubt: it
// confirms no message, because the deletion would remove messages that its condition has never seen.
type pendingDeletions struct {
	log   MetadataLog
	count atomic.Int32 // len(byQueue), so that publishers usually take no lock

	mu      sync.Mutex // guards byQueue
	byQueue map[uint64][]*pendingDeletion
}

// pendingDeletion is immutable. Unless it is proposed, it waits for the metadata write lock.
type pendingDeletion struct {
	queues      []*queueRef
	proposed    bool
	lastAborted uint64 // committer.lastAborted before the proposal
}

func (ds *pendingDeletions) add(d *pendingDeletion) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.byQueue == nil {
		ds.byQueue = map[uint64][]*pendingDeletion{}
	}
	for _, q := range d.queues {
		ds.byQueue[q.ID()] = append(ds.byQueue[q.ID()], d)
	}
	ds.count.Store(int32(len(ds.byQueue)))
}

func (ds *pendingDeletions) remove(d *pendingDeletion) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, q := range d.queues {
		rest := slices.DeleteFunc(ds.byQueue[q.ID()], func(other *pendingDeletion) bool { return other == d })
		if ds.byQueue[q.ID()] = rest; len(rest) == 0 {
			delete(ds.byQueue, q.ID())
		}
	}
	ds.count.Store(int32(len(ds.byQueue)))
}

// resolve removes a deletion that was rolled back, if this node gets the write lock again. By then the
// deletion has either been applied or can no longer commit.
func (ds *pendingDeletions) resolve(d *pendingDeletion) bool {
	locked := make(chan error, 1)
	ds.log.WithWriteLock(func(err error) { locked <- err })
	if <-locked != nil {
		return false
	}
	ds.remove(d)
	return true
}

func (ds *pendingDeletions) has(id uint64) bool {
	if ds.count.Load() == 0 {
		return false
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.byQueue[id] != nil
}

// inDoubt reports whether the deletion of one of targets waits for a majority, or was rolled back here and
// may still commit.
func (ds *pendingDeletions) inDoubt(targets []*queue.Queue, lastAborted uint64) bool {
	if ds.count.Load() == 0 {
		return false
	}
	hasLease := ds.log.HasLease()
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, q := range targets {
		for _, d := range ds.byQueue[q.ID()] {
			if d.proposed && d.lastAborted < lastAborted || !hasLease {
				return true
			}
		}
	}
	return false
}

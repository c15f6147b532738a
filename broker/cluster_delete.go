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
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A proposed deletion can commit indefinitely late, so a queue must confirm nothing between the last check of a
// deletion's conditions and its outcome. The proposing process knows that from pendingDeletions. Its successors know it
// from meta.Queue.DeletionMark:
//
//  1. The node commits a mark, and stores it.
//  2. A replicated queue commits an entry, so that later leaders need the mark before they open the queue.
//  3. The node checks the conditions, and proposes the deletion if the mark is still the same.
//
// A restarted node or a new leader that finds a mark confirms nothing until it has committed the mark's removal.

// clusterDeletion is one attempt to delete queues. The slices are parallel.
type clusterDeletion struct {
	b     *Broker
	by    string
	when  deleteConditions
	reply func(int, error)

	queues  []*queueRef
	errs    []error        // why each queue stays
	running []*queue.Queue // what the conditions apply to; nil without conditions
	marks   []uint64       // nil unless step 1 was tried
}

// deleteInCluster implements deleteQueues in a cluster, where a deletion may be aborted. The queues
// leave the topology first, but keep their messages and consumers until the deletion is committed.
func (b *Broker) deleteInCluster(qs []*queueRef, by string, when deleteConditions, reply func(int, error)) {
	d := &clusterDeletion{b: b, by: by, when: when, reply: reply, queues: qs, errs: make([]error, len(qs))}
	prepares := false
	if when.Any() {
		for i, q := range qs {
			d.running = append(d.running, q.localQueue())
			d.errs[i] = when.check(q, d.running[i])
			prepares = prepares || d.errs[i] == nil && outlivesProcess(q)
		}
	}
	if !prepares {
		b.opt.MetadataLog.WithWriteLock(d.propose)
		return
	}
	b.scheduler.spawn(func() {
		if err := d.prepare(); err != nil {
			d.finish(0, err)
			return
		}
		b.opt.MetadataLog.WithWriteLock(d.propose)
	})
}

func outlivesProcess(q *queueRef) bool {
	return q.replicated != nil || q.def.Durable && !q.def.Exclusive
}

// prepare takes steps 1 and 2. Step 2 also keeps a deposed leader from checking stale contents.
func (d *clusterDeletion) prepare() error {
	if err := d.b.commits.deletions.changeMarks(d.b, d.mark); err != nil {
		return err
	}
	stored := make(chan error, 1)
	d.b.commits.await(0, func(err error) { stored <- err })
	if err := <-stored; err != nil {
		return err
	}
	for i, s := range d.running {
		if d.errs[i] == nil && leaderSchedulerOf(s) != nil && !leaderSchedulerOf(s).waitReplicated(s) {
			d.errs[i] = queueNotOnNode()
		}
	}
	return nil
}

// mark gives the queues their marks. Concurrent deletions share one. Broker.mu must be held.
func (d *clusterDeletion) mark() (cs []meta.Change) {
	d.marks = make([]uint64, len(d.queues))
	for i, q := range d.queues {
		if d.errs[i] != nil || q.vhost.queues[q.def.Name] != q || !outlivesProcess(q) {
			continue
		}
		if q.def.DeletionMark == 0 {
			id, reserved := d.b.meta.NextID()
			cs = append(append(cs, reserved...), d.b.meta.SetDeletionMark(q.def, id)...)
		}
		d.marks[i] = q.def.DeletionMark
	}
	return cs
}

func (d *clusterDeletion) hasLostMark() bool {
	d.b.mu.RLock()
	defer d.b.mu.RUnlock()
	for i, mark := range d.marks {
		if mark != 0 && d.errs[i] == nil && d.queues[i].def.DeletionMark != mark {
			return true
		}
	}
	return false
}

// pending describes the queues that have met their conditions so far.
func (d *clusterDeletion) pending() *pendingDeletion {
	p := &pendingDeletion{proposed: true, lastAborted: d.b.commits.lastAborted.Load()}
	for i := range d.running {
		if d.errs[i] == nil {
			p.queues = append(p.queues, d.queues[i])
		}
	}
	return p
}

// propose takes step 3. It is a callback of WithWriteLock.
func (d *clusterDeletion) propose(err error) {
	b, pending := d.b, d.pending()
	if err != nil {
		d.finish(0, notCommittedError(err))
		return
	}
	if d.hasLostMark() {
		b.deleteInCluster(d.queues, d.by, d.when, d.reply)
		return
	}
	b.commits.deletions.add(pending)
	for i, q := range d.queues {
		if d.errs[i] != nil {
			continue
		}
		s := q.localQueue()
		if d.running != nil {
			s = d.running[i]
			pending.resume = append(pending.resume, s.SuspendAppends())
		}
		d.errs[i] = d.when.check(q, s)
	}
	var removing []*queueRef
	var results []queue.Deletion
	b.updates.propose(d.by, func(err error) {
		n := 0
		if d.errs[0] == nil && err == nil {
			n = results[0].Ready
		}
		if len(pending.queues) > 0 && len(removing) > 0 && isUncommitted(err) {
			b.commits.deletions.resolve(b, pending)
			d.reply(0, err)
			return
		}
		b.commits.deletions.remove(pending)
		if len(removing) == len(d.queues) {
			d.marks = nil // deleted with their queues
		}
		d.finish(n, err)
	}, func() (uint64, []meta.Change, error) {
		var cs []meta.Change
		for i, q := range d.queues {
			if d.errs[i] == nil && q.vhost.queues[q.def.Name] != q {
				d.errs[i] = queueNotOnNode() // another client deleted it first
			}
			if d.errs[i] == nil {
				bindings, changes := b.removeQueue(q)
				cs = slices.Concat(cs, changes, b.removeRoutes(bindings, exchange.Dest{ID: q.def.ID}))
				b.totals.deleted.Add(1)
				removing = append(removing, q)
			}
		}
		return 0, cs, d.errs[0]
	}, func() (pos uint64) {
		results, pos = b.deleteQueueContents(removing)
		return pos
	})
}

// finish ends an attempt that leaves no doubt. The queues that stay lose their marks.
func (d *clusterDeletion) finish(n int, err error) {
	if d.marks != nil {
		d.b.commits.deletions.resolve(d.b, &pendingDeletion{queues: d.queues})
	}
	d.reply(n, err)
}

// removeAbandoned removes q from the topology if it is abandoned, so that its name can be reused.
// inUse is true if q exists and is not abandoned. q may be nil. mu must be held.
//
// With redeclare, auto-delete exchanges stay even if they lose their last binding. A client that
// has failed over has redeclared its exchange, and is about to bind the new queue to it.
func (b *Broker) removeAbandoned(q *queueRef, redeclare bool) (cs []meta.Change, inUse bool) {
	if q == nil || !b.Nodes.isAbandoned(q) {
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
			if q.def.Home == node && b.Nodes.isAbandoned(q) {
				found = append(found, q)
			}
		}
	}
	b.mu.RUnlock()
	for chunk := range slices.Chunk(found, chunkSize) {
		var names []meta.Name
		done := make(chan error, 1)
		b.updates.updateTopology(internalUser, func(err error) { done <- err },
			func() (_ uint64, cs []meta.Change, _ error) {
				for _, q := range chunk {
					if q.vhost.queues[q.def.Name] != q {
						continue
					}
					if removed, stays := b.removeAbandoned(q, false); !stays {
						cs = append(cs, removed...)
						names = append(names, meta.Name{VHost: q.def.VHost, Name: q.def.Name})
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
	queue.DeleteConditions
	automatic bool // the queue has expired, or lost its last consumer
}

var errExpiryRevoked = errors.New("the queue has been used since it expired")

// check returns the reason why q, whose running queue is s, must not be deleted, or nil. A
// condition can be checked only while this node hosts or leads the queue. Otherwise the queue is
// reported as not found, and the client's node retries with the current leader.
func (when deleteConditions) check(q *queueRef, s *queue.Queue) error {
	switch {
	case when.Any() && (s == nil || s != q.localQueue()),
		when.IfUnused && q.replicated != nil && s != q.replicated.expiring.Load():
		return queueNotOnNode()
	case s == nil:
		return nil
	case when.automatic && s.ExpiryRevoked():
		return errExpiryRevoked
	}
	return s.CheckDelete(when.DeleteConditions)
}

// deleteQueueContents deletes the messages and consumers of queues that have left the topology. It
// returns the position up to which the log must be durable before the deletion is stored. qs must
// be sorted by id.
func (b *Broker) deleteQueueContents(qs []*queueRef) (list []queue.Deletion, pos uint64) {
	list, pos = b.Replicas.deleteAll(qs, queue.DeleteConditions{})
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
	when, deletions := deleteConditions{queue.DeleteConditions{IfUnused: ifUnused}, ifUnused}, &b.commits.deletions
	decided := new(pendingDeletion)
	try := func() (finished bool) {
		if ifUnused {
			b.mu.RLock()
			qs = currentRefs(qs)
			b.mu.RUnlock()
			hasLease := b.opt.MetadataLog.HasLease()
			qs = slices.DeleteFunc(qs, func(q *queueRef) bool { // end the doubt about a queue that is in use again
				return !hasLease && when.check(q, q.localQueue()) != nil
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
func sleep(clock clocks.Clock, d time.Duration, stop <-chan struct{}) bool {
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
	// leftOver has the result of StaleTransientQueues, until InitCluster has deleted it.
	leftOver pendingDeletion

	mu      sync.Mutex // guards byQueue
	byQueue map[uint64][]*pendingDeletion
}

// pendingDeletion waits for the metadata write lock, unless it is proposed or inherited.
type pendingDeletion struct {
	queues      []*queueRef
	proposed    bool
	lastAborted uint64   // committer.lastAborted before the proposal
	inherited   bool     // an earlier process or leader may have proposed it
	resume      []func() // from Queue.SuspendAppends; the only field that changes after add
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
	for _, resume := range d.resume {
		resume()
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, q := range d.queues {
		rest := slices.DeleteFunc(ds.byQueue[q.ID()], func(other *pendingDeletion) bool { return other == d })
		if len(rest) > 0 {
			ds.byQueue[q.ID()] = rest
		} else { // byQueue is nil if nothing was ever added
			delete(ds.byQueue, q.ID())
		}
	}
	ds.count.Store(int32(len(ds.byQueue)))
}

// inherit puts q in doubt if it has a mark. It is called before this node serves q. Broker.mu must be held.
func (ds *pendingDeletions) inherit(b *Broker, q *queueRef) {
	if ds.log != nil && (q.def.DeletionMark != 0 || q.replicated != nil && q.replicated.unmarking) {
		d := &pendingDeletion{queues: []*queueRef{q}, inherited: true}
		ds.add(d)
		ds.resolve(b, d)
	}
}

// resolve removes the marks of d's queues in the background, and then d. That takes the write lock, so by
// then an earlier deletion has either been applied or can no longer commit.
func (ds *pendingDeletions) resolve(b *Broker, d *pendingDeletion) {
	unmark := func() (cs []meta.Change) {
		for _, q := range d.queues {
			if def := b.meta.Queues[meta.Name{VHost: q.def.VHost, Name: q.def.Name}]; def != nil && def.ID == q.def.ID {
				cs = append(cs, b.meta.SetDeletionMark(def, 0)...)
			}
			if r := q.replicated; r != nil && len(cs) > 0 {
				r.unmarking = true
				b.updates.onCommit(func() { r.unmarking = false })
			}
		}
		return cs
	}
	b.scheduler.spawn(func() {
		for ds.changeMarks(b, unmark) != nil {
			if !sleep(b.opt.Clock, retryInterval, b.closing) {
				return
			}
		}
		ds.remove(d)
	})
}

// changeMarks commits the result of change, which runs with Broker.mu held.
func (ds *pendingDeletions) changeMarks(b *Broker, change func() []meta.Change) error {
	done := make(chan error, 1)
	ds.log.WithWriteLock(func(err error) {
		if err != nil {
			done <- notCommittedError(err)
			return
		}
		b.updates.propose(internalUser, func(err error) { done <- err },
			func() (uint64, []meta.Change, error) { return 0, change(), nil }, nil)
	})
	select {
	case err := <-done:
		return err
	case <-b.closing:
		return notCommittedError(errors.New("the node is stopping"))
	}
}

func (ds *pendingDeletions) has(id uint64) bool {
	if ds.count.Load() == 0 {
		return false
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.byQueue[id] != nil
}

// inDoubt reports whether the deletion of one of targets waits for a majority, or may still commit.
func (ds *pendingDeletions) inDoubt(targets []*queue.Queue, lastAborted uint64) bool {
	if ds.count.Load() == 0 {
		return false
	}
	hasLease := ds.log.HasLease()
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, q := range targets {
		if isBestEffort(q) {
			continue
		}
		for _, d := range ds.byQueue[q.ID()] {
			if d.inherited || d.proposed && d.lastAborted < lastAborted || !hasLease {
				return true
			}
		}
	}
	return false
}

package broker

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// In a cluster, a change that this node has applied may be aborted. The other nodes then never see
// it, and this node rolls it back. Deleted messages and closed connections cannot be restored, so
// such destructive effects wait until the change is committed.

// MetadataLog is the replicated log that orders the topology changes of all cluster nodes. It runs
// all callbacks on one goroutine, which may wait for this node's disk but never for another node.
type MetadataLog interface {
	// WithWriteLock calls f once this node holds the metadata write lock and has applied all
	// earlier changes. Callbacks run in the order of the calls. If the lock cannot be acquired, f
	// receives the error.
	WithWriteLock(f func(error))
	// Propose replicates changes to the other nodes. It may be called only from a callback of
	// WithWriteLock. It calls decided once the outcome is known, before this node receives later
	// changes from other nodes. An error means that these changes, and all changes proposed after
	// them, are aborted.
	Propose(cs []meta.Change, decided func(index uint64, err error))
	// WaitApplied calls f once all reachable nodes have applied the changes up to index. 0 means
	// all changes that this node has.
	WaitApplied(index uint64, f func())
	// Role reports whether this node is the leader of the metadata Raft group, and whether it is a
	// voter. A new member starts as a learner.
	Role() (leads, votes bool)
	// HasMajority reports whether this node reaches a majority, and so learns of new definitions.
	HasMajority() bool
	// HasLease reports whether this node has every change that a client of the majority may rely on. In a
	// network partition, it becomes false before the majority completes a change without this node.
	HasLease() bool
}

// AbortedError wraps an error of MetadataLog.Propose if the changes are certain never to commit.
type AbortedError struct{ Err error }

// Error returns the text of the wrapped error.
func (e AbortedError) Error() string { return e.Err.Error() }

// Unwrap returns the wrapped error.
func (e AbortedError) Unwrap() error { return e.Err }

// proposal is an entry in committer.proposed: a change that has not been queued for storing yet, or
// a caller that waits for the changes before it.
type proposal struct {
	pos        uint64
	changes    []meta.Change
	reply      func(error)
	ticket     uint64
	index      uint64
	pending    bool // not yet committed or aborted
	createdIDs span // ids of the queues and exchanges that the change created
	removes    bool // the change does more than create queues, exchanges and bindings
	// deleteContents deletes the messages of removed queues after the commit. It runs without mu,
	// and returns the position up to which the log must be durable before the change is stored.
	deleteContents func() uint64
	commitHooks    []func() // see onCommit
}

// span is an inclusive range of numbers.
type span struct{ from, to uint64 }

func (s span) contains(n uint64) bool { return s.from <= n && n <= s.to }

// onCommit runs f when the current change is committed, which is immediately on a standalone node.
// f does not run if the change is aborted. mu must be held, and is held when f runs.
func (up *updater) onCommit(f func()) {
	if up.opt.MetadataLog == nil {
		f()
		return
	}
	up.commitHooks = append(up.commitHooks, f)
}

// runCommitHooks runs the functions that were passed to onCommit. mu must be held.
func (up *updater) runCommitHooks() {
	hooks := up.commitHooks
	up.commitHooks = nil
	for _, f := range hooks {
		f()
	}
}

// updateClusterTopology implements updateTopology in a cluster.
func (up *updater) updateClusterTopology(by string, reply func(error), change func() (uint64, []meta.Change, error)) {
	up.opt.MetadataLog.WithWriteLock(func(err error) {
		if err != nil {
			reply(notCommittedError(err))
			return
		}
		up.propose(by, reply, change, nil)
	})
}

// notCommittedError returns the client's error for a change that the cluster did not commit.
func notCommittedError(err error) error {
	return &message.Error{Code: message.InternalError, Text: err.Error(), Cause: err}
}

// propose applies a change locally and proposes it. This node must hold the metadata write lock.
// deleteContents may be nil; see proposal.
//
// An error of change may be caused by an earlier change that is later aborted, so the reply waits
// for the earlier changes in that case too.
func (up *updater) propose(
	by string, reply func(error), change func() (uint64, []meta.Change, error), deleteContents func() uint64,
) {
	up.mu.Lock()
	created := span{from: up.meta.LastID() + 1}
	pos, cs, logAudit, changeErr := up.runChange(by, change)
	created.to = up.meta.LastID()
	if logAudit != nil {
		up.onCommit(func() { up.afterUnlock = append(up.afterUnlock, logAudit) })
	}
	respond := func(err error) { reply(cmp.Or(err, changeErr)) }
	if len(cs) == 0 {
		up.runCommitHooks()
		up.unlockAndNotify()
		up.readBarrier(pos, respond)
		return
	}
	p := &proposal{pos: pos, changes: cs, reply: respond, pending: true, deleteContents: deleteContents,
		commitHooks: up.commitHooks, createdIDs: created, removes: meta.Removes(cs)}
	up.commitHooks = nil
	up.commits.propose(p)
	up.unlockAndNotify()
	up.opt.MetadataLog.Propose(cs, func(index uint64, err error) {
		if err != nil {
			up.rollback(err)
			return
		}
		up.finishProposal(p, index)
	})
}

// readBarrier calls reply once the log is durable up to pos and all reachable nodes have applied
// the current topology. Without it, a reply could reveal a change by another client that some nodes
// do not have yet. If a pending change is aborted, reply receives an error.
func (up *updater) readBarrier(pos uint64, reply func(error)) {
	if up.opt.MetadataLog == nil {
		up.commits.await(pos, reply)
		return
	}
	decided := func(err error) {
		if err != nil {
			reply(err)
			return
		}
		up.opt.MetadataLog.WaitApplied(0, func() { reply(nil) })
	}
	switch {
	case up.commits.awaitProposals(pos, decided):
	case pos > 0:
		up.commits.await(pos, decided)
	default: // a majority has the changes, so they need not be stored locally first
		decided(nil)
	}
}

// finishProposal runs the deferred effects of a committed change, and queues the change for
// storing. The client's reply does not wait for the local store, because a majority has the change
// and this node recovers it from there after a crash. Publisher confirms do wait, because after a
// crash their messages would otherwise have no queue.
func (up *updater) finishProposal(p *proposal, index uint64) {
	if p.deleteContents != nil {
		p.pos = max(p.pos, p.deleteContents())
	}
	if len(p.commitHooks) > 0 {
		up.mu.Lock()
		up.commitHooks = p.commitHooks
		up.runCommitHooks()
		up.unlockAndNotify()
	}
	reply := p.reply
	p.reply = nil
	up.commits.decide(p, index)
	up.opt.MetadataLog.WaitApplied(index, func() { reply(nil) })
}

// rollback aborts all undecided changes, and restores the topology that they replaced from the
// store.
func (up *updater) rollback(cause error) {
	aborted := up.commits.undecided()
	if len(aborted) == 0 {
		return // already rolled back together with an earlier change
	}
	touched := map[string]bool{}
	for _, p := range aborted {
		for _, c := range p.changes {
			touched[string(c.Key)] = true
		}
	}
	old, err := up.loadStored(func(key []byte) bool { return touched[string(key)] })
	for _, c := range old {
		delete(touched, string(c.Key))
	}
	for key := range touched {
		old = append(old, meta.Change{Key: []byte(key)})
	}
	if err == nil {
		err = up.undo(old)
	}
	if err != nil {
		up.opt.Logger.Error("cannot roll back an uncommitted metadata change; this node's definitions may differ from the cluster's until it restarts", "err", err)
	}
	// Abort only now: until the topology was restored, these changes could still route messages.
	for _, p := range up.commits.abortUndecided() {
		p.reply(notCommittedError(cause))
	}
	up.commits.notifyWaiters()
}

// loadStored returns the stored definitions whose keys satisfy wanted.
func (up *updater) loadStored(wanted func(key []byte) bool) (all []meta.Change, err error) {
	up.commits.flush()
	err = up.opt.Meta.Load(func(key, value []byte) error {
		if wanted(key) {
			all = append(all, meta.Change{Key: append([]byte(nil), key...), Value: append([]byte{}, value...)})
		}
		return nil
	})
	return all, err
}

// Definitions returns all committed definitions that this node has. Only the goroutine of the
// metadata Raft group calls it.
func (b *Broker) Definitions() ([]meta.Change, error) {
	return b.updates.loadStored(func([]byte) bool { return true })
}

// ApplyCommitted applies the changes that another node committed at index, and queues them for
// storing.
func (b *Broker) ApplyCommitted(index uint64, cs []meta.Change) error {
	defer b.commits.decide(b.commits.trackPeerChanges(cs), index)
	return b.ApplyChanges(cs)
}

// ApplySnapshot is like ApplyCommitted, but cs is the complete set of definitions. Any definition
// that cs does not list is deleted.
func (b *Broker) ApplySnapshot(index uint64, cs []meta.Change) error {
	had, err := b.Definitions()
	if err != nil {
		return err
	}
	stored := slices.Clip(cs)
	named := map[string]bool{}
	for _, c := range cs {
		named[string(c.Key)] = true
	}
	for _, c := range had {
		if !named[string(c.Key)] {
			stored = append(stored, meta.Change{Key: c.Key})
		}
	}
	defer b.commits.decide(b.commits.trackPeerChanges(stored), index)
	return b.ReplaceDefinitions(cs)
}

// propose assigns a ticket to an undecided change, which fixes its place in the order of storing.
func (c *committer) propose(p *proposal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastTicket++
	p.ticket = c.lastTicket
	c.proposed = append(c.proposed, p)
}

// decide records that a change was committed at index, and moves the decided prefix of c.proposed
// to the pending batch.
func (c *committer) decide(p *proposal, index uint64) {
	c.mu.Lock()
	p.pending, p.index = false, index
	n := 0
	for ; n < len(c.proposed) && !c.proposed[n].pending; n++ {
		d := c.proposed[n]
		c.pending.add(d.pos, d.changes, d.reply, d.ticket)
		c.pending.index = max(c.pending.index, d.index)
	}
	c.proposed = c.proposed[n:]
	c.signalIfNeeded()
	c.mu.Unlock()
}

// undecided returns the undecided changes and the entries that wait for them.
func (c *committer) undecided() []*proposal {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.proposed)
}

// abortUndecided marks the tickets of the undecided changes as aborted. It removes and returns
// these changes and the entries that wait for them.
func (c *committer) abortUndecided() []*proposal {
	c.mu.Lock()
	defer c.mu.Unlock()
	aborted := c.proposed
	if len(aborted) == 0 {
		return nil
	}
	c.proposed = nil
	c.aborted = append(c.aborted, span{aborted[0].ticket, c.lastTicket})
	c.lastAborted.Store(c.lastTicket)
	c.lastTicket++ // a new ticket, so that later callers do not wait for an aborted one
	c.pending.add(0, nil, func(error) {}, c.lastTicket)
	c.signal()
	return aborted
}

// isAborted reports whether the change with the given ticket was aborted.
func (c *committer) isAborted(ticket uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isAbortedLocked(ticket)
}

func (c *committer) isAbortedLocked(ticket uint64) bool {
	return ticket == failedTicket || slices.ContainsFunc(c.aborted, func(s span) bool { return s.contains(ticket) })
}

// awaitAll calls reply once the log is durable up to pos and all changes so far, including
// undecided ones, are stored. If one of them is aborted, reply receives an error.
func (c *committer) awaitAll(pos uint64, reply func(error)) {
	if !c.awaitProposals(pos, reply) {
		c.await(pos, reply)
	}
}

// awaitProposals is awaitAll for the case that there are undecided changes. If there are none, it
// returns false and does not call reply.
func (c *committer) awaitProposals(pos uint64, reply func(error)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.proposed) == 0 {
		return false
	}
	c.lastTicket++
	c.proposed = append(c.proposed, &proposal{pos: pos, reply: reply, ticket: c.lastTicket})
	return true
}

// dependencyTicket returns the ticket of the last change that messages for targets depend on, or 0
// if all such changes are stored.
//
// An undecided creation affects only the messages for the new queue, so other queues can confirm
// even without a majority. An undecided removal affects all messages: a rollback may restore a
// queue or binding that should have received them.
func (c *committer) dependencyTicket(targets []*queue.Queue) uint64 {
	if c.deletions.inDoubt(targets, c.lastAborted.Load()) {
		return failedTicket
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range slices.Backward(c.proposed) {
		created := func(q *queue.Queue) bool { return p.createdIDs.contains(q.ID()) }
		if p.removes || slices.ContainsFunc(targets, created) {
			return p.ticket
		}
	}
	decided := c.lastTicket
	if len(c.proposed) > 0 {
		decided = c.proposed[0].ticket - 1
	}
	if decided <= c.lastStored.Load() {
		return 0
	}
	return decided
}

// dependencyTicketSince is dependencyTicket for messages that were routed after c.lastAborted had
// the given value. If there has been a rollback since then, the routes may be wrong, and the result
// is an aborted ticket.
func (c *committer) dependencyTicketSince(lastAborted uint64, targets []*queue.Queue) uint64 {
	ticket := c.dependencyTicket(targets)
	if now := c.lastAborted.Load(); now != lastAborted {
		return now
	}
	return ticket
}

// mayBeAborted reports whether the change with the given ticket is aborted or still undecided.
func (c *committer) mayBeAborted(ticket uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isAbortedLocked(ticket) || len(c.proposed) > 0 && ticket >= c.proposed[0].ticket
}

// trackPeerChanges assigns a ticket to another node's changes before they are applied. A publish
// can find a new queue while they are being applied, and its confirm must wait until the queue is
// stored. The caller passes the result to decide. All local changes are decided at this point.
func (c *committer) trackPeerChanges(cs []meta.Change) *proposal {
	p := &proposal{changes: cs, pending: true, removes: true}
	c.propose(p)
	return p
}

// flush waits until all decided changes are stored, or storing them has failed.
func (c *committer) flush() {
	done := make(chan struct{})
	c.mu.Lock()
	c.pending.add(0, nil, func(error) { close(done) }, c.pending.ticket)
	c.mu.Unlock()
	c.signal()
	<-done
}

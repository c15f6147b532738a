package broker

import (
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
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
	// HasAllChanges is HasLease, but also true on a node without which no change can commit, such as the
	// survivor of two.
	HasAllChanges() bool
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
	clear(c.proposed[:n]) // the array would keep deleted queues in memory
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
		created := func(q *queue.Queue) bool { return p.createdIDs.contains(q.ID()) && !isBestEffort(q) }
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

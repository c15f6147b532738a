package broker

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

// committer writes metadata changes to the store on its own goroutine. Changes that arrive during a
// transaction are batched into the next one, so pipelined declares share one sync.
//
// Each change gets a ticket, which is an increasing sequence number. A caller that depends on a
// change waits until lastStored reaches its ticket.
//
// In a cluster, a committed change is already on a majority, so only the confirms that depend on it
// wait for the local store. Without a waiter, the committer writes at most one transaction per
// lazyCommitInterval. Otherwise a series of declares would keep the disk busy with these writes and
// delay the next declare, which needs the disk too.
type committer struct {
	meta        Meta
	log         Log
	logger      *slog.Logger
	onError     func(error)
	wake        chan struct{}
	logFailed   chan struct{} // closed by fail
	failOnce    sync.Once
	wg          sync.WaitGroup
	lastStored  atomic.Uint64 // highest ticket whose changes are stored
	lastAborted atomic.Uint64 // highest ticket that was rolled back; see dependencyTicketSince
	deletions   pendingDeletions
	err         error // the first transaction error; only run uses it

	mu         sync.Mutex // guards the following fields
	pending    commitBatch
	proposed   []*proposal    // starts at the first undecided change; entries move to pending in order
	aborted    []span         // ticket ranges of aborted changes
	waiters    []ticketWaiter // see whenStored
	lastTicket uint64         // highest ticket assigned
	throttled  bool           // run defers changes without a waiter until lazyCommitInterval has passed
	closed     bool
}

// commitBatch is the content of the next store transaction.
type commitBatch struct {
	pos     uint64 // the log must be durable up to here first
	changes []meta.Change
	replies []func(error)
	urgent  bool   // a caller is waiting for the batch
	ticket  uint64 // highest ticket in the batch
	index   uint64 // Raft index of the last committed change, or 0 if there is none
}

func newCommitter(o Options) *committer {
	c := &committer{meta: o.Meta, log: o.Log, logger: o.Logger, onError: o.OnError,
		wake: make(chan struct{}, 1), logFailed: make(chan struct{})}
	c.deletions.log = o.MetadataLog
	return c
}

// start starts the goroutine, which runs until close.
func (c *committer) start() { c.wg.Go(c.run) }

// lazyCommitInterval is the minimum time between transactions for which no caller is waiting.
const lazyCommitInterval = 100 * time.Millisecond

// await calls reply once the log is durable up to pos and all decided changes are stored. If there
// is nothing to wait for, it calls reply immediately.
func (c *committer) await(pos uint64, reply func(error)) {
	if !c.enqueue(pos, nil, reply) {
		reply(nil)
	}
}

// enqueue stores changes once the log is durable up to pos, and then calls reply. If there is
// nothing to store or wait for, it returns false and does not call reply.
//
// reply runs on the committer's goroutine and must not block.
func (c *committer) enqueue(pos uint64, changes []meta.Change, reply func(error)) bool {
	c.mu.Lock()
	if len(changes) == 0 && pos == 0 && c.lastStored.Load() == c.lastTicket {
		c.mu.Unlock()
		return false
	}
	if len(c.proposed) > 0 { // in a cluster, do not wait for undecided changes
		c.pending.add(pos, changes, reply, 0)
	} else {
		c.lastTicket++
		c.pending.add(pos, changes, reply, c.lastTicket)
	}
	// A whenStored callback may enqueue during close. run takes that batch before it returns.
	if !c.closed {
		c.signal()
	}
	c.mu.Unlock()
	return true
}

// add adds changes to the batch. reply is nil if no caller waits for them.
func (b *commitBatch) add(pos uint64, changes []meta.Change, reply func(error), ticket uint64) {
	b.pos, b.ticket = max(b.pos, pos), max(b.ticket, ticket)
	b.changes = append(b.changes, changes...)
	if reply != nil {
		b.replies, b.urgent = append(b.replies, reply), true
	}
}

func (b *commitBatch) empty() bool { return !b.urgent && b.ticket == 0 }

// signal wakes the committer's goroutine.
func (c *committer) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// signalIfNeeded wakes the committer's goroutine, unless it is throttled and no caller is waiting.
// c.mu must be held.
func (c *committer) signalIfNeeded() {
	if !c.throttled || c.pending.urgent || len(c.waiters) > 0 {
		c.signal()
	}
}

// ticketWaiter is a callback that waits for lastStored to reach a ticket.
type ticketWaiter struct {
	ticket uint64
	f      func()
}

// whenStored calls f once the change with the given ticket is stored or aborted.
func (c *committer) whenStored(ticket uint64, f func()) {
	c.mu.Lock()
	waits := ticket > c.lastStored.Load() && !c.isAbortedLocked(ticket)
	if waits {
		c.waiters = append(c.waiters, ticketWaiter{ticket, f})
		if !c.closed {
			c.signal()
		}
	}
	c.mu.Unlock()
	if !waits {
		f()
	}
}

// notifyWaiters runs the callbacks whose tickets are stored or aborted.
func (c *committer) notifyWaiters() {
	c.mu.Lock()
	var ready []ticketWaiter
	c.waiters = slices.DeleteFunc(c.waiters, func(w ticketWaiter) bool {
		finished := w.ticket <= c.lastStored.Load() || c.isAbortedLocked(w.ticket)
		if finished {
			ready = append(ready, w)
		}
		return finished
	})
	c.mu.Unlock()
	for _, w := range ready {
		w.f()
	}
}

// currentTicket returns the value that lastStored reaches once all changes so far are stored.
func (c *committer) currentTicket() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastTicket
}

// run stores batches until close.
func (c *committer) run() {
	var throttle <-chan time.Time // set after a batch for which no caller waited
	for open := true; open; {
		select {
		case _, open = <-c.wake:
		case <-throttle:
			throttle = nil
		}
		for b := c.takeBatch(throttle == nil || !open); b != nil; b = c.takeBatch(throttle == nil || !open) {
			if !b.urgent {
				throttle = time.After(lazyCommitInterval)
			}
			c.commit(b)
		}
	}
}

// takeBatch returns the batch to store now, or nil. Unless all is true, it returns a batch only if
// a caller is waiting.
func (c *committer) takeBatch(all bool) *commitBatch {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.throttled = !all
	if b := c.pending; !b.empty() && (all || b.urgent || len(c.waiters) > 0) {
		c.pending = commitBatch{}
		return &b
	}
	return nil
}

// commit stores b and calls its replies. After an error, nothing more is stored, because a later
// change may depend on the one that was lost.
func (c *committer) commit(b *commitBatch) {
	if c.err == nil {
		if c.err = c.store(b); c.err != nil {
			c.logger.Error("cannot write to the metadata store", "err", c.err)
			if c.onError != nil {
				c.onError(c.err)
			}
		}
	}
	if c.err == nil {
		c.lastStored.Store(max(c.lastStored.Load(), b.ticket))
		c.notifyWaiters()
	}
	for _, reply := range b.replies {
		reply(c.err)
	}
}

func (c *committer) store(b *commitBatch) error {
	if b.pos > 0 && c.log != nil {
		if err := c.waitDurable(b.pos); err != nil {
			return err
		}
	}
	if b.index > 0 {
		b.changes = append(b.changes, meta.AppliedIndex(b.index))
	}
	if len(b.changes) == 0 {
		return nil
	}
	return c.meta.Commit(b.changes)
}

var errLogFailed = errors.New("the message store has failed")

// whenDurable calls f once the log is durable up to pos.
func (c *committer) whenDurable(pos uint64, f func()) {
	if pos == 0 || c.log == nil || c.log.Notify(pos, durableFunc(f)) {
		f()
	}
}

// waitDurable waits until the log is durable up to pos. It returns an error if the log has failed.
func (c *committer) waitDurable(pos uint64) error {
	done := make(chan struct{})
	if c.log.Notify(pos, durableFunc(func() { close(done) })) {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-c.logFailed:
		return errLogFailed
	}
}

// fail is called when the log has failed. It makes current and future calls of waitDurable return.
func (c *committer) fail() { c.failOnce.Do(func() { close(c.logFailed) }) }

// durableFunc adapts a function to the callback interface of the log's Notify.
type durableFunc func()

// OnDurable calls f.
func (f durableFunc) OnDurable(uint64) { f() }

// close stores the pending changes and stops the goroutine.
func (c *committer) close() {
	c.mu.Lock()
	c.closed = true
	close(c.wake)
	c.mu.Unlock()
	c.wg.Wait()
}

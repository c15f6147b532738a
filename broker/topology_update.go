package broker

import (
	"cmp"
	"context"
	"sync"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// updater runs all changes of the topology that start on this node: it applies them, has them stored or replicated,
// and rolls back those that the cluster aborts.
type updater struct {
	*topology
	opt          *Options
	commits      *committer
	events       *events
	changed      func()                        // called with mu held for every change
	undo         func(old []meta.Change) error // restores the definitions that aborted changes replaced
	afterCommand func(context.Context)         // called when a change of administer is stored

	// notifyMu is held while the afterUnlock callbacks apply changes to queues; see notifyQueues.
	// It is taken before mu.
	notifyMu sync.Mutex
	// mu guards the following fields.
	afterUnlock []func() // callbacks that unlockAndNotify runs after it releases mu
	commitHooks []func() // callbacks that wait for the current change to commit; see onCommit
}

// updateTopology is the only way to change the topology. It runs change with mu held, on behalf of
// the user by, and calls reply once the changes are stored, or immediately if change fails. The
// changes are stored only after the log is durable up to pos.
//
// The changes reach the committer before mu is released. The store therefore receives them in the
// order in which they were made, and a message that is routed to a new queue is confirmed only
// after the queue is stored.
//
// In a cluster, change runs later on another goroutine, and reply waits for the other nodes; see
// updateClusterTopology.
func (up *updater) updateTopology(
	by string, reply func(error), change func() (pos uint64, cs []meta.Change, err error),
) {
	if up.opt.MetadataLog != nil {
		up.updateClusterTopology(by, reply, change)
		return
	}
	up.mu.Lock()
	pos, cs, logAudit, err := up.runChange(by, change)
	stored := reply
	if logAudit != nil {
		stored = func(err error) {
			if err == nil {
				logAudit()
			}
			reply(err)
		}
	}
	waits := err == nil && up.commits.enqueue(pos, cs, stored)
	up.unlockAndNotify()
	if !waits {
		reply(err)
	}
}

// runChange calls change on behalf of the user by, and returns its results. logAudit writes the
// audit log of the change, and is nil if there is nothing to write. mu must be held.
func (up *updater) runChange(
	by string, change func() (uint64, []meta.Change, error),
) (pos uint64, cs []meta.Change, logAudit func(), err error) {
	up.events.actor, up.events.audit = by, nil
	pos, cs, err = change()
	if len(cs) > 0 {
		up.changed()
	}
	lines := up.events.audit
	up.events.actor, up.events.audit = "", nil
	if len(lines) > 0 && len(cs) > 0 {
		logAudit = func() {
			for _, line := range lines {
				up.opt.Logger.Info(line, "by", EscapeForLog(by))
			}
		}
	}
	return pos, cs, logAudit, err
}

// unlockAndNotify releases mu, and then runs the callbacks in afterUnlock.
func (up *updater) unlockAndNotify() {
	callbacks := up.afterUnlock
	up.afterUnlock = nil
	up.mu.Unlock()
	up.notifyQueues(callbacks)
}

// notifyQueues runs callbacks that were collected in afterUnlock. Most of them apply a queue's
// current settings to it. notifyMu serializes them, so the callback that runs last applies the
// latest change.
func (up *updater) notifyQueues(callbacks []func()) {
	if len(callbacks) == 0 {
		return
	}
	up.notifyMu.Lock()
	defer up.notifyMu.Unlock()
	for _, f := range callbacks {
		f()
	}
}

// administer runs change with mu held, and waits until the changes that it returns are stored.
func (up *updater) administer(ctx context.Context, change func() ([]meta.Change, error)) error {
	err := up.applyChange(ctx, change)
	if err == nil {
		up.afterCommand(ctx)
	}
	return err
}

// administerResult is administer for a change that has a result, which is the zero value after an
// error. A command must not pass its result through a variable of its own: in a cluster, change may
// still run after ctx has ended the call.
func administerResult[T any](ctx context.Context, up *updater, change func() ([]meta.Change, T, error)) (T, error) {
	var result, zero T
	if err := up.administer(ctx, func() (cs []meta.Change, err error) {
		cs, result, err = change()
		return cs, err
	}); err != nil {
		return zero, err
	}
	return result, nil
}

// applyChange is administer without the creation of state queues.
func (up *updater) applyChange(ctx context.Context, change func() ([]meta.Change, error)) error {
	done := make(chan error, 1)
	up.updateTopology(actorFrom(ctx), func(err error) { done <- err }, func() (uint64, []meta.Change, error) {
		cs, err := change()
		return 0, cs, err
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// applyChangeNoWait runs change with mu held, but does not wait until the changes are stored. A
// later call of administer waits for them too.
func (up *updater) applyChangeNoWait(ctx context.Context, change func() []meta.Change) error {
	done := make(chan error, 2)
	up.updateTopology(actorFrom(ctx), func(err error) { done <- err }, func() (uint64, []meta.Change, error) {
		cs := change()
		done <- nil
		return 0, cs, nil
	})
	return <-done
}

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

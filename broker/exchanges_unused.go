package broker

import (
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Auto-delete and if-unused spare an exchange that has delayed messages. That includes the parked ones: without a
// binding, every message is parked when it is due, so sparing only the others would merely postpone their loss.

// maxUnusedInterval is the longest pause between two checks of a deferred auto-delete.
const maxUnusedInterval = time.Minute

// replicatedCount is what the leader of a state queue has reported.
type replicatedCount struct {
	queueID  uint64 // 0 if it has not reported
	messages int
}

// countReplicated counts the delayed messages in the state queue of x. It blocks for up to leaderTimeout, so mu must
// not be held.
func (b *Broker) countReplicated(x *exchangeRef) replicatedCount {
	b.mu.RLock()
	q := x.stateQueue(delayedState)
	b.mu.RUnlock()
	if q == nil || b.Version.MixedCluster() {
		return replicatedCount{}
	}
	result := make(chan replicatedCount, 1)
	b.callQueue(q.clientQueue, queue.RequestCount, false, false, func(n, _ int, err error) {
		if err != nil {
			result <- replicatedCount{}
			return
		}
		result <- replicatedCount{q.ID(), n}
	})
	select {
	case count := <-result:
		return count
	case <-b.closing:
		return replicatedCount{}
	}
}

// checkUnused returns why x is in use, or nil. mu must be held.
func (b *Broker) checkUnused(x *exchangeRef, count replicatedCount) error {
	why, d, state := "", x.delayed(), x.stateQueue(delayedState)
	switch {
	case b.meta.HasBindings(x.name()):
	case count.messages > 0 || d != nil && d.count() > 0:
		why = ": it has delayed messages"
	case state != nil && state.ID() != count.queueID:
		why = ": its delayed messages cannot be counted until its state queue has a leader and any rolling upgrade is finished"
	default:
		return nil
	}
	return message.Errorf(message.PreconditionFailed, "exchange '%s' in vhost '%s' in use%s",
		x.def.Name, x.def.VHost, why)
}

// autoDeleteExchange deletes an exchange that has lost its last binding, now or once it has no delayed messages. Like
// the deferred auto-delete of a queue, that wait ends with the process. mu must be held.
func (b *Broker) autoDeleteExchange(x *exchangeRef) []meta.Change {
	if b.checkUnused(x, replicatedCount{}) == nil {
		return b.dropExchange(x)
	}
	x.deferral++
	deferral := x.deferral
	b.updates.onCommit(func() {
		b.scheduler.spawn(func() {
			for pause := retryInterval; !b.tryAutoDelete(x, deferral) && sleep(b.opt.Clock, pause, b.closing); {
				pause = min(2*pause, maxUnusedInterval)
			}
		})
	})
	return nil
}

// tryAutoDelete returns true if x is deleted, or no longer has to be.
func (b *Broker) tryAutoDelete(x *exchangeRef, deferral uint64) bool {
	isOver := func() bool { return x.deferral != deferral || x.deleted.Load() || b.meta.HasBindings(x.name()) }
	count := b.countReplicated(x)
	b.mu.RLock()
	over, inUse := isOver(), b.checkUnused(x, count) != nil
	b.mu.RUnlock()
	if over || inUse || b.isClosing() { // without taking the cluster's write lock
		return over
	}
	done := make(chan error, 1)
	b.updates.updateTopology(internalUser, func(err error) { done <- err }, func() (uint64, []meta.Change, error) {
		if isOver() {
			return 0, nil, nil
		}
		if err := b.checkUnused(x, count); err != nil {
			return 0, nil, err
		}
		return 0, b.dropExchange(x), nil
	})
	select {
	case err := <-done:
		return err == nil
	case <-b.closing:
		return false
	}
}

package broker

import (
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// The leader of a state queue is its only consumer, just as an exchange is the only consumer of its
// backing queue. It receives every record, acknowledges the records that it no longer needs, and
// rejects the messages that it wants forwarded. A rejected message takes the path of a
// dead letter (see deadletter_replicated.go), so it stays in the state queue until
// its targets have stored it. A new leader rebuilds its in-memory state from the records.

// stateLeader is the logic of an exchange while this node leads the exchange's state queue. The
// methods of its queue.Sink run under the queue's mutex.
type stateLeader interface {
	queue.Sink
	// step adds the work that is due to a batch for the state queue. Only Broker.runTasks calls it.
	step(batch *queue.Batch)
	adjustForSuspend(d time.Duration)
	// close stops the timers when the leadership ends.
	close()
}

// firstLeaderDeliveryID is where the delivery ids of a state queue's leader start. The ids of a
// backing queue are lower.
const firstLeaderDeliveryID = 1 << 39

// stateOptions returns the options with which the leader runs a state queue. Records are not valid
// AMQP properties, so the queue must have no feature that reads or adds a header.
func stateOptions(o queue.Options) queue.Options {
	o.Arguments, o.DeliveryLimit, o.DefaultPriority = queue.Arguments{}, 0, 0
	// Any value works; it makes a rejected record reach Broker.buildDeadLetter.
	o.Arguments.DeadLetterExchange = new("")
	return o
}

// startLeader starts the logic of the exchange if q is a state queue. The caller must hold no lock.
func (ls *leaderScheduler) startLeader(q *queue.Queue) {
	if ls.state.kind == "" {
		return
	}
	b, s := ls.b, &backingQueue{Queue: q}
	b.mu.RLock()
	x := b.exchangesByID[ls.state.exchange]
	b.mu.RUnlock()
	if x == nil { // the queue is an orphan and will be deleted
		return
	}
	leader := b.newStateLeader(ls.state.kind, x.def, s, func() { ls.ScheduleTasks(q) })
	if leader == nil {
		return
	}
	c, err := q.Attach(queue.ConsumerOptions{Sink: leader, Unlogged: true})
	if err != nil { // the queue is deleted
		return
	}
	s.consumer = c
	// The HTTP API cancels delayed messages by delivery id, so an id of an earlier leadership must
	// not match.
	if last := ls.replicated.lastBacking.Swap(s); last != nil {
		s.firstID = last.firstID + uint64(last.delivered.Load())
	}
	c.ResumeAfterID(firstLeaderDeliveryID + s.firstID)
	c.Start()
	if ls.leader.Store(&leader); ls.hasEnded() {
		leader.close()
	}
}

// newStateLeader returns the logic for a kind of state, or nil if this version does not know the
// kind. wake asks for a call of step.
func (b *Broker) newStateLeader(kind stateKind, def *meta.Exchange, s *backingQueue, wake func()) stateLeader {
	switch kind {
	case delayedState:
		return b.newDelayedLeader(s, wake)
	case dedupState:
		return b.newDedupLeader(def, s, wake)
	case recentHistoryState:
		return &recentHistoryLeader{b: b, backing: s, wake: wake, history: newRecentHistory(def.Arguments)}
	}
	return nil
}

// stateLeader returns the logic that runs on a state queue, or nil for any other queue.
func (ls *leaderScheduler) stateLeader() stateLeader {
	if l := ls.leader.Load(); l != nil {
		return *l
	}
	return nil
}

// stepLeader does the work that is due on a state queue.
func (ls *leaderScheduler) stepLeader() {
	if l := ls.stateLeader(); l != nil {
		ls.runIfLeader(func() {
			batch := queue.NewBatch()
			l.step(batch)
			batch.Commit(nil) // to the queue's own log
		})
	}
}

// routeForwarded is Broker.buildDeadLetter for a message that the leader of a state queue has
// rejected. The message is parked while a queue is full. If it matches no binding, a delayed message is parked too,
// whereas one from a deduplication exchange is dropped like any unroutable publish.
func (b *Broker) routeForwarded(rt *router, key stateKey, task *queue.Task) (*queue.Message, []*queue.Queue) {
	b.mu.RLock()
	x := b.exchangesByID[key.exchange]
	b.mu.RUnlock()
	var m queue.Message
	var ok bool
	switch {
	case x == nil:
	case key.kind == delayedState:
		m, ok = b.routeDelayed(rt, x, task, true)
	case key.kind == dedupState:
		m, ok = b.routeUnique(rt, x, task)
	}
	if task.Parks = key.kind == delayedState; !ok {
		return nil, nil
	}
	targets := rt.remainingTargets(rt.queues, task)
	task.Parks = task.Parks || len(targets) > 0
	m.Kept = task.Parks
	return &m, targets
}

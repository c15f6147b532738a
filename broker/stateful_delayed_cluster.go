package broker

import (
	"time"

	"github.com/leveretmq/leveret/queue"
)

// delayedLeader is the stateLeader of an exchange that delays messages. It treats the state queue
// as a standalone node treats its backing queue.
type delayedLeader struct {
	*delayedSink
	state *delayed // the same object as delayedSink
}

func (b *Broker) newDelayedLeader(s *backingQueue, wake func()) delayedLeader {
	d := &delayed{backing: s, wake: wake}
	d.clock.start(b.opt.Clock)
	return delayedLeader{(*delayedSink)(d), d}
}

func (l delayedLeader) step(batch *queue.Batch)          { l.state.rejectDue(batch, false) }
func (l delayedLeader) adjustForSuspend(t time.Duration) { l.state.adjustForSuspend(t) }
func (l delayedLeader) close()                           { l.state.close() }

// leaderDelayed returns the delayed messages in the exchange's state queue if this node is its
// leader, else nil. mu must be held.
func (x *exchangeRef) leaderDelayed() *delayed {
	if ref := x.stateQueue(delayedState); ref != nil {
		if q := ref.localQueue(); q != nil {
			if l, ok := leaderSchedulerOf(q).stateLeader().(delayedLeader); ok {
				return l.state
			}
		}
	}
	return nil
}

// localDelayed returns the stores on this node in which the exchange's delayed messages wait. The
// result is nil only if the exchange does not delay messages. mu must be held.
func (x *exchangeRef) localDelayed() (all []*delayed) {
	if x.stateQueue(delayedState) != nil { // the state queue outlives the policy that enabled the delay
		all = []*delayed{}
	}
	if d := x.delayed(); d != nil {
		all = append(all, d)
	}
	if d := x.leaderDelayed(); d != nil {
		all = append(all, d)
	}
	return all
}

// countDelayed returns how many messages wait in the given stores. It takes the mutexes of their
// queues.
func countDelayed(all []*delayed) (n int) {
	for _, d := range all {
		n += d.count()
	}
	return n
}

// migrate schedules Broker.runTasks to move the messages from the backing queue into the state
// queue; see moveDelayed.
func (d *delayed) migrate(*Broker, *queue.Queue) {
	if d.count() > 0 {
		d.backing.Parked().Retry()
		d.wake()
	}
}

// moveDelayed adds the move of a message from the backing queue into the state queue to the batch.
// The local copy is removed only once a majority has synced the message.
func moveDelayed(batch *queue.Batch, from, to *queue.Queue, task *queue.Task) {
	batch.Publish(queue.Message{Content: task.Content, Persistent: true, TTL: -1}, []*queue.Queue{to})
	batch.FinishDeadLetterIfAccepted(from, task, true)
}

// LocalDelayedMessages returns one entry for each exchange with delayed messages that only this
// node stores. It may be called after Close.
func (b *Broker) LocalDelayedMessages() (all []QueueLoss) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, x := range b.exchangesByID {
		if d := x.delayed(); d != nil {
			s := d.backing.Stats()
			if n := s.Ready + s.Unacked + s.Leaving; n > 0 {
				all = append(all, x.delayedLoss(n))
			}
		}
	}
	return SortLosses(all)
}

// UnreplicatedDelayedMessages returns one entry for each exchange that delays messages and has no
// state queue, as just after a promotion. Any node may have the only copy of some of those
// messages, so the count is unknown.
func (b *Broker) UnreplicatedDelayedMessages() (all []QueueLoss) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, x := range b.exchangesByID {
		if x.delayed() != nil && !x.deleted.Load() && x.stateQueue(delayedState) == nil {
			all = append(all, x.delayedLoss(-1))
		}
	}
	return SortLosses(all)
}

func (x *exchangeRef) delayedLoss(messages int) QueueLoss {
	return QueueLoss{ID: x.def.ID, VHost: x.def.VHost, Name: "delayed messages of exchange '" + x.def.Name + "'",
		Messages: messages}
}

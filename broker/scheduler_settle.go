package broker

import (
	"maps"
	"slices"
)

// maxSettleRounds limits the rounds of Settle, in case clients keep giving the broker new work.
const maxSettleRounds = 30

// Settle waits until the broker has finished all scheduled background work, and any work that
// results from it: dead letters, deletions, body reads, events, and redrives up to their next
// pause. It is for tests that use a fake clock. done counts this work since startup, so an
// unchanged value means that there was none.
//
// A client can receive a delivery before the queue's dispatch pass has ended, and the queue sets
// its timer only at the end of the pass. Settle therefore first waits for the passes in progress.
// Passes that start later are part of the background work.
func (b *Broker) Settle() (done uint64) {
	b.mu.RLock()
	all := slices.AppendSeq(b.leaderQueues(), maps.Values(b.queuesByID))
	b.mu.RUnlock()
	for _, q := range all {
		q.WaitForPass()
	}
	s := b.scheduler
	for range maxSettleRounds {
		now := b.Redrives.waitIdle() + s.tasks.waitIdle() + s.pages.waitIdle() + b.events.waitIdle()
		if now == done {
			break
		}
		done = now
	}
	return done
}

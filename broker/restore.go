package broker

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// The methods in this file implement persistence.Owner. At startup, the log replays its records
// into the queues. Later, the cleaner asks which records are still needed.

// queueOfGroup returns the queue of a log group, or nil. The group number is the queue's id.
func (b *Broker) queueOfGroup(id uint64) *queue.Queue {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.queuesByID[id]
}

// queueForReplay is queueOfGroup for log replay. If the queue does not exist, it was deleted or its
// declare was never stored. The id is then reserved, because a new queue with that id would inherit
// the old queue's messages.
func (b *Broker) queueForReplay(id uint64) *queue.Queue {
	if q := b.queueOfGroup(id); q != nil {
		return q
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if d := b.recoverDelayed(id); d != nil {
		return d.backing.Queue
	}
	b.meta.ObserveID(id)
	return nil
}

// HasQueueID reports whether a queue with the given id exists. If not, it keeps the id from being
// assigned to a new queue.
func (b *Broker) HasQueueID(id uint64) bool { return b.queueForReplay(id) != nil }

// ReplayRecord passes a message from the log to its queue. It returns false if the queue does not
// exist.
func (b *Broker) ReplayRecord(pos uint64, size uint32, flags uint8, group, index uint64, attr []byte) bool {
	q := b.queueForReplay(group)
	if q == nil {
		b.noteOrphan(group, index+queue.MessageCount(attr)-1) // a stream's batch takes many numbers
		return false
	}
	q.Restore(pos, size, flags, index, attr)
	return true
}

// ReplaySettle tells a queue that a range of its messages was settled.
func (b *Broker) ReplaySettle(group, from, to uint64) {
	if q := b.queueForReplay(group); q != nil {
		q.RestoreSettled(from, to)
	}
}

// Control passes a control record from the log to its queue.
func (b *Broker) Control(kind uint8, group, x, y uint64) {
	if q := b.queueForReplay(group); q != nil {
		q.RestoreControl(kind, x, y)
	} else if kind == queue.ControlTombstone {
		b.forgetOrphans(group)
	}
}

// VisitLive visits the log records that queues still need.
func (b *Broker) VisitLive(visit func(pos uint64, size uint32)) {
	b.mu.RLock()
	all := slices.Collect(maps.Values(b.queuesByID))
	b.mu.RUnlock()
	for _, q := range all {
		q.VisitLive(visit)
	}
}

// Relocate asks the queues of a record which of them still need it, and calls move to rewrite the
// record for those queues.
func (b *Broker) Relocate(pos uint64, refs []uint64, move func(live []uint64) uint64) {
	var buf [16]*queue.Queue // avoids an allocation for every record of a segment
	qs := buf[:0]
	for i := 0; i < len(refs); i += 2 {
		qs = append(qs, b.queueOfGroup(refs[i]))
	}
	queue.Relocate(qs, pos, refs, move)
}

// FinishRestore is called once the whole log is replayed, and lets the queues start delivering.
// clean is true if the previous shutdown was clean.
func (b *Broker) FinishRestore(clean bool) {
	// No dead letter may reach a queue before its FinishRestore, because all its messages count as ready until then.
	b.scheduler.tasks.setPaused(true)
	defer b.scheduler.tasks.setPaused(false)
	b.mu.RLock() // copy the maps, because no queue may be locked under mu
	queues, exchanges := slices.Collect(maps.Values(b.queuesByID)), slices.Collect(maps.Values(b.exchangesByID))
	for _, v := range b.vhosts {
		for _, q := range v.queues {
			if q.localQueue() != nil {
				b.commits.deletions.inherit(b, q)
			}
		}
	}
	b.mu.RUnlock()
	for _, q := range queues {
		if !q.Options().Exclusive { // a transient queue can have records too; see cluster_promote.go
			q.FinishRestore(clean)
		}
	}
	for _, x := range exchanges {
		for _, s := range x.stateful() {
			if backing := s.backingQueue(); backing != nil {
				backing.consumer.Resume()
			}
			s.finishRestore()
		}
	}
	b.warnAboutInvalidIDs()
	b.warnAboutIgnoredWorkSettings()
	b.scheduler.start()
}

// warnAboutInvalidIDs logs the queues whose log records cannot always be distinguished from those
// of another queue; see meta.HasMarkerBits.
func (b *Broker) warnAboutInvalidIDs() {
	var marked []meta.Name
	b.mu.RLock()
	for name, q := range b.meta.Queues {
		if meta.HasMarkerBits(q.ID) {
			marked = append(marked, name)
		}
	}
	b.mu.RUnlock()
	for _, q := range marked {
		b.opt.Logger.Warn("an earlier build gave this queue an invalid id, so a restart can redeliver or lose its messages; "+
			"when all nodes are upgraded, drain the queue, delete it and declare it again",
			"vhost", q.VHost, "queue", q.Name)
	}
}

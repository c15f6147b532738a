package broker

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/upgrade"
	"github.com/leveretmq/leveret/queue"
)

// Recovery implements persistence.Owner. At startup, the log replays its records into the queues. Later, the cleaner
// asks which records are still needed.
type Recovery struct {
	*topology
	opt            *Options
	recoverDelayed func(id uint64) *delayed // see Broker.recoverDelayed

	// mu guards the following fields.
	orphans  map[uint64]orphanIndexes // by the id of a queue that was unknown at startup
	dataLost bool                     // see NoteDataLoss
}

// queueOfGroup returns the queue of a log group, or nil. The group number is the queue's id.
func (rc *Recovery) queueOfGroup(id uint64) *queue.Queue {
	rc.mu.RLock()
	defer rc.mu.RUnlock()
	return rc.queuesByID[id]
}

// queueForReplay is queueOfGroup for log replay. If the queue does not exist, it was deleted or its
// declare was never stored. The id is then reserved, because a new queue with that id would inherit
// the old queue's messages.
func (rc *Recovery) queueForReplay(id uint64) *queue.Queue {
	if q := rc.queueOfGroup(id); q != nil {
		return q
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if d := rc.recoverDelayed(id); d != nil {
		return d.backing.Queue
	}
	rc.meta.ObserveID(id)
	return nil
}

// HasQueueID reports whether a queue with the given id exists. If not, it keeps the id from being
// assigned to a new queue.
func (rc *Recovery) HasQueueID(id uint64) bool { return rc.queueForReplay(id) != nil }

// ReplayRecord passes a message from the log to its queue. It returns false if the queue does not
// exist.
func (rc *Recovery) ReplayRecord(pos uint64, size uint32, flags uint8, group, index uint64, attr []byte) bool {
	q := rc.queueForReplay(group)
	if q == nil {
		rc.noteOrphan(group, index+queue.MessageCount(attr)-1, attr) // a stream's batch takes many numbers
		return false
	}
	q.Restore(pos, size, flags, index, attr)
	return true
}

// ReplaySettle tells a queue that a range of its messages was settled.
func (rc *Recovery) ReplaySettle(group, from, to uint64) {
	if q := rc.queueForReplay(group); q != nil {
		q.RestoreSettled(from, to)
	}
}

// Control passes a control record from the log to its queue.
func (rc *Recovery) Control(kind uint8, group, x, y uint64) {
	if q := rc.queueForReplay(group); q != nil {
		q.RestoreControl(kind, x, y)
	} else if kind == queue.ControlTombstone {
		rc.forgetOrphans(group)
	}
}

// VisitLive visits the log records that queues still need.
func (rc *Recovery) VisitLive(visit func(pos uint64, size uint32)) {
	rc.mu.RLock()
	all := slices.Collect(maps.Values(rc.queuesByID))
	rc.mu.RUnlock()
	for _, q := range all {
		q.VisitLive(visit)
	}
}

// Relocate asks the queues of a record which of them still need it, and calls move to rewrite the
// record for those queues.
func (rc *Recovery) Relocate(pos uint64, refs []uint64, move func(live []uint64) uint64) {
	var buf [16]*queue.Queue // avoids an allocation for every record of a segment
	qs := buf[:0]
	for i := 0; i < len(refs); i += 2 {
		qs = append(qs, rc.queueOfGroup(refs[i]))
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
		if !q.Options().Exclusive { // a transient queue can have records too; see cluster_membership.go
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
	b.Losses.replayed.Store(true)
	b.mu.RLock()
	upgrade.WarnAboutIDs(b.meta, b.opt.Logger)
	b.mu.RUnlock()
	b.scheduler.start()
}

// A cluster node can log messages of a new queue and crash before it has stored the queue's
// definition. At the next startup, those records are orphans, which the log keeps, and the
// definition arrives from the cluster later. The queue must not reuse their sequence numbers: a
// later startup would mistake a confirmed message for a copy of an orphan.

// maxSequence bounds the indexes of messages; higher indexes are deduplication keys and stream
// offsets.
const maxSequence = 1 << 62

// orphanIndexes holds the highest log indexes among the orphans of a queue.
type orphanIndexes struct {
	message, other  uint64
	hasTransactions bool
}

// NoteDataLoss reports during startup that this node has lost data. Orphans may then be confirmed
// messages whose definition was lost.
func (rc *Recovery) NoteDataLoss() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.dataLost = true
}

// noteOrphan records that the log has a record of an unknown queue.
func (rc *Recovery) noteOrphan(id, index uint64, attr []byte) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.orphans == nil {
		rc.orphans = map[uint64]orphanIndexes{}
	}
	last := rc.orphans[id]
	if index < maxSequence {
		last.message = max(last.message, index)
	} else {
		last.other = max(last.other, index)
	}
	if _, ok := queue.StreamOutcome(attr); ok {
		last.hasTransactions = true
	}
	rc.orphans[id] = last
}

// forgetOrphans is called when the log records that an unknown queue was deleted.
func (rc *Recovery) forgetOrphans(id uint64) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	delete(rc.orphans, id)
}

// skipOrphans lets a new, unshared queue continue after the orphans that have its id. mu must be
// held.
func (rc *Recovery) skipOrphans(q *queue.Queue) {
	o := q.Options()
	switch last, found := rc.orphans[o.ID]; {
	case found && rc.dataLost && q.IsStream(): // its next flush would cut the orphans from the log
		if q.AwaitReplay(last.other); last.hasTransactions {
			q.StreamStore().RestoreOutcomes(nil, 0) // its readers wait, because any record may be aborted
		}
		rc.opt.Logger.Error("stream refuses publishes, because its definition was missing at startup; "+
			"restart this node to recover its messages", "vhost", o.VHost, "stream", o.Name)
	case last.message > 0:
		q.RestoreSettled(last.message, last.message)
		q.FinishRestore(true)
	}
}

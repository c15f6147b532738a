package broker

import "github.com/leveretmq/leveret/queue"

// A cluster node can log messages of a new queue and crash before it has stored the queue's
// definition. At the next startup, those records are orphans, which the log keeps, and the
// definition arrives from the cluster later. The queue must not reuse their sequence numbers: a
// later startup would mistake a confirmed message for a copy of an orphan.

// maxSequence bounds the indexes of messages; higher indexes are deduplication keys and stream
// offsets.
const maxSequence = 1 << 62

// orphanIndexes holds the highest log indexes among the orphans of a queue.
type orphanIndexes struct{ message, other uint64 }

// NoteDataLoss reports during startup that this node has lost data. Orphans may then be confirmed
// messages whose definition was lost.
func (rc *Recovery) NoteDataLoss() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.dataLost = true
}

// noteOrphan records that the log has a record of an unknown queue.
func (rc *Recovery) noteOrphan(id, index uint64) {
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
		q.AwaitReplay(last.other)
		rc.opt.Logger.Error("stream refuses publishes, because its definition was missing at startup; "+
			"restart this node to recover its messages", "vhost", o.VHost, "stream", o.Name)
	case last.message > 0:
		q.RestoreSettled(last.message, last.message)
		q.FinishRestore(true)
	}
}

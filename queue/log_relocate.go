package queue

import "sync"

// VisitLive calls visit with the position and size of every log record that the queue still
// references.
func (q *Queue) VisitLive(visit func(pos uint64, size uint32)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for seq, e := q.state.index.nextLive(1); e != nil; seq, e = q.state.index.nextLive(seq + 1) {
		if inLog(e.loc) {
			visit(e.loc, e.size)
		}
	}
	q.keys.visitLive(visit)
	for _, r := range q.aux.records() {
		visit(r.loc, r.size)
	}
	for _, r := range q.annotations.logged() {
		visit(r.loc, r.size)
	}
	if q.stream != nil {
		q.stream.visitLive(visit)
	}
}

// Relocate is called when the log wants to reclaim the space of the record at pos. refs holds the
// record's pairs of queue ID and sequence number, and qs[i] is the queue of pair i, or nil if that
// queue is deleted.
//
// If any queue still references the record, Relocate calls move once with the live pairs, while the
// queues are locked. move must copy the record and return the new position, or return pos to leave
// it in place.
func Relocate(qs []*Queue, pos uint64, refs []uint64, move func(live []uint64) uint64) {
	var lockBuf [16]*Queue
	lockOrder := sortedQueues(append(lockBuf[:0], qs...))
	for _, q := range lockOrder {
		q.mu.Lock()
	}
	buf := liveRefsPool.Get().(*[]uint64)
	live := (*buf)[:0]
	for i, q := range qs {
		if q != nil && q.entryAt(pos, refs[2*i+1]) != nil {
			live = append(live, refs[2*i], refs[2*i+1])
		}
	}
	if len(live) > 0 {
		to := move(live)
		for i, q := range qs {
			if q != nil {
				if e := q.entryAt(pos, refs[2*i+1]); e != nil {
					if to != pos { // otherwise move did not copy the record
						q.rewriteControl(refs[2*i+1], e)
					}
					e.loc = to
				}
			}
		}
	}
	for _, q := range lockOrder {
		q.mu.Unlock()
	}
	*buf = live
	liveRefsPool.Put(buf)
}

// liveRefsPool pools the slices that Relocate passes to move, because Relocate runs for every
// record of a segment.
var liveRefsPool = sync.Pool{New: func() any { return new([]uint64) }}

// rewriteControl writes the control records for a relocated record again. They must follow that
// record, which has just been copied to the end of the log.
func (q *Queue) rewriteControl(seq uint64, e *entry) {
	if q.stream != nil {
		rewriteOldOffset(q, seq)
		return
	}
	if seq >= auxIndexBase {
		return
	}
	why := q.Parked().loggedCause(seq)
	if e.meta&(metaRequeued|metaSentLogged) == 0 && why == 0 {
		return
	}
	a := q.opt.Log.Begin()
	if why != 0 {
		a.Control(ControlDeadLettered, q.opt.ID, seq, why)
	}
	if e.meta&metaRequeued != 0 {
		q.appendRequeue(a, q.opt.Clock.Now(), seq)
	}
	if e.meta&metaSentLogged != 0 {
		a.Control(ControlDelivered, q.opt.ID, seq, 0)
	}
	a.Commit()
}

// entryAt returns the entry with log index seq if its record is at pos, and nil otherwise. The
// entry may be that of a message, a deduplication key, annotations, an auxiliary record or a state record.
func (q *Queue) entryAt(pos, seq uint64) *entry {
	e := q.state.index.entry(seq)
	switch {
	case q.stream != nil:
		e = q.stream.entryOf(seq)
	case seq >= auxIndexBase && q.annotations.entryOf(seq) != nil:
		e = q.annotations.entryOf(seq)
	case seq >= auxIndexBase && q.aux.records()[seq] != nil:
		e = &q.aux.records()[seq].entry
	case seq >= auxIndexBase && !q.closed:
		e = q.keys.find(seq - auxIndexBase)
	}
	if e != nil && e.loc == pos {
		return e
	}
	return nil
}

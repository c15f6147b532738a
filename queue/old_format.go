package queue

// This file reads the log records that only data format 2 has. Only recovery and the log's cleaner call it.
//
// That format stored the offset of a stream's consumer in two parts. A record with an index from auxIndexBase up to
// StreamStateBase has the consumer tag, and control records have the values. Recovery replaces it with a state record.
const (
	attrOldTag       = 6 // 1 byte length, the tag; the only field of its attribute
	controlOldOffset = 7 // the tracked offset with index x points to message y
)

// oldOffsetKey returns the key of the tracked offset whose record has this attribute.
func oldOffsetKey(attr []byte) stateKey {
	if len(attr) < 2 || attr[0] != attrOldTag || len(attr) < 2+int(attr[1]) {
		return stateKey{kind: stateTag}
	}
	return stateKey{stateTag, string(attr[2 : 2+int(attr[1])])}
}

// restoreOldOffset replays a controlOldOffset. seq is the sequence number to resume at.
func restoreOldOffset(q *Queue, index, seq uint64) {
	if q.stream == nil {
		return
	}
	if r := q.stream.table.byIndex[index]; r != nil && seq > 0 {
		r.value = max(r.value, seq-1)
	}
}

// rewriteOldOffset is rewriteControl for a record of a stream. It writes only if recovery has not replaced a tracked
// offset yet.
func rewriteOldOffset(q *Queue, index uint64) {
	if r := q.stream.table.byIndex[index]; r != nil && index < StreamStateBase {
		a := q.opt.Log.Begin()
		a.Control(controlOldOffset, q.opt.ID, index, r.value+1)
		a.Commit()
	}
}

// convertOldOffset marks a restored tracked offset for rewriting.
func (t *stateTable) convertOldOffset(r *stateRecord) {
	if r.value > 0 {
		t.add(r)
	} else { // the consumer never acknowledged a message
		r.evicted = true
	}
	t.markDirty(r)
}

// logMissingKeys writes a record for each deduplication key in the window that was stored only with its message.
func logMissingKeys(q *Queue, w *workspace, restored map[uint64]*entry) (added []keyRecord) {
	if d := q.state.dedup; d != nil {
		for i := range d.window.n {
			if s := d.window.at(i); restored[s.seq] == nil {
				added = append(added, keyRecord{s.seq, q.logWindowKey(w, s)})
			}
		}
	}
	return added
}

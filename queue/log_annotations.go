package queue

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// A message's record never changes, because replicas that catch up compare only which indexes they
// have. The annotations that consumers add to a message therefore get a record of their own, and
// each change stores a new record and settles the old one in the same append.
//
// Each such record uses up a sequence number, and its index is auxIndexBase plus that number. No
// message has the number, so no key record has the index, and Raft, snapshots and the cleaner
// need not tell annotation records from other records.
//
// The queue keeps the annotations in memory, so that a delivery needs no second read.

// MaxQueueAnnotationBytes limits the memory that the annotations of one queue take, and with it the
// data that a new leader must read.
const MaxQueueAnnotationBytes = 64 << 20

// annotationOverhead is the approximate memory of an annotationRecord and its two map entries.
const annotationOverhead = 128

var errAnnotationLimit = fmt.Errorf("consumers may add at most %d KiB to a message and %d MiB to a queue",
	MaxAnnotationBytes>>10, MaxQueueAnnotationBytes>>20)

// annotationRecord holds all annotations that consumers have added to message seq.
type annotationRecord struct {
	entry          // the log record; loc is 0 if there is none
	seq     uint64 // of the message
	index   uint64 // of the log record; 0 if there is none
	encoded []byte // an AMQP 1.0 map; never modified, so it can be used without the mutex
	dirty   bool   // listed in annotationTable.dirty
}

// annotationTable holds the annotations of one queue. Until FinishRestore, it has only byIndex.
type annotationTable struct {
	bySeq   map[uint64]*annotationRecord
	byIndex map[uint64]*annotationRecord
	dirty   []*annotationRecord // changed by the current batch
	bytes   int                 // counted against MaxQueueAnnotationBytes
	// reportedAt is when dropped annotations were last reported, or the zero time.
	reportedAt time.Time
}

// needAnnotations returns the queue's annotations. They are allocated on first use, because few
// queues have any.
func (q *Queue) needAnnotations() *annotationTable {
	if q.annotations == nil {
		q.annotations = new(annotationTable)
	}
	t := q.annotations
	if t.bySeq == nil {
		t.bySeq, t.byIndex = map[uint64]*annotationRecord{}, map[uint64]*annotationRecord{}
	}
	return t
}

// of returns the encoded annotations of message seq, or nil. t may be nil.
func (t *annotationTable) of(seq uint64) []byte {
	if t == nil || t.bySeq[seq] == nil {
		return nil
	}
	return t.bySeq[seq].encoded
}

// entryOf returns the entry of the log record with the given index, or nil. t may be nil.
func (t *annotationTable) entryOf(index uint64) *entry {
	if t == nil || t.byIndex[index] == nil {
		return nil
	}
	return &t.byIndex[index].entry
}

// logged returns the records that are in the log, oldest first. t may be nil.
func (t *annotationTable) logged() []*annotationRecord {
	if t == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(t.byIndex), func(a, b *annotationRecord) int {
		return cmp.Compare(a.index, b.index)
	})
}

// annotationCost returns what encoded annotations count against MaxQueueAnnotationBytes.
func annotationCost(encoded []byte) int {
	if encoded == nil {
		return 0
	}
	return len(encoded) + annotationOverhead
}

// addAnnotations merges the map added into the annotations of message seq. It returns false and
// changes nothing if the result would exceed a limit. storeAnnotations logs the change.
func (q *Queue) addAnnotations(seq uint64, added amqp10.Value) bool {
	t := q.needAnnotations()
	old := t.of(seq)
	earlier, _, _ := amqp10.Cut(old) // null if there are none
	merged := slices.Clone(amqp10.AppendMergedMap(nil, earlier, added))
	growth := annotationCost(merged) - annotationCost(old)
	if len(merged) > MaxAnnotationBytes || growth > 0 && t.bytes+growth > MaxQueueAnnotationBytes {
		return false
	}
	if slices.Equal(merged, old) {
		return true
	}
	r := t.bySeq[seq]
	if r == nil {
		r = &annotationRecord{seq: seq}
		t.bySeq[seq] = r
	}
	r.encoded, t.bytes = merged, t.bytes+growth
	if q.state.index.entry(seq).meta&metaPersistent != 0 && !r.dirty {
		r.dirty, t.dirty = true, append(t.dirty, r)
	}
	return true
}

// emptyRoute is an empty exchange name and an empty routing key.
var emptyRoute = []byte{0, 0}

// storeAnnotations adds a record to the append for each message whose annotations the batch has
// changed and that is still in q.
func (b *Batch) storeAnnotations(q *Queue) {
	t := q.annotations
	if t == nil {
		return
	}
	for _, r := range t.dirty {
		if t.bySeq[r.seq] != r {
			continue
		}
		q.settleAnnotationRecord(&b.workspace, r)
		x := &q.state.index
		r.index = auxIndexBase + x.tail
		x.raiseTail(x.tail + 1)
		c := Content{Route: emptyRoute, Body: r.encoded}
		r.entry, r.dirty, t.byIndex[r.index] = entry{loc: locStored, size: uint32(c.payloadSize())}, false, r
		rel := b.append().Store([]uint64{q.opt.ID, r.index}, 0, r.attribute(), c.Route, nil, c.Body)
		b.stored = append(b.stored, storedEntry{&r.entry, rel})
	}
	t.dirty = nil
}

// attribute returns the encoded attribute of the log record.
func (r *annotationRecord) attribute() []byte {
	return binary.LittleEndian.AppendUint64([]byte{attrAnnotated}, r.seq)
}

// settleAnnotationRecord removes the log record of r, if it has one.
func (q *Queue) settleAnnotationRecord(w *workspace, r *annotationRecord) {
	if r.index != 0 {
		w.append().Release(r.loc, r.size)
		w.append().Control(ControlSettle, q.opt.ID, r.index, r.index)
		delete(q.annotations.byIndex, r.index)
	}
}

// dropAnnotations removes the annotations of a message that has left the queue.
func (q *Queue) dropAnnotations(w *workspace, seq uint64) {
	t := q.annotations
	r := t.bySeq[seq]
	if r == nil {
		return
	}
	q.settleAnnotationRecord(w, r)
	delete(t.bySeq, seq)
	if t.bytes -= annotationCost(r.encoded); len(t.bySeq)+len(t.byIndex) == 0 {
		t.bySeq, t.byIndex = nil, nil // maps never shrink
	}
}

// annotationReportInterval is the least time between two reports of dropped annotations.
const annotationReportInterval = time.Minute

// reportDroppedAnnotations asks the broker to log that annotations of message seq were dropped.
func (q *Queue) reportDroppedAnnotations(w *workspace, seq uint64, cause error) {
	q.now(w)
	if t := q.needAnnotations(); t.reportedAt.IsZero() || w.now.Sub(t.reportedAt) >= annotationReportInterval {
		t.reportedAt = w.now
		q.tasks.annotations = &Task{Kind: TaskReportAnnotations, Seq: seq, Err: cause}
	}
}

// restoreAnnotationRecord is Restore for an annotation record. It returns false for any other
// record.
func (q *Queue) restoreAnnotationRecord(index uint64, e entry, attr []byte) bool {
	if len(attr) < 9 || attr[0] != attrAnnotated {
		return false
	}
	q.needAnnotations().byIndex[index] = &annotationRecord{entry: e, index: index,
		seq: binary.LittleEndian.Uint64(attr[1:])}
	q.state.index.raiseTail(index - auxIndexBase + 1)
	return true
}

// restoreSettledAnnotations is RestoreSettled for an annotation record, which is settled alone.
func (q *Queue) restoreSettledAnnotations(index uint64) {
	if q.annotations != nil {
		delete(q.annotations.byIndex, index)
	}
	q.state.index.raiseTail(index - auxIndexBase + 1)
}

// finishAnnotationRestore reads the restored annotations. It must precede doRecover, which may
// remove or deliver their messages. The mutex keeps the cleaner from moving the records meanwhile.
func (q *Queue) finishAnnotationRestore(w *workspace) {
	t, records := q.annotations, q.annotations.logged()
	q.readAnnotations(w, records)
	for _, r := range slices.Backward(records) {
		// A salvaged log or an interrupted snapshot can leave a record that has no use.
		if t.bySeq[r.seq] != nil || q.state.index.entry(r.seq) == nil {
			q.settleAnnotationRecord(w, r)
			continue
		}
		t.bySeq[r.seq] = r
		t.bytes += annotationCost(r.encoded)
	}
}

// readAnnotations fills in the annotations of the records that can be read, and reports the others.
// Those stay in the log, because the next startup or leader may be able to read them.
func (q *Queue) readAnnotations(w *workspace, records []*annotationRecord) {
	if len(records) == 0 {
		return
	}
	records = slices.SortedFunc(slices.Values(records), func(a, b *annotationRecord) int {
		return cmp.Compare(a.loc, b.loc)
	})
	locs, sizes := make([]uint64, len(records)), make([]uint32, len(records))
	for i, r := range records {
		locs[i], sizes[i] = r.loc, r.size
	}
	// The error can be ignored, because the individual reads below report it again.
	_ = q.opt.Log.ReadBatch(locs, sizes, nil, func(i int, payload []byte) {
		records[i].encoded = slices.Clone(parseContent(payload).Body)
	})
	for _, r := range records {
		if r.encoded != nil {
			continue
		}
		if payload, err := q.opt.Log.Read(r.loc, r.size, nil); err != nil {
			q.reportDroppedAnnotations(w, r.seq, err)
		} else {
			r.encoded = parseContent(payload).Body
		}
	}
}

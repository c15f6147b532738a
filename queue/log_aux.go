package queue

import (
	"iter"
	"maps"
	"slices"
)

// An auxiliary record has no payload, and keeps a small value of the queue in its attribute. Like an annotation
// record, it uses up a sequence number and never changes: one append stores the new record and settles the old one.

// auxValue is the contents of an auxiliary record: a bucketState or a *producerEpoch.
type auxValue interface {
	attribute(q *Queue, w *workspace) []byte
}

// auxRecord is the log record of an auxValue.
type auxRecord struct {
	entry
	index uint64
	value auxValue
}

// auxState holds a queue's auxiliary records, and its producers, for which Queue has no room.
type auxState struct {
	byIndex     map[uint64]*auxRecord
	uncommitted []*auxRecord // their locations are relative to the append
	producers   producerTable
}

// needAux returns q.aux, and creates it on first use.
func (q *Queue) needAux() *auxState {
	if q.aux == nil {
		q.aux = new(auxState)
	}
	return q.aux
}

// records returns the records by index. a may be nil.
func (a *auxState) records() map[uint64]*auxRecord {
	if a == nil {
		return nil
	}
	return a.byIndex
}

// auxRecordsOf yields the records that hold a T, oldest first. The caller may settle those that it has received.
func auxRecordsOf[T auxValue](q *Queue) iter.Seq2[*auxRecord, T] {
	return func(yield func(*auxRecord, T) bool) {
		records := q.aux.records()
		for _, index := range slices.Sorted(maps.Keys(records)) {
			if v, ok := records[index].value.(T); ok && !yield(records[index], v) {
				return
			}
		}
	}
}

func (q *Queue) addAux(r *auxRecord) {
	if q.needAux().byIndex == nil {
		q.aux.byIndex = map[uint64]*auxRecord{}
	}
	q.aux.byIndex[r.index] = r
	q.state.index.raiseTail(r.index - auxIndexBase + 1)
}

// storeAux adds a record of v to the append. The same pass must not settle it.
func (q *Queue) storeAux(w *workspace, v auxValue) *auxRecord {
	r := &auxRecord{entry: entry{size: keyPayloadSize}, index: auxIndexBase + q.state.index.tail, value: v}
	r.loc = w.append().Store([]uint64{q.opt.ID, r.index}, 0, v.attribute(q, w), nil, nil, nil)
	q.addAux(r)
	q.aux.uncommitted = append(q.aux.uncommitted, r)
	return r
}

// settleAux removes a record from the log. r may be nil.
func (q *Queue) settleAux(w *workspace, r *auxRecord) {
	if r != nil {
		w.append().Release(r.loc, r.size)
		w.append().Control(ControlSettle, q.opt.ID, r.index, r.index)
		delete(q.aux.byIndex, r.index)
	}
}

// finishAuxPass runs after the append is committed at base. q.aux must exist.
func (q *Queue) finishAuxPass(base uint64) {
	a := q.aux
	for _, r := range a.uncommitted {
		r.loc += base
	}
	if a.uncommitted = nil; len(a.byIndex)+len(a.producers.epochs) == 0 {
		q.aux = nil // maps never shrink
	}
}

// restoreAuxRecord is Restore for an auxiliary record. It returns false for any other record.
func (q *Queue) restoreAuxRecord(index uint64, e entry, attr []byte) bool {
	switch {
	case len(attr) >= groupBucketSize && attr[0] == attrBucket:
		q.addAux(&auxRecord{e, index, q.parseBucket(attr)})
	case len(attr) > epochHeaderSize && attr[0] == attrProducer:
		q.addAux(&auxRecord{e, index, q.parseEpoch(attr[1:])})
	default:
		return false
	}
	return true
}

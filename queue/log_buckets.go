package queue

import (
	"encoding/binary"
	"maps"
	"slices"
)

// The bucket of a slow rate has a record in the log, which each delivery replaces in its own append. Like an
// annotation record, it uses up a sequence number and never changes.
//
// Invariant: the summary is in the log only while the records of all groups are up to date. Recovery can then conclude
// from a missing record that a group has had no recent delivery.

// maxBucketStep is the number of groups whose records one pass changes. A new rate changes those of all groups.
const maxBucketStep = 4096

// bucketRecord is the log record of a bucketState.
type bucketRecord struct {
	entry
	index uint64
	state bucketState
}

// bucketLog holds the bucket records of a queue. Until FinishRestore, it has only byIndex.
type bucketLog struct {
	byIndex, byHash map[uint64]*bucketRecord
	uncommitted     []*bucketRecord // their locations are relative to the append
}

func (l *bucketLog) add(r *bucketRecord) {
	if l.byIndex == nil {
		l.byIndex, l.byHash = map[uint64]*bucketRecord{}, map[uint64]*bucketRecord{}
	}
	l.byIndex[r.index] = r
}

// bucketRecords returns the queue's bucket records by index.
func (q *Queue) bucketRecords() map[uint64]*bucketRecord {
	if q.work == nil {
		return nil
	}
	return q.work.buckets.byIndex
}

// logBuckets brings the records up to date, or takes one step towards that. q.work must exist.
func (q *Queue) logBuckets(w *workspace) {
	work, l := q.state.work, &q.work.buckets
	if work == nil || q.closed || !work.journal.hasTicked {
		return
	}
	j, summary := &work.journal, work.bucketSummary()
	// If there are records, an earlier leader has seen that all nodes know them.
	if len(l.byIndex) == 0 && (summary == bucketState{} || !q.logged || !q.isUpgraded()) {
		j.changed, j.allChanged = nil, true
		return
	}
	if j.allChanged {
		j.changed, j.allChanged = slices.AppendSeq(j.changed[:0], maps.Keys(l.byHash)), false
		for n := uint32(unkeyed); work.groups != nil && n < work.groups.unused; n++ {
			j.changed = append(j.changed, work.groups.at(n).hash)
		}
	}
	for n := 0; n < maxBucketStep && len(j.changed) > 0; j.changed = j.changed[1:] {
		if hash := j.changed[0]; hash != 0 && q.replaceBucket(w, hash, q.state.groupBucket(hash)) {
			n++
		}
	}
	if len(j.changed) > 0 {
		summary = bucketState{}
	}
	q.replaceBucket(w, 0, summary)
}

// replaceBucket makes b the record of hash, or removes that record if b is zero. It reports whether that is a change.
func (q *Queue) replaceBucket(w *workspace, hash uint64, b bucketState) bool {
	l := &q.work.buckets
	old := l.byHash[hash]
	if old != nil {
		if old.state == b {
			return false
		}
		q.settleBucket(w, old)
	}
	if b == (bucketState{}) {
		return old != nil
	}
	x := &q.state.index
	r := &bucketRecord{entry: entry{size: keyPayloadSize}, index: auxIndexBase + x.tail, state: b}
	x.raiseTail(x.tail + 1)
	r.loc = w.append().Store([]uint64{q.opt.ID, r.index}, 0, q.bucketAttribute(w, b), nil, nil, nil)
	l.add(r)
	l.byHash[hash], l.uncommitted = r, append(l.uncommitted, r)
	return true
}

func (q *Queue) settleBucket(w *workspace, r *bucketRecord) {
	w.append().Release(r.loc, r.size)
	w.append().Control(ControlSettle, q.opt.ID, r.index, r.index)
	delete(q.work.buckets.byIndex, r.index)
	delete(q.work.buckets.byHash, r.state.hash)
}

// finishBucketPass runs after the append is committed at base.
func (q *Queue) finishBucketPass(base uint64) {
	l, j := &q.work.buckets, &q.state.work.journal
	for _, r := range l.uncommitted {
		r.loc += base
	}
	l.uncommitted = nil
	j.wantsTick = len(j.changed) > 0 || !j.hasTicked && q.state.work.bucketSummary() != bucketState{}
}

// Sizes of the attributes of bucket records.
const (
	groupBucketSize   = 1 + 8 + 8
	bucketSummarySize = groupBucketSize + 3*8 + 4
)

func (q *Queue) bucketAttribute(w *workspace, b bucketState) []byte {
	le, now := binary.LittleEndian, q.now(w)
	wall := func(b bucket) uint64 {
		if int64(b) <= now { // it is full by any node's clock
			return 0
		}
		return uint64(w.now.UnixNano() + int64(b) - now)
	}
	attr := append(make([]byte, 0, bucketSummarySize), attrBucket)
	if attr = le.AppendUint64(le.AppendUint64(attr, b.hash), wall(b.bucket)); b.hash != 0 {
		return attr
	}
	attr = le.AppendUint64(le.AppendUint64(attr, wall(b.newBucket)), uint64(b.interval))
	return le.AppendUint32(le.AppendUint64(attr, uint64(b.groupInterval)), b.groupFingerprint)
}

// restoreBucketRecord is Restore for a bucket record. It returns false for any other record.
func (q *Queue) restoreBucketRecord(index uint64, e entry, attr []byte) bool {
	if len(attr) < groupBucketSize || attr[0] != attrBucket {
		return false
	}
	field := func(i int) int64 { return int64(binary.LittleEndian.Uint64(attr[1+8*i:])) }
	local := func(i int) bucket { return bucket(max(field(i)-q.epoch.UnixNano(), 0)) }
	b := bucketState{hash: uint64(field(0)), bucket: local(1)}
	if len(attr) >= bucketSummarySize {
		b.newBucket = local(2)
		b.slowRates = slowRates{field(3), field(4), binary.LittleEndian.Uint32(attr[bucketSummarySize-4:])}
	}
	q.state.needWork()
	q.needRuntime().buckets.add(&bucketRecord{e, index, b})
	q.state.index.raiseTail(index - auxIndexBase + 1)
	return true
}

// finishBucketRestore passes the restored buckets to the state machine. It must precede doRecover.
func (q *Queue) finishBucketRestore(w *workspace, clean bool) {
	records := q.bucketRecords()
	for _, index := range slices.Sorted(maps.Keys(records)) {
		r, l, j := records[index], &q.work.buckets, &q.state.work.journal
		if old := l.byHash[r.state.hash]; old != nil { // a salvaged log or an interrupted snapshot can leave one
			q.settleBucket(w, old)
		}
		l.byHash[r.state.hash], j.restored, j.crashed = r, append(j.restored, r.state), !clean
	}
}

// exportBuckets hands over the bucket records.
func (q *Queue) exportBuckets(w *workspace, to Successor) {
	records := q.bucketRecords()
	for _, index := range slices.Sorted(maps.Keys(records)) {
		r := records[index]
		to.Record(index, r.loc, r.size, q.bucketAttribute(w, r.state))
	}
}

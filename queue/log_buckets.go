package queue

import (
	"encoding/binary"
	"maps"
	"slices"
)

// The bucket of a slow rate has an auxiliary record, which each delivery replaces in its own append.
//
// Invariant: the summary is in the log only while the records of all groups are up to date. Recovery can then conclude
// from a missing record that a group has had no recent delivery.

// maxBucketStep is the number of groups whose records one pass changes. A new rate changes those of all groups.
const maxBucketStep = 4096

// logBuckets brings the records up to date, or takes one step towards that. q.work must exist.
func (q *Queue) logBuckets(w *workspace) {
	work := q.state.work
	if work == nil || q.closed || !work.journal.hasTicked {
		return
	}
	j, summary := &work.journal, work.bucketSummary()
	if len(q.work.buckets) == 0 && (summary == bucketState{} || !q.logged) {
		j.changed, j.allChanged = nil, true
		return
	}
	if j.allChanged {
		j.changed, j.allChanged = slices.AppendSeq(j.changed[:0], maps.Keys(q.work.buckets)), false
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
	old := q.work.buckets[hash]
	if old != nil && old.value == b {
		return false
	}
	if q.aux.settle(w, old); b == (bucketState{}) {
		delete(q.work.buckets, hash)
		return old != nil
	}
	q.work.setBucket(hash, q.needAux().store(w, b))
	return true
}

func (r *workRuntime) setBucket(hash uint64, record *auxRecord) {
	if r.buckets == nil {
		r.buckets = map[uint64]*auxRecord{}
	}
	r.buckets[hash] = record
}

// finishBucketPass asks for a Tick if logBuckets has more to do.
func (q *Queue) finishBucketPass() {
	j := &q.state.work.journal
	j.wantsTick = len(j.changed) > 0 || !j.hasTicked && q.state.work.bucketSummary() != bucketState{}
}

// Sizes of the attributes of bucket records.
const (
	groupBucketSize   = 1 + 8 + 8
	bucketSummarySize = groupBucketSize + 3*8 + 4
)

// attribute implements auxValue.
func (b bucketState) attribute(q *Queue, w *workspace) []byte {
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

// parseBucket decodes an attribute of at least groupBucketSize bytes.
func (t *timing) parseBucket(attr []byte) bucketState {
	field := func(i int) int64 { return int64(binary.LittleEndian.Uint64(attr[1+8*i:])) }
	local := func(i int) bucket { return bucket(max(field(i)-t.epoch.UnixNano(), 0)) }
	b := bucketState{hash: uint64(field(0)), bucket: local(1)}
	if len(attr) >= bucketSummarySize {
		b.newBucket = local(2)
		b.slowRates = slowRates{field(3), field(4), binary.LittleEndian.Uint32(attr[bucketSummarySize-4:])}
	}
	return b
}

// finishBucketRestore passes the restored buckets to the state machine. It must precede doRecover.
func (q *Queue) finishBucketRestore(w *workspace, clean bool) {
	for r, b := range auxRecordsOf[bucketState](q) {
		q.state.needWork()
		q.aux.settle(w, q.needRuntime().buckets[b.hash]) // a salvaged log or an interrupted snapshot can leave one
		q.work.setBucket(b.hash, r)
		j := &q.state.work.journal
		j.restored, j.crashed = append(j.restored, b), !clean
	}
}

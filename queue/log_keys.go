package queue

import (
	"cmp"
	"slices"
	"sort"
)

// With x-cache-ttl or x-cache-size, a deduplication key outlives its message. The key therefore
// gets its own log record, without a payload, in the same append as the message. The record stays
// live until the key is evicted from the deduplication window.

// keyRecord is the log record of one key. Its index in the log is auxIndexBase plus the message's
// sequence number.
type keyRecord struct {
	seq uint64
	entry
}

// keyRecords holds the key records of one queue.
type keyRecords struct {
	list     deque[keyRecord]  // sorted by sequence number
	restored map[uint64]*entry // by sequence number; used only until FinishRestore
}

// pendingKeys holds the key records of an uncommitted append.
type pendingKeys struct {
	list []pendingKey
	refs [2]uint64 // reused arguments of Append.Store, to avoid allocations
	attr []byte
}

type pendingKey struct {
	q        *Queue
	seq, rel uint64
}

// store adds a key record to an append. keyTime is the message's publish time in Unix milliseconds.
func (n *pendingKeys) store(a Append, q *Queue, seq uint64, key string, keyTime int64) (rel uint64) {
	n.refs = [2]uint64{q.opt.ID, auxIndexBase + seq}
	n.attr = (&attribute{key: key, keyTime: keyTime}).append(n.attr[:0])
	return a.Store(n.refs[:], 0, n.attr, nil, nil, nil)
}

// committed hands the records to their queues after the append was committed at position base.
func (n *pendingKeys) committed(base uint64) {
	for _, k := range n.list {
		k.q.keyRecords().list.push(keyRecord{k.seq, entry{loc: base + k.rel, size: keyPayloadSize}})
	}
	clear(n.list)
	n.list = n.list[:0]
}

// keyRecords returns the queue's key records. They are allocated on first use, because few queues
// have any.
func (q *Queue) keyRecords() *keyRecords {
	if q.keys == nil {
		q.keys = new(keyRecords)
	}
	return q.keys
}

// count returns the number of records. ks may be nil.
func (ks *keyRecords) count() int {
	if ks == nil {
		return 0
	}
	return ks.list.n
}

// find returns the entry of the key record for message seq, or nil.
func (ks *keyRecords) find(seq uint64) *entry {
	if ks == nil {
		return nil
	}
	if ks.restored != nil {
		return ks.restored[seq]
	}
	i := sort.Search(ks.list.n, func(i int) bool { return ks.list.at(i).seq >= seq })
	if i == ks.list.n || ks.list.at(i).seq != seq {
		return nil
	}
	return &ks.list.at(i).entry
}

// visitLive calls visit with the position and size of each record.
func (ks *keyRecords) visitLive(visit func(pos uint64, size uint32)) {
	if ks == nil {
		return
	}
	for _, e := range ks.restored {
		visit(e.loc, e.size)
	}
	for i := range ks.list.n {
		visit(ks.list.at(i).loc, ks.list.at(i).size)
	}
}

// storeKey logs the key of a newly published message if the queue has a deduplication window.
func (q *Queue) storeKey(w *workspace, seq uint64, key string) {
	if d := q.state.dedup; d != nil && d.hasWindow() {
		q.now(w)
		rel := w.keys.store(w.append(), q, seq, key, w.now.UnixMilli())
		w.keys.list = append(w.keys.list, pendingKey{q, seq, rel})
	}
}

// releaseKeys releases the records of the keys that were evicted from the window. Replicas remove a
// record only when it is settled, so a replicated queue also settles them.
func (q *Queue) releaseKeys(w *workspace) {
	first := q.state.firstKeySeq()
	// A range must not span the index of an annotation or auxiliary record, which lies in a gap between keys.
	mayBridgeGaps := (q.annotations == nil || len(q.annotations.byIndex) == 0) && len(q.aux.records()) == 0
	var evicted seqRange
	for ks := &q.keys.list; ks.n > 0 && ks.front().seq < first; ks.pop() {
		k := ks.front()
		w.append().Release(k.loc, k.size)
		if evicted.from == 0 || k.seq != evicted.to+1 && !mayBridgeGaps {
			q.settleKeys(w, evicted)
			evicted.from = k.seq
		}
		evicted.to = k.seq
	}
	q.settleKeys(w, evicted)
}

// settleKeys removes the key records of the messages in r from the replicas, if there are any.
func (q *Queue) settleKeys(w *workspace, r seqRange) {
	if q.opt.Replicated && r.from != 0 {
		w.append().Control(ControlSettle, q.opt.ID, auxIndexBase+r.from, auxIndexBase+r.to)
	}
}

// needDedup returns the cache for restored keys, even if a policy has turned deduplication off.
func (q *Queue) needDedup() *dedupCache {
	q.state.configureDedup(&q.settings.Dedup)
	return q.state.dedup
}

// restoreKey restores a key from its log record.
func (q *Queue) restoreKey(seq, pos uint64, size uint32, attr []byte) {
	ks := q.keyRecords()
	if ks.restored == nil {
		ks.restored = map[uint64]*entry{}
	}
	if e := ks.restored[seq]; e != nil { // this is a newer copy of a relocated record
		e.loc = pos
		return
	}
	ks.restored[seq] = &entry{loc: pos, size: size}
	q.state.index.raiseTail(seq + 1) // the sequence number must not be reused
	if a := parseAttribute(attr); q.needDedup().hasWindow() {
		q.state.dedup.restoreWindowKey(seq, a.key, q.fromPastUnixMilli(a.keyTime))
	}
}

// finishKeyRestore completes the recovery of keys.
func (q *Queue) finishKeyRestore(w *workspace) {
	var restored map[uint64]*entry
	if q.keys != nil {
		restored, q.keys = q.keys.restored, nil
	}
	if !q.logged {
		return
	}
	all := logMissingKeys(q, w, restored)
	for seq, e := range restored {
		all = append(all, keyRecord{seq, *e})
	}
	slices.SortFunc(all, func(x, y keyRecord) int { return cmp.Compare(x.seq, y.seq) })
	for _, k := range all {
		q.keyRecords().list.push(k)
	}
}

// logWindowKey writes the record of a key that has entered the window without one.
func (q *Queue) logWindowKey(w *workspace, k *windowKey) entry {
	q.now(w)
	a := q.opt.Log.Begin()
	rel := w.keys.store(a, q, k.seq, k.key, q.toUnixMilli(w.now, k.at))
	return entry{loc: a.Commit() + rel, size: keyPayloadSize}
}

// keyPayloadSize is the payload size of a key record, which consists only of a properties length of
// zero.
const keyPayloadSize = 4

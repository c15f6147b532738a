package queue

import (
	"slices"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
)

// An abort begins as a stateAbort, which the next aborts of a retry loop extend. It then moves into a stateAbortPack,
// which has the name of the first stateAbort that it took, and stays until the batches of all its aborts are gone.

const (
	// fullAbortPack is the size from which a pack takes no further aborts.
	fullAbortPack = 2000
	// manyLooseAborts are packed without waiting for a Tick.
	manyLooseAborts = 256
	// maxLooseAborts applies in a mixed cluster.
	maxLooseAborts = 1 << 18
)

// setAbort extends the stateAbort with the given key up to end.
func setAbort(q *Queue, w *workspace, key stateKey, end uint64) {
	t := &q.stream.table
	r := t.touch(key)
	r.value = max(r.value, end)
	t.producers.file(r, listAborts, q.now(w))
	q.announce(key)
}

// admitAbort returns an error unless the stream has room for the abort of a new transaction.
func (u *upkeep) admitAbort() error {
	fits := func() bool { // each other stream can add only its open transactions before it gets here
		u.count(u.q)
		return u.q.inMixedCluster() || u.q.opt.Memory.Quotas.Admits(quota.Aborts, u.q.opt.VHost, abortCost)
	}
	loose := &u.lists[listAborts]
	if loose.Len() >= manyLooseAborts || loose.Len() > 0 && !fits() {
		u.packAborts(u.now)
	}
	switch count := loose.Len() + u.packedAborts; {
	case count >= stream.MaxAborts || u.q.inMixedCluster() && count >= maxLooseAborts:
		return stream.ErrTransactionLimit
	case count > 0 && !fits():
		return stream.ErrProducerLimit
	}
	return nil
}

// packAborts packs the aborts that were last extended until a time.
func (u *upkeep) packAborts(until int64) {
	next := func() *stateRecord { // a replica must see an abort before the end of its transaction
		if r := u.due(listAborts, until); r != nil && !r.dirty && !u.q.inMixedCluster() {
			return r
		}
		return nil
	}
	for r := next(); r != nil; r = next() {
		key := stateKey{stateAbortPack, r.name}
		if e := u.lists[listAbortPacks].Back(); e != nil && len(e.Value.(*stateRecord).data) < fullAbortPack {
			key = e.Value.(*stateRecord).stateKey
		}
		pack := u.table.touch(key)
		all := slices.Collect(stream.AbortPack(pack.data).All())
		for room := manyLooseAborts; r != nil && room > 0; r, room = next(), room-1 {
			o, _ := r.outcome()
			all = append(all, stream.Abort{ProducerID: o.ProducerID, Range: stream.Range{First: o.First, End: o.End}})
			u.drop(r)
		}
		u.table.replaceData(pack, string(stream.PackAborts(all)))
		u.file(pack, listAbortPacks, u.now)
		u.q.announce(key)
	}
}

// forgetAborts removes the records of the aborts whose batches no replica has any longer.
func (u *upkeep) forgetAborts() {
	if u.lists[listAborts].Len()+u.packedAborts == 0 {
		return
	}
	t, replicated := u.table, u.q.opt.Replicated
	start := u.q.stream.store.Status().LocalStart
	if replicated {
		start, _ = t.get(stateKey{kind: stateStart})
	}
	clean, _ := t.get(purgeCleanKey)
	for _, in := range [...]producerList{listAbortPacks, listAborts} {
		for r := u.due(in, u.now); r != nil; r = u.due(in, u.now) {
			o, _ := r.outcome()
			if o.End > max(start, clean) {
				break
			}
			if o.End <= start && !replicated { // the deletion of the files may not be durable yet
				t.raise(stateKey{kind: stateFloor}, o.End)
			}
			u.drop(r)
		}
	}
}

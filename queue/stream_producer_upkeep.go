package queue

import (
	"cmp"
	"container/list"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
)

// The leader of a stream decides when the state of a producer ends, on a timer and whenever a new producer arrives.
// Followers apply the result. Ages follow the monotonic clock. When a virtual host nears its share of the node's
// memory, the state that can safely do so gives way early; after that, the stream refuses new producers.
//
//   - A finished transactional producer can be forgotten at any time; see stream_transactions.go.
//   - An idempotent producer is packed, and expires after producerLifetime; see stream_producer_packs.go.
//   - A named publisher may ask for its sequence after any pause, so it is kept for as long as possible; see trimNamed.

const (
	upkeepInterval = time.Minute
	// maxUpkeepSteps is about how many records a pass removes, which limits the size of its append.
	maxUpkeepSteps = 1024

	// singleUseLifetime is for a producer that has had one transaction. Flink takes a new one for each checkpoint.
	singleUseLifetime = 30 * time.Second
	// keptSingleUse of them stay while memory is plentiful, because a challenge costs franz-go up to 5 s.
	keptSingleUse = 64
	packAfter     = 10 * time.Minute
	minPacked     = 32 // the busy producers that are worth a pack while memory is short
	namedLifetime = 7 * 24 * time.Hour
	keptNamed     = 256
	// restoreGrace lets clients repeat their batches after a long outage, or under a leader whose clock is far ahead.
	restoreGrace = 15 * time.Minute

	// stateRecordCost is the memory of a stateRecord with a short value, and of its entries in maps and lists.
	stateRecordCost = 400
	abortCost       = stateRecordCost + 100 // with its range in the Store
)

// producerList names a list of state records, in which the least recently used is first. An open transaction is in
// none, nor is a kafkaProducer whose last batch was transactional: it ends together with its transaction's record.
type producerList uint8

const (
	listNamed      producerList = iota // stateProducer
	listIdempotent                     // stateKafkaProducer
	listSingleUse                      // stateTransaction, if the last transaction was the first of its epoch
	listReused                         // stateTransaction otherwise
	listAborts                         // stateAbort
	listAbortPacks                     // stateAbortPack
	producerListCount
)

// producerLists orders and counts the state records of a stream's producers.
type producerLists struct {
	lists      [producerListCount]list.List // of *stateRecord
	packs      []*producerPack              // oldest first
	challenges map[string]challenge         // by producer
	// The numbers of records of the kind stateTransaction, of open transactions, and of other producers.
	transactional, open, others int
	packedAborts                int

	bytes, counted producerBytes
	ledger         *quota.Ledger // has counted
	vhost          string
	dueAt          int64 // when upkeep needs a Tick, or noDeadline
	keepUntil      int64 // see restoreGrace
}

type producerBytes struct{ producers, aborts int64 }

// ProducerQuota returns against which total a state record with this attribute counts, or false if against none.
func ProducerQuota(attr []byte) (quota.Kind, bool) {
	if len(attr) < 2 || attr[0] != attrState && attr[0] != attrData {
		return 0, false
	}
	if stateKind(attr[1]).isAbort() {
		return quota.Aborts, true
	}
	return quota.Producers, stateKind(attr[1]).isOfProducer()
}

func (k stateKind) isOfProducer() bool {
	return k == stateKafkaProducer || k == stateTransaction || k == stateProducer || k == statePack || k.isAbort()
}

func (k stateKind) isPack() bool { return k == statePack || k == stateAbortPack }

// note counts a record that is added, with the sign 1, or removed. The data of a pack is left to resize.
func (l *producerLists) note(r *stateRecord, sign int) {
	switch r.kind {
	case stateAbort, stateAbortPack:
		l.bytes.aborts += int64(sign * abortCost)
		return
	case stateTransaction:
		l.transactional += sign
	case stateProducer, stateKafkaProducer:
		l.others += sign
	}
	l.bytes.producers += int64(sign * (stateRecordCost + len(r.name)))
}

// resize counts the data of a pack with the sign 1, or stops counting it.
func (l *producerLists) resize(r *stateRecord, sign int) {
	if r.kind == stateAbortPack {
		count, _ := stream.AbortPack(r.data).Summary()
		l.bytes.aborts, l.packedAborts = l.bytes.aborts+int64(sign*len(r.data)), l.packedAborts+sign*count
	} else if r.data != "" {
		l.bytes.producers += int64(sign * len(r.data))
		l.others += sign * (&producerPack{stateRecord: r}).len()
	}
}

// file makes r the most recently used record of a list.
func (l *producerLists) file(r *stateRecord, in producerList, now int64) {
	if r.usedAt = now; r.recency != nil && r.list == in {
		l.lists[in].MoveToBack(r.recency)
		return
	}
	l.unfile(r)
	r.list, r.recency = in, l.lists[in].PushBack(r)
	l.dueAt = min(l.dueAt, now+int64(upkeepInterval))
}

func (l *producerLists) unfile(r *stateRecord) {
	if r.recency != nil {
		l.lists[r.list].Remove(r.recency)
		r.recency = nil
	}
}

// count reports the changes of bytes to the node. l may be nil.
func (l *producerLists) count(q *Queue) {
	if l != nil && l.bytes != l.counted && !q.deposed && !q.closed {
		l.ledger, l.vhost = q.opt.Memory.Quotas, q.opt.VHost
		l.report(l.bytes)
	}
}

// report sets what the stream counts against the node's totals. l may be nil.
func (l *producerLists) report(b producerBytes) {
	if l != nil {
		l.ledger.Add(quota.Producers, l.vhost, b.producers-l.counted.producers)
		l.ledger.Add(quota.Aborts, l.vhost, b.aborts-l.counted.aborts)
		l.counted = b
	}
}

// upkeep is one pass over the producers of a stream.
type upkeep struct {
	*producerLists
	q     *Queue
	table *stateTable
	now   int64
	wall  time.Time
	steps int // how many more records it may remove
}

func newUpkeep(q *Queue, w *workspace) upkeep {
	t, now := &q.stream.table, q.now(w)
	l := t.needProducers()
	l.dueAt = min(l.dueAt, now+int64(upkeepInterval)) // the lists may stay empty
	return upkeep{l, q, t, now, w.now, maxUpkeepSteps}
}

func (u *upkeep) ago(d time.Duration) int64 { return u.now - int64(d) }

// due returns the first record of a list if it was last used until a time and the pass may remove it, or else nil.
func (u *upkeep) due(in producerList, until int64) *stateRecord {
	if e := u.lists[in].Front(); e != nil && u.steps > 0 && e.Value.(*stateRecord).usedAt <= until {
		return e.Value.(*stateRecord)
	}
	return nil
}

func (u *upkeep) drop(r *stateRecord) {
	u.steps--
	u.table.remove(r)
	u.table.set(stateKey{kind: stateMarker}, 0) // r may have the highest index
}

// fits reports whether the virtual host may use n more bytes, and the stream may have another producer.
func (u *upkeep) fits(n int64) bool {
	u.count(u.q)
	return u.others < stream.MaxProducers && u.q.opt.Memory.Quotas.Admits(quota.Producers, u.q.opt.VHost, n)
}

// isShort reports whether state must give way. That begins well before the limit, because idle streams follow only
// with their next Tick, and the busy ones need room meanwhile.
func (u *upkeep) isShort() bool {
	u.count(u.q)
	return !u.fits(u.q.opt.Memory.Quotas.Used(quota.Producers, u.q.opt.VHost)/2 + 2*stateRecordCost)
}

// admit makes room for a new producer, and reports whether it fits. In a mixed cluster, nothing can give
// way, so only the memory alarm limits the state.
func (u *upkeep) admit() bool {
	if u.q.inMixedCluster() || !u.isShort() {
		return true
	}
	before := u.bytes.producers
	if u.giveWay(); !u.fits(2 * stateRecordCost) {
		u.forgetFinished(listReused, u.now)
	}
	return before-u.bytes.producers >= 2*stateRecordCost && u.others < stream.MaxProducers || u.fits(2*stateRecordCost)
}

// giveWay frees what costs its producers little.
func (u *upkeep) giveWay() {
	u.forgetFinished(listSingleUse, u.now)
	if u.lists[listIdempotent].Len() >= minPacked {
		u.pack(u.now)
	}
	u.pack(u.ago(upkeepInterval))
	if u.isShort() {
		u.forgetFinished(listReused, u.ago(upkeepInterval))
	}
	if u.isShort() {
		u.trimNamed(true)
	}
}

// trimSingleUse forgets the producers that have outlived singleUseLifetime, except for the most recent ones.
func (u *upkeep) trimSingleUse() {
	u.count(u.q)
	ledger, kept := u.q.opt.Memory.Quotas, 0
	if ledger.Used(quota.Producers, u.q.opt.VHost) < ledger.Share(quota.Producers, u.q.opt.VHost)/8 {
		kept = keptSingleUse
	}
	u.forgetAllBut(kept, listSingleUse, u.ago(singleUseLifetime))
}

// trimNamed forgets named publishers. That is harmless while the stream has none of their messages, but an application
// may still rely on its sequence, so the most recent ones stay unless memory is short. The others then give way after
// producerLifetime in any case, or a client that takes a new name for each connection would be refused permanently.
func (u *upkeep) trimNamed(isShort bool) {
	named := &u.lists[listNamed]
	if u.now < u.keepUntil || !isShort && named.Len() <= keptNamed || u.due(listNamed, u.ago(producerLifetime)) == nil {
		return
	}
	store, gone := u.q.stream.store, u.ago(namedLifetime)
	if status := store.Status(); status.Start < status.LocalStart {
		gone = -noDeadline // the archive has older messages
	} else if segments, _ := store.Layout(); len(segments) > 0 {
		gone = min(gone, u.usedAt(segments[0].Oldest)-1)
	}
	for isShort || named.Len() > keptNamed {
		r := u.due(listNamed, gone)
		if r == nil && isShort && named.Len() > keptNamed {
			r = u.due(listNamed, u.ago(producerLifetime))
		}
		if r == nil {
			return
		}
		u.drop(r)
	}
}

// usedAt converts a stored time.
func (u *upkeep) usedAt(ms int64) int64 {
	const maxAge = 100 * 365 * 24 * time.Hour
	return u.ago(min(max(u.wall.Sub(time.UnixMilli(ms)), -maxAge), maxAge))
}

// tickProducers removes the state that has expired or must give way.
func tickProducers(q *Queue, w *workspace) {
	s := q.stream
	if l := s.table.producers; l == nil || q.now(w) < l.dueAt {
		return
	} else if l.dueAt = noDeadline; q.closed || q.deposed || s.failed {
		return
	}
	u := newUpkeep(q, w)
	expired := u.ago(producerLifetime)
	if u.now < u.keepUntil {
		expired = -noDeadline
	}
	u.forgetAborts()
	u.packAborts(u.ago(upkeepInterval))
	u.forgetFinished(listReused, expired)
	u.forgetFinished(listSingleUse, expired)
	if !u.q.inMixedCluster() {
		u.trimSingleUse()
		if u.pack(u.ago(packAfter)); u.isShort() {
			u.giveWay()
		}
	} else {
		for r := u.due(listIdempotent, expired); r != nil; r = u.due(listIdempotent, expired) {
			u.drop(r)
		}
	}
	u.trimPacks(expired)
	u.trimNamed(false)
	u.schedule()
}

// schedule sets the next Tick, or releases the lists if the stream has no producer left.
func (u *upkeep) schedule() {
	if u.dueAt = noDeadline; len(u.packs) > 0 {
		u.dueAt = max(u.packs[0].usedAt+int64(producerLifetime), u.keepUntil)
	}
	for in := range producerListCount {
		if n := u.lists[in].Len(); n > 0 && in == listNamed {
			u.dueAt = min(u.dueAt, u.now+int64(time.Hour))
		} else if n > 0 {
			u.dueAt = min(u.dueAt, u.now+int64(upkeepInterval))
		}
	}
	if u.steps <= 0 {
		u.dueAt = u.now + int64(10*time.Millisecond)
	}
	if u.bytes == (producerBytes{}) {
		u.report(producerBytes{})
		u.table.producers = nil
	}
}

// restoreProducers puts the restored records in their lists. The log has them in the order of their use, so a time in
// the future, which a wrong clock has left, is replaced with that of the next record.
func restoreProducers(q *Queue, w *workspace) {
	t := &q.stream.table
	if t.producers == nil {
		return
	}
	u := newUpkeep(q, w)
	u.keepUntil = u.now + int64(restoreGrace)
	date := func(r *stateRecord, ms, next int64) int64 {
		if r.usedAt = u.usedAt(ms); r.usedAt > u.now || ms == 0 {
			r.usedAt = next
		}
		return r.usedAt
	}
	next := u.now
	for _, r := range slices.SortedFunc(maps.Values(t.byKey), newestFirst) {
		if r.kind == statePack {
			u.packs = append(u.packs, &producerPack{stateRecord: r})
		} else if r.kind == stateTransaction && decodeTransaction(r.data).open {
			u.open++
		} else if in, ms, ok := t.listOf(r); ok {
			next, r.list, r.recency = date(r, ms, next), in, u.lists[in].PushFront(r)
		}
	}
	slices.SortFunc(u.packs, func(a, b *producerPack) int { return cmp.Compare(a.name, b.name) })
	next = u.now
	for _, p := range slices.Backward(u.packs) {
		next = date(p.stateRecord, int64(binary.LittleEndian.Uint64([]byte(p.data[:8]))), next)
		p.since = next - int64(maxPackSpan) // it takes no later producers
	}
	u.schedule()
}

func newestFirst(a, b *stateRecord) int { return cmp.Compare(b.index, a.index) }

// listOf returns the list of a restored record, and its stored time or 0.
func (t *stateTable) listOf(r *stateRecord) (in producerList, ms int64, ok bool) {
	switch r.kind {
	case stateProducer:
		return listNamed, r.issued, true
	case stateAbort:
		return listAborts, 0, true
	case stateAbortPack:
		return listAbortPacks, 0, true
	case stateTransaction:
		x := decodeTransaction(r.data)
		return x.list(), x.time, true
	case stateKafkaProducer:
		x := t.byKey[stateKey{stateTransaction, r.name}]
		isIdempotent := x == nil || x.index < r.index && !decodeTransaction(x.data).open
		return listIdempotent, kafkaProducer(r.data).lastTime(), isIdempotent
	}
	return 0, 0, false
}

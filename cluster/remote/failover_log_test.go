package remote

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// sharedLog stands in for the Raft log that the successive leaders of a queue share.
type sharedLog struct {
	entries   []*entry // entries[i] has the index i+1
	committed int
	payloads  map[uint64][]byte // by position
	end       uint64
}

// entry is one append, with the node and number of the batch that caused it.
type entry struct {
	stores   []storeRecord
	controls []controlRecord
	node     int
	batch    uint64
}

type storeRecord struct {
	pos, seq uint64
	size     uint32
	flags    uint8
	attr     []byte
}

type controlRecord struct {
	kind uint8
	x, y uint64
}

func newSharedLog() *sharedLog { return &sharedLog{payloads: map[uint64][]byte{}, end: 1 << 32} }

// leadership is the period in which one leader hosts the queue. It implements queue.Log.
type leadership struct {
	w           *world
	q           *queue.Queue
	unclaimed   *queue.Consumer
	deliveredAt map[uint64]uint64 // by message, the index of the entry that recorded its delivery
	lastBatch   map[int]uint64    // by node, the last batch number
	awaited     map[*clientNode]bool
	retries     []func()
	heldFrames  []*frame // frames that wait for the next append
	stored      []waiter
	ended       bool
	from        *entry // the node and number of the batch that is being stored
}

type waiter struct {
	index int
	f     func()
}

// crash ends the leadership. Uncommitted entries may be lost.
func (w *world) crash() {
	w.entries = w.entries[:w.committed+w.rng.IntN(len(w.entries)-w.committed+1)]
	w.leader.ended, w.leader = true, nil
	for _, n := range w.nodes {
		n.server, n.toLeader, n.fromLeader = nil, nil, nil
		n.client.Disconnect()
	}
}

// electLeader opens the queue on a new leader.
func (w *world) electLeader() {
	w.elections++
	w.committed = len(w.entries) // a new leader commits its whole log before it opens the queue
	o := &leadership{w: w, deliveredAt: map[uint64]uint64{}, lastBatch: map[int]uint64{},
		awaited: map[*clientNode]bool{}}
	o.q = queue.New(queue.Options{ID: 7, VHost: "/", Name: "q", Durable: true, Replicated: true,
		Arguments: w.args, Log: o, Clock: testkit.SystemClock{}, Scheduler: nopScheduler{}, DeliveryLimit: 0})
	for i, e := range w.entries {
		if e.batch != 0 {
			o.lastBatch[e.node] = max(o.lastBatch[e.node], e.batch)
		}
		for _, s := range e.stores {
			o.q.Restore(s.pos, s.size, s.flags, s.seq, s.attr)
		}
		for _, f := range e.controls {
			o.apply(uint64(i+1), f)
		}
	}
	o.unclaimed = o.q.HoldUnclaimed(slices.Sorted(maps.Keys(o.deliveredAt)))
	o.q.FinishRestore(true)
	for _, n := range w.nodes {
		o.awaited[n] = true
	}
	w.leader = o
}

func (l *leadership) apply(index uint64, f controlRecord) {
	switch f.kind {
	case queue.ControlSettle:
		l.q.RestoreSettled(f.x, f.y)
		maps.DeleteFunc(l.deliveredAt, func(seq, _ uint64) bool { return seq >= f.x && seq <= f.y })
	case queue.ControlDelivered:
		for seq := f.x; seq <= f.x+f.y; seq++ {
			l.deliveredAt[seq] = index
		}
	default:
		if f.kind == queue.ControlRequeue || f.kind == queue.ControlDeadLettered {
			delete(l.deliveredAt, f.x)
		}
		l.q.RestoreControl(f.kind, f.x, f.y)
	}
}

// commit commits up to n more entries and runs their callbacks.
func (w *world) commit(n int) {
	o := w.leader
	if o == nil {
		return
	}
	w.committed = min(w.committed+n, len(w.entries))
	for len(o.stored) > 0 && o.stored[0].index <= w.committed {
		f := o.stored[0].f
		o.stored = o.stored[1:]
		f()
	}
}

// afterCommit calls f when all entries that are now in the log are committed.
func (l *leadership) afterCommit(f func()) {
	l.stored = append(l.stored, waiter{len(l.w.entries), f})
}

// claimsDone records that a node has claimed its deliveries, or is down.
func (l *leadership) claimsDone(n *clientNode) {
	if !l.awaited[n] {
		return
	}
	delete(l.awaited, n)
	if len(l.awaited) > 0 {
		return
	}
	l.unclaimed.Release()
	for _, f := range l.retries {
		f()
	}
	l.retries = nil
}

// Begin and the methods below implement queue.Log.
func (l *leadership) Begin() queue.Append { return &proposal{leader: l} }
func (l *leadership) Cached(pos uint64, _ uint32, dst []byte) ([]byte, bool) {
	return append(dst, l.w.payloads[pos]...), true
}
func (l *leadership) Read(pos uint64, _ uint32, dst []byte) ([]byte, error) {
	return append(dst, l.w.payloads[pos]...), nil
}
func (l *leadership) ReadBatch(pos []uint64, _ []uint32, _ []byte, visit func(int, []byte)) error {
	for i := range pos {
		visit(i, l.w.payloads[pos[i]])
	}
	return nil
}
func (l *leadership) Notify(uint64, interface{ OnDurable(uint64) }) bool { return true }

// proposal is an append that becomes an entry.
type proposal struct {
	leader *leadership
	e      entry
	size   uint64
}

func (a *proposal) Store(refs []uint64, flags uint8, attr, route, props, body []byte) uint64 {
	payload := slices.Concat(route, binary.LittleEndian.AppendUint32(nil, uint32(len(props))), props, body)
	a.e.stores = append(a.e.stores, storeRecord{a.size, refs[1], uint32(len(payload)), flags, slices.Clone(attr)})
	a.leader.w.payloads[a.leader.w.end+a.size] = payload
	a.size += uint64(len(payload)) + 1
	return a.size - uint64(len(payload)) - 1
}
func (a *proposal) Control(kind uint8, _, x, y uint64) {
	a.e.controls = append(a.e.controls, controlRecord{kind, x, y})
}
func (a *proposal) Release(uint64, uint32) {}
func (a *proposal) Commit() uint64 {
	w, base := a.leader.w, a.leader.w.end
	if a.leader.ended {
		return base // the appends of a deposed leader are discarded
	}
	for i := range a.e.stores {
		a.e.stores[i].pos += base
	}
	if from := a.leader.from; from != nil {
		a.e.node, a.e.batch, a.leader.from = from.node, from.batch, nil
	}
	w.end += a.size + 1
	w.entries = append(w.entries, &a.e)
	for _, f := range a.leader.heldFrames {
		f.commitIndex = len(w.entries)
	}
	a.leader.heldFrames = nil
	return base
}

// simLeaderBackend is the LeaderBackend for one client node.
type simLeaderBackend struct {
	*leadership
	n *clientNode
}

func (k *simLeaderBackend) LocalQueue(uint64) *queue.Queue    { return k.q }
func (k *simLeaderBackend) HasNewerIncarnation() bool         { return false }
func (k *simLeaderBackend) MissingReason(uint64) (bool, bool) { return false, false }
func (k *simLeaderBackend) Store(*queue.Batch, func([]uint32, bool)) {
	k.w.t.Error("Store was called instead of StoreBatch")
}
func (k *simLeaderBackend) Reply([]byte, queue.Content)               {}
func (k *simLeaderBackend) HasReplyConsumer(string) bool              { return false }
func (k *simLeaderBackend) Purge(*queue.Queue, func(int, int, error)) {}
func (k *simLeaderBackend) DeleteQueue(uint64, bool, bool, func(int, error)) {
}

func (k *simLeaderBackend) IsNewBatch(number uint64) bool {
	if number <= k.lastBatch[k.n.number] {
		return false
	}
	k.lastBatch[k.n.number] = number
	return true
}

func (k *simLeaderBackend) StoreBatch(number uint64, b *queue.Batch, _ bool, stored func([]uint32, bool)) {
	k.from = &entry{node: k.n.number, batch: number}
	b.Commit(k.leadership)
	if k.from != nil { // the batch changed nothing, but its number must be stored
		k.Begin().Commit()
	}
	refused := slices.Clone(b.Refused())
	k.afterCommit(func() { stored(refused, true) })
}

func (k *simLeaderBackend) ConfirmDuplicate(_ uint64, tags []uint32, stored func([]uint32, bool)) {
	if k.q.Settings().Overflow != "reject-publish" { // this log does not replicate refusals
		tags = nil
	}
	k.afterCommit(func() { stored(tags, true) })
}

func (k *simLeaderBackend) Claim(c *queue.Consumer, id, seq, index uint64) bool {
	return k.deliveredAt[seq] == index && k.q.Claim(c, id, seq, k.unclaimed)
}

func (k *simLeaderBackend) ClaimsComplete() { k.claimsDone(k.n) }

func (k *simLeaderBackend) Ready(retry func()) bool {
	if len(k.awaited) > 0 {
		k.retries = append(k.retries, retry)
		return false
	}
	return true
}

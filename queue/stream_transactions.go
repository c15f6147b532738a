package queue

import (
	"cmp"
	"encoding/binary"
	"math"

	"github.com/leveretmq/leveret/stream"
)

// A stream has one state record for the latest transaction of each Kafka producer, and one for each abort whose batches
// it still stores. Every replica derives the stream.Outcome of its Store from them. A transaction's first batch and the
// record that names its offset share one append, so no replica has one without the other.

// transaction is the data of a stateTransaction, whose name is the producer's ID. The zero value stands for none.
type transaction struct {
	number uint64
	epoch  int16
	open   bool
	time   int64 // of the first batch or else the last marker, in Unix milliseconds
	// firstSeq is the sequence number of the open transaction's first message, or 0.
	firstSeq uint64
	// abortedSeq is the sequence number from which on all earlier batches of the producer are aborted, or 0. It lets
	// the aborts of a retry loop share one record.
	abortedSeq uint64
}

const transactionSize = 4*8 + 2 + 1

func (x *transaction) encode() string {
	data := make([]byte, 0, transactionSize)
	for _, field := range [...]uint64{x.number, uint64(x.time), x.firstSeq, x.abortedSeq} {
		data = binary.LittleEndian.AppendUint64(data, field)
	}
	if data = append(binary.LittleEndian.AppendUint16(data, uint16(x.epoch)), 0); x.open {
		data[transactionSize-1] = 1
	}
	return string(data)
}

func decodeTransaction(stored string) transaction {
	var data [transactionSize]byte
	copy(data[:], stored)
	le := binary.LittleEndian
	return transaction{number: le.Uint64(data[:]), time: int64(le.Uint64(data[8:])), firstSeq: le.Uint64(data[16:]),
		abortedSeq: le.Uint64(data[24:]), epoch: int16(le.Uint16(data[32:])), open: data[34] != 0}
}

func (t *stateTable) transaction(producer string) transaction {
	if t.txn == nil {
		return transaction{}
	}
	return decodeTransaction(t.getData(stateKey{stateTransaction, producer}))
}

// outcome returns what a record tells a Store, or false if it concerns neither transactions nor jumps. The name of a
// stateAbort is the producer's ID and the first offset, and its value is the end.
func (v *stateValue) outcome() (o stream.Outcome, ok bool) {
	var name [16]byte
	copy(name[:], v.name)
	switch v.kind {
	case stateAbort:
		o.State, o.First, o.End = stream.Aborted, binary.LittleEndian.Uint64(name[8:]), v.value
	case stateJump:
		return stream.Outcome{State: stream.Jumped, First: binary.LittleEndian.Uint64(name[:]), End: v.value}, true
	case stateLost:
		o = decodeLost(v.data)
	case stateTransaction:
		if x := decodeTransaction(v.data); x.firstSeq > 0 {
			o.State, o.First, o.Time = stream.Open, x.firstSeq-1, x.time
		}
	}
	o.ProducerID = int64(binary.LittleEndian.Uint64(name[:]))
	return o, v.kind.hasOutcome()
}

func (k stateKind) hasOutcome() bool {
	return k == stateAbort || k == stateTransaction || k == stateLost || k == stateJump
}

func abortKey(producer string, first uint64) stateKey {
	return stateKey{stateAbort, string(binary.LittleEndian.AppendUint64([]byte(producer), first))}
}

// StreamOutcome is StreamStart for the records of transactions.
func StreamOutcome(attr []byte) (o stream.Outcome, ok bool) {
	if len(attr) < 2 || !stateKind(attr[1]).hasOutcome() {
		return o, false
	}
	if a := parseAttribute(attr); a.state != nil {
		return a.state.outcome()
	}
	return o, false
}

// restoreOutcomes passes the recovered transactions to the Store of an unreplicated stream.
func (s *streamState) restoreOutcomes() {
	var all []stream.Outcome
	for _, r := range s.table.byKey {
		if o, ok := r.outcome(); ok {
			all = append(all, o)
		}
	}
	s.store.RestoreOutcomes(all, math.MaxUint64)
}

// announce passes a changed record to the Store of an unreplicated stream. It need not wait for the fsync: the
// coordinator has stored the decision, and repeats it after a crash. A crash undoes that of an operator, who has no
// response yet.
func (q *Queue) announce(key stateKey) {
	if !q.opt.Replicated {
		o, _ := q.stream.table.byKey[key].outcome()
		q.stream.store.SetOutcome(o)
	}
}

func (q *Queue) setTransaction(producer string, x transaction) {
	key := stateKey{stateTransaction, producer}
	q.stream.table.setData(key, x.encode())
	q.announce(key)
}

// Mark implements stream.Leader.
func (c *streamSession) Mark(m stream.Marker, done func(error)) {
	var refusal error
	c.run(func(w *workspace) bool {
		c.confirmLeadership(w)
		c.q.now(w)
		refusal = c.mark(m, w.now.UnixMilli())
		return true
	}, func(err error) { done(cmp.Or(err, refusal)) })
}

func (c *streamSession) mark(m stream.Marker, now int64) error {
	if m.Kind == stream.MarkCommitLost || m.Kind == stream.MarkAbortLost {
		c.q.Loss().decide(m)
		return nil
	}
	t, producer := &c.q.stream.table, producerName(m.ProducerID)
	x, begins, lists := t.transaction(producer), m.Kind == stream.MarkBegin, t.transactionLists()
	if m.Number < x.number || m.Number == x.number && (begins || !x.open) {
		return nil
	}
	c.forgetAborts()
	if begins && (!x.open && lists.open >= stream.MaxOpenTransactions || lists.aborts.Len() >= stream.MaxAborts) {
		return stream.ErrTransactionLimit
	}
	switch {
	case x.firstSeq == 0:
	case m.Kind == stream.MarkCommit && m.Number == x.number:
		x.abortedSeq = 0
	default: // also if the stream has missed the outcome, which only a restored backup can cause
		x.abortedSeq = cmp.Or(x.abortedSeq, x.firstSeq)
		key := abortKey(producer, x.abortedSeq-1)
		t.set(key, c.q.stream.end)
		c.q.announce(key)
	}
	if x.open {
		lists.open--
	}
	if begins {
		lists.open++
	}
	c.q.setTransaction(producer, transaction{number: m.Number, epoch: max(m.Epoch, x.epoch), open: begins, time: now,
		abortedSeq: x.abortedSeq})
	for r := t.oldestIdle(&lists.transactions); r != nil; r = t.oldestIdle(&lists.transactions) {
		if decodeTransaction(r.data).time >= now-producerLifetime.Milliseconds() {
			break
		}
		t.remove(r)
	}
	return nil
}

// forgetAborts removes the records of the aborts whose batches no replica has any longer.
func (c *streamSession) forgetAborts() {
	t := &c.q.stream.table
	start := c.store.Status().LocalStart
	if c.q.opt.Replicated {
		start, _ = t.get(stateKey{kind: stateStart})
	}
	clean, _ := t.get(purgeCleanKey)
	for aborts := &t.txn.aborts; aborts.Len() > 0; {
		r := aborts.Front().Value.(*stateRecord)
		if r.value > max(start, clean) {
			return
		}
		if r.value <= start && !c.q.opt.Replicated { // the deletion of the files may not be durable yet
			t.raise(stateKey{kind: stateFloor}, r.value)
		}
		t.remove(r)
		t.set(stateKey{kind: stateMarker}, 0) // r may have the highest index
	}
}

// check returns an error unless p may be added, or may repeat a stored batch.
func (x *transaction) check(p *stream.Produce, isDuplicate bool) error {
	switch {
	case p.Epoch < x.epoch:
		return stream.ErrFenced
	case !isDuplicate && (p.Transactional != x.open || x.open && p.Epoch != x.epoch):
		return stream.ErrNoTransaction
	}
	return nil
}

// joinTransaction is called before a batch of the producer is appended.
func (c *streamSession) joinTransaction(w *workspace, producer string, x transaction) {
	switch {
	case x.open && x.firstSeq == 0:
		c.q.now(w)
		x.firstSeq, x.time = c.q.stream.end+1, w.now.UnixMilli()
	case !x.open && x.abortedSeq != 0:
		x.abortedSeq = 0
	default:
		return
	}
	c.q.setTransaction(producer, x)
}

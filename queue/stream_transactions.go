package queue

import (
	"cmp"
	"encoding/binary"
	"math"

	"github.com/leveretmq/leveret/internal/stream"
)

// A stream has one state record for the latest transaction of each Kafka producer, and records of the aborts whose
// batches it still stores. Every replica derives the stream.Outcome of its Store from them. A transaction's first batch
// and the record that names its offset share one append, so no replica has one without the other.
//
// A stream may forget a producer at any time between two transactions. No clock is needed for that to be safe, and
// requests may be delayed for any time:
//
//   - A transactional batch needs an open transaction with its epoch, and only a begin marker opens one. So a fenced
//     producer can write only if the stream accepts the late begin marker of a transaction that it has ended.
//   - Forgetting raises the stream's floor, and to at least the number of the forgotten transaction. The begin marker
//     of an unknown producer is thus not late if its number is above the floor.
//   - Any other may be late, or belong to a long transaction, or the floor may come from a wrong clock. The stream
//     responds with its floor. The coordinator then makes sure that the transaction is still open, and repeats the
//     marker with that floor. The transaction ends after that response, so a stream that has forgotten it has a higher
//     floor.
//   - When a forgotten producer begins another transaction, a delayed batch of an earlier one must not be stored again.
//     No such batch exists if the transaction is the stream's first of its epoch. Otherwise the stream starts only with
//     a batch that was sent after the begin marker; see challenge. The sequence then refuses the delayed ones.

// transaction is the data of a stateTransaction, whose name is the producer's ID. The zero value stands for none.
type transaction struct {
	number uint64
	epoch  int16
	open   bool
	first  bool  // see stream.Marker.First
	time   int64 // of the first batch or else the last marker, in Unix milliseconds
	// firstSeq is the sequence number of the open transaction's first message, or 0.
	firstSeq uint64
	// abortedSeq is the sequence number from which on all earlier batches of the producer are aborted, or 0. It lets
	// the aborts of a retry loop share one record.
	abortedSeq uint64
}

const transactionSize = 4*8 + 2 + 2

func (x *transaction) encode() string {
	data := make([]byte, 0, transactionSize)
	for _, field := range [...]uint64{x.number, uint64(x.time), x.firstSeq, x.abortedSeq} {
		data = binary.LittleEndian.AppendUint64(data, field)
	}
	if data = append(binary.LittleEndian.AppendUint16(data, uint16(x.epoch)), 0, 0); x.open {
		data[transactionSize-2] = 1
	}
	if !x.first {
		return string(data[:transactionSize-1])
	}
	data[transactionSize-1] = 1
	return string(data)
}

func decodeTransaction(stored string) transaction {
	var data [transactionSize]byte
	copy(data[:], stored)
	le := binary.LittleEndian
	return transaction{number: le.Uint64(data[:]), time: int64(le.Uint64(data[8:])), firstSeq: le.Uint64(data[16:]),
		abortedSeq: le.Uint64(data[24:]), epoch: int16(le.Uint16(data[32:])), open: data[34] != 0,
		first: data[35] != 0}
}

// list returns the list of a finished transaction.
func (x *transaction) list() producerList {
	if x.first {
		return listSingleUse
	}
	return listReused
}

func (t *stateTable) transaction(producer string) transaction {
	if t.producers == nil || t.producers.transactional == 0 {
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
	case stateAbortPack:
		o.State, o.First, o.Pack = stream.AbortsPacked, binary.LittleEndian.Uint64(name[8:]), stream.AbortPack(v.data)
		_, span := o.Pack.Summary()
		o.End = span.End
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
	return k.isAbort() || k == stateTransaction || k == stateLost || k == stateJump
}

func (k stateKind) isAbort() bool { return k == stateAbort || k == stateAbortPack }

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

func (q *Queue) setTransaction(w *workspace, producer string, x transaction) {
	t := &q.stream.table
	r := t.touch(stateKey{stateTransaction, producer})
	if r.data = x.encode(); x.open {
		t.producers.unfile(r)
	} else {
		t.producers.file(r, x.list(), q.now(w))
	}
	q.announce(r.stateKey)
}

// Mark implements stream.Leader.
func (c *streamSession) Mark(m stream.Marker, done func(error)) {
	var refusal error
	c.run(func(w *workspace) bool {
		c.confirmLeadership(w)
		refusal = c.mark(w, m)
		return true
	}, func(err error) { done(cmp.Or(err, refusal)) })
}

func (c *streamSession) mark(w *workspace, m stream.Marker) error {
	if m.Kind == stream.MarkCommitLost || m.Kind == stream.MarkAbortLost {
		c.q.Loss().decide(w, m)
		return nil
	}
	t, producer := &c.q.stream.table, producerName(m.ProducerID)
	x, begins := t.transaction(producer), m.Kind == stream.MarkBegin
	if m.Number < x.number || m.Number == x.number && (begins || !x.open) {
		return nil
	}
	isNew := x == transaction{}
	if isNew {
		switch floor, _ := t.get(forgottenKey); {
		case m.Number > floor:
		case !begins: // a record with this number could be below one that the stream has forgotten
			t.set(forgottenKey, floor+1)
			return nil
		case m.Floor != floor:
			return stream.FloorError(floor)
		}
	}
	u := newUpkeep(c.q, w)
	if u.forgetAborts(); begins {
		if err := u.admitTransaction(x); err != nil {
			return err
		}
	}
	switch {
	case x.firstSeq == 0:
	case m.Kind == stream.MarkCommit && m.Number == x.number:
		x.abortedSeq = 0
	default: // also if the stream has missed the outcome, which only a restored backup can cause
		if x.abortedSeq == 0 || t.byKey[abortKey(producer, x.abortedSeq-1)] == nil { // it may have been packed
			x.abortedSeq = x.firstSeq
		}
		setAbort(c.q, w, abortKey(producer, x.abortedSeq-1), c.q.stream.end)
	}
	if x.open {
		u.open--
		u.endChallenge(producer)
	}
	if begins {
		u.open++
		x.first = m.First
	} else if isNew { // nothing depends on the record
		x.first = true
	}
	c.q.setTransaction(w, producer, transaction{number: m.Number, epoch: max(m.Epoch, x.epoch), open: begins,
		first: x.first && !u.q.inMixedCluster(), time: u.wall.UnixMilli(), abortedSeq: x.abortedSeq})
	return nil
}

// admitTransaction returns an error unless a producer whose latest transaction is x may begin another.
func (u *upkeep) admitTransaction(x transaction) error {
	if !x.open && u.open >= stream.MaxOpenTransactions {
		return stream.ErrTransactionLimit
	}
	if err := u.admitAbort(); err != nil {
		return err
	}
	if x == (transaction{}) && !u.admit() {
		return stream.ErrProducerLimit
	}
	return nil
}

// forgottenKey is the key of the floor. It is read-only.
var forgottenKey = stateKey{kind: stateForgotten}

// forgetFinished forgets the transactional producers of a list whose last transaction has ended until a time.
func (u *upkeep) forgetFinished(in producerList, until int64) { u.forgetAllBut(0, in, until) }

// forgetAllBut is forgetFinished, but leaves a number of producers in the list.
func (u *upkeep) forgetAllBut(kept int, in producerList, until int64) {
	before, _ := u.table.get(forgottenKey)
	floor := before
	for u.lists[in].Len() > kept {
		r := u.due(in, until)
		if r == nil || r.dirty { // replicas must first see the outcome
			break
		}
		floor = max(floor, before+1, decodeTransaction(r.data).number)
		if k := u.table.byKey[stateKey{stateKafkaProducer, r.name}]; k != nil && k.recency == nil {
			u.drop(k)
		}
		u.drop(r)
	}
	if !u.q.inMixedCluster() {
		u.table.raise(forgottenKey, floor)
	}
}

// mayHaveForgotten reports whether an unknown transactional producer may have stored a batch. A pack can hold one whose
// transaction was forgotten before data format 9, which has forgottenKey.
func (t *stateTable) mayHaveForgotten() bool {
	return t.byKey[forgottenKey] != nil || len(t.producers.packs) > 0
}

// challenge is the refusal of a batch with stream.ErrUnknownProducer. A client sends a batch again on the same
// connection only after its response, and otherwise opens a new connection. So a repetition on the same connection, or
// on one that is newer than the refusal, was sent after the refusal. It is also the oldest unacknowledged batch.
type challenge struct {
	connection, issued uint64 // see stream.NextTicket
	sequence           int32
}

// challenge returns nil if p may be the first batch of a producer that the stream may have forgotten.
func (l *producerLists) challenge(producer string, p *stream.Produce) error {
	c, exists := l.challenges[producer]
	distance := sequenceDistance(c.sequence, p.Sequence)
	switch {
	case exists && distance == 0 && (p.Connection == c.connection || p.Connection > c.issued):
		l.endChallenge(producer)
		return nil
	case exists && distance > 0 && p.Connection == c.connection:
		return stream.ErrUnknownProducer
	case l.challenges == nil:
		l.challenges = map[string]challenge{}
	}
	l.challenges[producer] = challenge{p.Connection, stream.NextTicket(), p.Sequence}
	return stream.ErrUnknownProducer
}

func (l *producerLists) endChallenge(producer string) {
	if delete(l.challenges, producer); len(l.challenges) == 0 {
		l.challenges = nil
	}
}

// check returns an error unless p may be added, or may repeat a stored batch.
func (x *transaction) check(t *stateTable, p *stream.Produce, isDuplicate bool) error {
	switch {
	case p.Epoch < x.epoch:
		return stream.ErrFenced
	case p.Transactional && *x == transaction{} && t.byKey[forgottenKey] != nil:
		return stream.ErrFenced // its transaction has timed out, and clients recover only from this error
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
	c.q.setTransaction(w, producer, x)
}

package queue

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
)

// A stream repairs a stream.Loss before it serves a client, and stores the time of the repair in the same append.

// LossKeeper connects a stream to its node's record of data losses. Its methods are called with the queue's mutex held.
type LossKeeper interface {
	Loss() stream.Loss
	// MayJump reports whether every node of the cluster can read a jump.
	MayJump() bool
	// Jumped reports a jump.
	Jumped(stream.Range)
	// OutcomesLost reports that consumers wait at an offset for a decision on the transactions of some producers.
	OutcomesLost(offset uint64, producers int)
}

// The state records with the time of the last repair of each field of a stream.Loss. They are read-only.
var (
	offsetsRepairedKey  = stateKey{stateRepaired, "offsets"}
	outcomesRepairedKey = stateKey{stateRepaired, "outcomes"}
)

// LossRepair is the part of a stream that repairs a stream.Loss, and applies an operator's decisions on it.
type LossRepair struct{ q *Queue }

// Loss returns the LossRepair of a stream.
func (q *Queue) Loss() LossRepair { return LossRepair{q} }

// Repair repairs the stream.Loss of a running stream that this node hosts or leads. FinishRestore includes it.
// It may read the whole stream from disk.
func (l LossRepair) Repair() { l.q.runPass(l.repair) }

func (l LossRepair) repair(w *workspace) {
	q := l.q
	s, keeper := q.stream, q.opt.Retention.Losses
	if keeper == nil || s.failed || q.closed || q.deposed {
		return
	}
	loss, unknown := keeper.Loss(), s.unknownOutcomes
	// The replicas must learn the next offset, or the next leader would distrust the same outcomes.
	if unknown.First < unknown.End && q.logged {
		w.append().Control(ControlSettle, q.opt.ID, unknown.End, unknown.End)
	}
	if l.begin(w, outcomesRepairedKey, loss.Outcomes) {
		unknown = stream.Range{End: s.end}
	}
	if s.unknownOutcomes = (stream.Range{}); unknown.First < unknown.End {
		l.hold(w, unknown)
	}
	if l.begin(w, offsetsRepairedKey, loss.Offsets) {
		for _, j := range s.store.FindJumps() { // a salvage may have lost their records
			l.setJump(j)
		}
		l.jump(w)
	}
}

// jump makes the stream continue at an offset that it has never used. The batch has the time of the last message, so
// that it delays no retention.
func (l LossRepair) jump(w *workspace) {
	q := l.q
	s := q.stream
	q.now(w)
	j := stream.JumpFrom(s.end, w.now)
	l.setJump(j)
	q.storeBatch(w, new(stream.JumpBatch(j, cmp.Or(s.lastTime, w.now.UnixMilli()))))
	q.opt.Retention.Losses.Jumped(j)
}

// setJump stores a stateJump, whose name is the first offset and whose value is the end. It outlives its offsets, which
// the counters of removed messages need.
func (l LossRepair) setJump(j stream.Range) {
	s, key := l.q.stream, stateKey{stateJump, string(binary.LittleEndian.AppendUint64(nil, j.First))}
	s.table.raise(key, j.End)
	s.jumps = s.jumps.With(j)
	l.q.announce(key)
}

// jump returns the offsets of a stateJump.
func (v *stateValue) jump() stream.Range {
	o, _ := v.outcome()
	return stream.Range{First: o.First, End: o.End}
}

// restoreRanges takes the jumps and the accepted damage from the recovered records.
func (s *streamState) restoreRanges() {
	for _, r := range s.table.byKey {
		if d, ok := r.acceptedDamage(); ok {
			s.store.AcceptDamage(d)
		} else if r.kind == stateJump {
			s.jumps = s.jumps.With(r.jump())
		}
	}
}

// begin reports whether a loss of the given time is still to be repaired, and marks it as repaired. It stores the
// present time, which also covers the other nodes of a restored cluster.
func (l LossRepair) begin(w *workspace, key stateKey, lostAt uint64) bool {
	q := l.q
	q.now(w)
	repairedAt, _ := q.stream.table.get(key)
	// A repair under a clock that was ahead says nothing about a loss under a correct one.
	isDoubtful := lostAt > 0 && stream.IsAhead(repairedAt, w.now) && !stream.IsAhead(lostAt, w.now)
	if repairedAt >= lostAt && !isDoubtful {
		return false
	}
	q.stream.table.set(key, max(lostAt, uint64(w.now.UnixMicro())))
	return true
}

// DistrustOutcomes tells a replicated stream before FinishRestore that its state may lack the aborts of some offsets.
func (l LossRepair) DistrustOutcomes(r stream.Range) { l.q.stream.unknownOutcomes = r }

// hold makes readers stop at the batches in r that may have been aborted.
func (l LossRepair) hold(w *workspace, r stream.Range) {
	q := l.q
	s := q.stream
	lost := s.store.FindLost(r)
	for _, o := range lost {
		producer := producerName(o.ProducerID)
		x := s.table.transaction(producer)
		if x.firstSeq > 0 {
			o.First = min(o.First, x.firstSeq-1)
		}
		if old := decodeLost(s.table.getData(stateKey{stateLost, producer})); old.End > 0 {
			o.First, o.End, o.Time = min(o.First, old.First), max(o.End, old.End), min(o.Time, old.Time)
		}
		s.setLost(o)
		s.store.SetOutcome(o) // also on a replica, whose readers must stop before the commit
		// The producer's record may predate later transactions, whose batches its next abort would then discard.
		if x.firstSeq > 0 || x.abortedSeq > 0 {
			x.firstSeq, x.abortedSeq = 0, 0
			q.setTransaction(w, producer, x)
		}
	}
	if len(lost) > 0 {
		q.opt.Retention.Losses.OutcomesLost(lost[0].First, len(lost))
	}
}

func producerName(id int64) string { return string(binary.LittleEndian.AppendUint64(nil, uint64(id))) }

// setLost stores a stream.Lost outcome as a stateLost: its first offset, its end and its time.
func (s *streamState) setLost(o stream.Outcome) {
	le := binary.LittleEndian
	data := le.AppendUint64(le.AppendUint64(le.AppendUint64(nil, o.First), o.End), uint64(o.Time))
	s.table.setData(stateKey{stateLost, producerName(o.ProducerID)}, string(data))
}

// decodeLost decodes the data of a stateLost, which lacks the producer.
func decodeLost(stored string) stream.Outcome {
	var data [3 * 8]byte
	copy(data[:], stored)
	le := binary.LittleEndian
	return stream.Outcome{State: stream.Lost, First: le.Uint64(data[:]), End: le.Uint64(data[8:]),
		Time: int64(le.Uint64(data[16:]))}
}

// decide applies a stream.MarkCommitLost or stream.MarkAbortLost. The record stays with the end 0, because replicas
// pass only stored records to their Stores.
func (l LossRepair) decide(w *workspace, m stream.Marker) {
	q := l.q
	s, all := q.stream, m.Kind == stream.MarkCommitLost && m.ProducerID == stream.AnyProducer
	var decided []stream.Outcome
	for _, r := range s.table.byKey {
		if r.kind != stateLost {
			continue
		}
		if o, _ := r.outcome(); o.End > 0 && (all || o.ProducerID == m.ProducerID && o.ProducerID >= 0) {
			decided = append(decided, o)
		}
	}
	// The oldest is last, so that a Store searches for the next one only once.
	slices.SortFunc(decided, func(x, y stream.Outcome) int { return cmp.Compare(y.First, x.First) })
	for _, o := range decided {
		producer := producerName(o.ProducerID)
		if m.Kind == stream.MarkAbortLost {
			setAbort(q, w, abortKey(producer, o.First), o.End)
		}
		s.setLost(stream.Outcome{ProducerID: o.ProducerID})
		q.announce(stateKey{stateLost, producer})
	}
}

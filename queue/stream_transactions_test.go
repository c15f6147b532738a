package queue

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
)

func (s *testSession) mark(kind stream.MarkerKind, id int64, epoch int16, number uint64) (err error) {
	s.Mark(stream.Marker{Kind: kind, ProducerID: id, Epoch: epoch, Number: number}, func(result error) { err = result })
	return err
}

// send stores one record of a producer.
func (s *testSession) send(id int64, epoch int16, sequence int32, transactional bool) (err error) {
	data := make([]byte, records.HeaderSize)
	binary.BigEndian.PutUint64(data[43:], uint64(id))
	s.local().Produce(&stream.Produce{Data: data, Count: 1, ProducerID: id, Epoch: epoch, Sequence: sequence,
		Transactional: transactional}, func(_ stream.Produced, result error) { err = result })
	return err
}

// visible returns the producer of each batch that a reader gets, or a dash for a gap.
func (s *testSession) visible() (text string) {
	for offset := uint64(0); ; {
		p, err := s.local().Store().Read(offset, new([]byte))
		if err != nil || p.Empty() {
			return text
		}
		for b := range p.Batches() {
			if offset = b.End(); b.Format == stream.FormatGap {
				text += "-"
			} else {
				text += fmt.Sprint(records.Batch(b.Data).ProducerID())
			}
		}
	}
}

func (f *fixture) aborts() int {
	l := f.q.stream.table.producers
	return l.lists[listAborts].Len() + l.packedAborts
}

func TestReadersSeeOnlyCommittedTransactions(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.mark(stream.MarkBegin, 1, 0, 1)
	s.mark(stream.MarkBegin, 2, 0, 1)
	for sequence := range int32(2) {
		for _, id := range []int64{3, 1, 2} {
			equal(t, s.send(id, 0, sequence, id != 3), nil)
		}
	}
	equal(t, []string{s.visible(), f.restartStream().visible()}, "[3 3]")
	s = f.connect()
	s.query(stream.QueryBounds, "")
	next, _ := f.attachReader(offsetArgument, "next")
	equal(t, []any{s.take(), next.NextSeq() - 1}, "[[{0 6 1 true} <nil>] 1]")
	s.mark(stream.MarkAbort, 1, 0, 1)
	equal(t, []any{s.visible(), f.flush(), f.restartStream().visible()}, "[3- <nil> 3-]")
	s = f.connect()
	s.mark(stream.MarkCommit, 2, 0, 1)
	equal(t, []string{s.visible(), f.restartStream().visible()}, "[3-23-2 3-23-2]")
}

func TestLateMarkersAndBatchesHaveNoEffect(t *testing.T) {
	s := newFilesFixture(t).connect()
	s.mark(stream.MarkAbort, 1, 0, 1)
	s.mark(stream.MarkBegin, 1, 0, 1)
	equal(t, s.send(1, 0, 0, true), stream.ErrNoTransaction)
	s.mark(stream.MarkBegin, 1, 0, 2)
	equal(t, []error{s.send(1, 0, 0, false), s.send(1, 0, 0, true)}, []error{stream.ErrNoTransaction, nil})
	s.mark(stream.MarkAbort, 1, 0, 1)
	s.mark(stream.MarkBegin, 1, 0, 2)
	s.mark(stream.MarkCommit, 1, 0, 2)
	s.mark(stream.MarkAbort, 1, 0, 2)
	equal(t, []any{s.send(1, 0, 0, true), s.send(1, 0, 1, true), s.visible()}, []any{nil, stream.ErrNoTransaction, "1"})
	s.mark(stream.MarkAbort, 1, 1, 3)
	equal(t, s.send(1, 0, 1, false), stream.ErrFenced)
}

func TestAbortsShareRecordsAndEndWithTheirBatches(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	for i, step := range "aacaapa" { // aborted, committed or plain
		if step != 'p' {
			s.mark(stream.MarkBegin, 1, 0, uint64(i+1))
		}
		equal(t, s.send(1, 0, int32(i), step != 'p'), nil)
		if step == 'c' {
			s.mark(stream.MarkCommit, 1, 0, uint64(i+1))
		}
		s.mark(stream.MarkAbort, 1, 0, uint64(i+1))
	}
	equal(t, []any{s.visible(), f.aborts()}, "[--1--1- 3]")
	s.deleteBefore(4)
	s.mark(stream.MarkBegin, 1, 0, 10)
	equal(t, []any{s.visible(), f.restartStream().visible(), f.aborts()}, "[-1- -1- 2]")
}

func TestOpenTransactionsAreLimitedAndDoNotExpire(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.mark(stream.MarkAbort, 9, 0, 1)
	s.mark(stream.MarkBegin, 1, 0, 1)
	s.send(1, 0, 0, true)
	f.sched.advance(2 * producerLifetime)
	s.Mark(stream.Marker{ProducerID: 2, Number: 2, First: true}, func(error) {})
	s.send(2, 0, 0, true)
	s = f.restartStream()
	lists := f.q.stream.table.producers
	equal(t, []any{s.send(1, 0, 1, true), lists.open, lists.transactional}, "[<nil> 2 2]")
	lists.open = stream.MaxOpenTransactions
	equal(t, []error{s.mark(stream.MarkBegin, 3, 0, 2), s.mark(stream.MarkCommit, 1, 0, 1),
		s.mark(stream.MarkBegin, 3, 0, 2)},
		[]error{stream.ErrTransactionLimit, nil, nil})
}

func TestStableOffsetEndsWithTheAppliedState(t *testing.T) {
	s := newFilesFixture(t).connect()
	s.send(1, 0, 0, false)
	s.send(2, 0, 0, false)
	store := s.local().Store()
	store.RestoreOutcomes(nil, 1)
	changed, _ := store.Changed(1)
	equal(t, s.visible(), "1")
	store.KnowOutcomes(2)
	<-changed
	equal(t, s.visible(), "12")
}

// fixedLoss is a LossKeeper.
type fixedLoss struct{ loss stream.Loss }

func (*fixedLoss) MayJump() bool            { return true }
func (*fixedLoss) Jumped(stream.Range)      {}
func (k *fixedLoss) Loss() stream.Loss      { return k.loss }
func (*fixedLoss) OutcomesLost(uint64, int) {}

func TestLostOutcomesAreIndependentOfLaterTransactions(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	for number, end := range []stream.MarkerKind{stream.MarkAbort, stream.MarkCommit} {
		s.mark(stream.MarkBegin, 1, 0, uint64(number+1))
		s.send(1, 0, int32(number), true)
		s.mark(end, 1, 0, uint64(number+1))
	}
	s.mark(stream.MarkBegin, 2, 0, 1)
	s.send(2, 0, 0, true)
	keeper := &fixedLoss{stream.Loss{Outcomes: 1}}
	f.q.opt.Retention.Losses = keeper
	f.q.Loss().Repair()
	equal(t, []any{s.visible(), len(s.local().Store().OpenTransactions())}, "[- 2]")

	s.mark(stream.MarkAbort, 2, 0, 1) // its record may be older than the batch
	s.mark(stream.MarkBegin, 1, 0, 3)
	s.send(1, 0, 2, true)
	s.mark(stream.MarkAbort, 1, 0, 3)
	equal(t, []any{s.visible(), f.restartStream().visible()}, "[- -]")
	s = f.connect()
	s.mark(stream.MarkAbortLost, 1, 0, 0)
	equal(t, s.visible(), "--")
	s.mark(stream.MarkCommitLost, 2, 0, 0)
	f.q.opt.Retention.Losses = keeper
	f.q.Loss().Repair()
	equal(t, []any{s.visible(), f.restartStream().visible()}, "[--2- --2-]")
}

package queue

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

func (s *testSession) local() stream.LocalLeader { return s.Leader.(stream.LocalLeader) }

// produce returns the offset of a batch, with a star if it is a duplicate, or the error.
func (s *testSession) produce(id int64, epoch int16, sequence int32, count uint32) (result string) {
	p := &stream.Produce{Data: []byte("batch"), Count: count, ProducerID: id, Epoch: epoch, Sequence: sequence}
	s.local().Produce(p, func(r stream.Produced, err error) {
		switch result = fmt.Sprint(r.Offset); {
		case err == stream.ErrOutOfOrder:
			result = "out-of-order"
		case err == stream.ErrFenced:
			result = "fenced"
		case err == stream.ErrUnknownProducer:
			result = "unknown"
		case err != nil:
			result = err.Error()
		case r.Duplicate:
			result += "*"
		}
	})
	return result
}

func (f *fixture) restartStream() *testSession {
	f.restartWith(false, "x-queue-type", "stream")
	return f.connect()
}

func TestProduceIsIdempotent(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	equal(t, s.produce(7, 1, 10, 2), "unknown")
	for i := range int32(6) {
		equal(t, s.produce(7, 1, 10+2*i, 2), fmt.Sprint(2*i))
	}
	s = f.restartStream()
	equal(t, []string{s.produce(7, 1, 12, 2), s.produce(7, 1, 20, 2)}, "[2* 10*]")
	equal(t, []string{s.produce(7, 1, 10, 2), s.produce(7, 1, 20, 1), s.produce(7, 1, 23, 1), s.produce(7, 2, 22, 1)},
		"[out-of-order out-of-order out-of-order out-of-order]")
	equal(t, []string{s.produce(7, 0, 22, 1), s.produce(7, 2, 0, 1), s.produce(7, 1, 22, 1), s.produce(7, 2, 20, 2)},
		"[fenced 12 fenced out-of-order]")
	for _, want := range []string{"[unknown unknown]", "[13 16]"} {
		equal(t, []string{s.produce(8, 0, math.MaxInt32-1, 3), s.produce(8, 0, 1, 1)}, want)
	}
	equal(t, []string{s.produce(-1, -1, -1, 1), s.produce(-1, -1, -1, 1)}, "[17 18]")
}

func TestUnknownProducerStartsWithItsOldestBatch(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	// The first batch has not arrived.
	equal(t, []string{s.produce(1, 0, 1, 1), s.produce(1, 0, 2, 1), s.produce(1, 0, 2, 1)}, "[unknown unknown unknown]")
	equal(t, []string{s.produce(1, 0, 0, 1), s.produce(1, 0, 1, 1), s.produce(1, 0, 0, 1)}, "[0 1 0*]")

	// The stream has forgotten the producer, whose batch 50 has not arrived at first.
	equal(t, []string{s.produce(2, 0, 51, 1), s.produce(2, 0, 50, 1), s.produce(2, 0, 51, 1)}, "[unknown unknown unknown]")
	s = f.restartStream()
	equal(t, []string{s.produce(2, 0, 50, 1), s.produce(2, 0, 51, 1), s.produce(2, 0, 50, 1)}, "[2 3 2*]")

	// A batch of another epoch is no repetition.
	equal(t, []string{s.produce(3, 0, 5, 1), s.produce(3, 1, 5, 1), s.produce(3, 0, 5, 1), s.produce(3, 1, 0, 1)},
		"[unknown unknown fenced 4]")
}

func TestProducerStateAndBatchAreAtomic(t *testing.T) {
	f := newFilesFixture(t)
	f.log.manualSync = true
	f.connect().produce(1, 0, 0, 2)
	f.log.sync()
	s := f.connect()
	equal(t, []string{s.produce(1, 0, 2, 3), s.produce(1, 0, 2, 3)}, "[ ]") // the duplicate waits too
	f.log.crash()
	f.log.manualSync = false
	s = f.restartStream()
	equal(t, []string{s.produce(1, 0, 0, 2), s.produce(1, 0, 2, 3)}, "[0* 2]")
}

func TestIdleKafkaProducerExpires(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.produce(1, 0, 0, 1)
	s.produce(2, 0, 0, 1)
	f.sched.advance(producerLifetime - time.Second)
	s.produce(2, 0, 1, 1)
	f.sched.advance(2 * time.Second)
	s.produce(3, 0, 0, 1)
	s = f.restartStream()
	equal(t, []string{s.produce(2, 0, 0, 1), s.produce(1, 0, 0, 1)}, "[1* 4]")
}

func TestTimestampLead(t *testing.T) {
	f := newFilesFixture(t)
	for _, ahead := range []int64{-5000, 2500, 1000} {
		f.connect().local().Produce(&stream.Produce{Data: []byte("batch"), Count: 1, ProducerID: -1,
			MaxTimestamp: f.sched.Now().UnixMilli() + ahead}, func(stream.Produced, error) {})
	}
	s := f.restartStream()
	s.query(stream.QueryTimestampLead, "")
	equal(t, s.take(), "[{0 3 3000 true} <nil>]")
}

// setValues takes keys and data in turn.
func (s *testSession) setValues(space stream.Space, pairs ...string) (err error) {
	var values []stream.Value
	for i := 0; i < len(pairs); i += 2 {
		values = append(values, stream.Value{Key: pairs[i], Data: []byte(pairs[i+1])})
	}
	s.local().SetValues(space, values, func(result error) { err = result })
	return err
}

func (s *testSession) values(space stream.Space) (text string) {
	s.local().Values(space, func(all []stream.Value, _ error) { text = fmt.Sprintf("%s", all) })
	return text
}

func TestValuesSurviveRestart(t *testing.T) {
	f := newFilesFixture(t)
	s, long := f.connect(), strings.Repeat("k", stream.MaxValueKeyBytes)
	equal(t, s.setValues(stream.SpaceGroups, "b", "1", "a", "2", "c", "3", "b", "4"), nil)
	equal(t, s.setValues(stream.SpaceArchive, long, "5", "a", "6"), nil)
	highest := f.q.stream.table.lastIndex
	equal(t, s.setValues(stream.SpaceArchive, "a", "", "unknown", ""), nil)
	s = f.restartStream()
	equal(t, []string{s.values(stream.SpaceGroups), s.values(stream.SpaceArchive)},
		"[[{a 2} {b 4} {c 3}] [{"+long+" 5}]]")
	equal(t, []any{f.q.stream.table.lastIndex > highest, f.q.stream.table.spaces}, "[true [{3 6} {1 513} {0 0}]]")
}

func TestValueLimitsRefuseTheWholeChange(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	equal(t, s.setValues(0, "a", "1", strings.Repeat("k", stream.MaxValueKeyBytes+1), "2"), stream.ErrValueLimit)
	equal(t, s.setValues(0, "a", "1", "b", strings.Repeat("d", stream.MaxValueBytes+1)), stream.ErrValueLimit)
	f.q.stream.table.spaces[0].values = stream.MaxValues - 1
	equal(t, s.setValues(0, "a", "1", "b", "2"), stream.ErrValueLimit)
	equal(t, s.setValues(0, "c", "1", "c", "2"), nil)
	equal(t, s.setValues(0, "d", "3", "c", ""), nil)
	equal(t, s.values(0), "[{d 3}]")
}

func (s *testSession) deleteBefore(offset uint64) (result string) {
	s.local().DeleteBefore(offset, func(start uint64, err error) { result = fmt.Sprint(start, " ", err) })
	return result
}

func TestDeleteBeforeWithinUnflushedBatch(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.append("", 0, 1)
	s.append("", 2, 3, 4)
	equal(t, []string{s.deleteBefore(3), s.deleteBefore(1), s.deleteBefore(6)},
		"[3 <nil> 3 <nil> 0 "+stream.ErrOutOfRange.Error()+"]")
	for range 2 { // first from the message store, then from the files
		f.restartStream()
		_, r := f.attachReader(offsetArgument, "first")
		equal(t, []any{r.got, f.flush()}, "[[3 4] <nil>]")
	}
}

func TestDeleteBeforeEndKeepsOffsets(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.append("", 0, 1, 2)
	equal(t, f.flush(), nil)
	equal(t, []any{s.deleteBefore(3), f.flush(), f.fileNames()}, "[3 <nil> <nil> []]")
	equal(t, f.restartStream().produce(-1, 0, 0, 1), 3)
}

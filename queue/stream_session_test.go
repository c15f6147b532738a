package queue

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
)

// testSession is a session with a stream that records its callbacks.
type testSession struct {
	stream.Leader
	calls []string
}

func (s *testSession) SetActive(member uint64, active bool) {
	s.calls = append(s.calls, fmt.Sprint(member, ":", active))
}

func (s *testSession) Ended(err error) {
	s.calls = append(s.calls, "ended:"+strconv.Quote(err.Error()))
}

func (s *testSession) take() (calls []string) {
	calls, s.calls = s.calls, nil
	return calls
}

func (f *fixture) connect() *testSession {
	f.t.Helper()
	s := &testSession{}
	var err error
	if s.Leader, err = f.q.ConnectStream(s); err != nil {
		f.t.Fatal(err)
	}
	return s
}

// append publishes one message for each ID, whose body is the ID. Odd IDs have the filter value "odd".
func (s *testSession) append(producer string, ids ...uint64) {
	b := stream.Batch{Format: stream.FormatEntries, Count: uint32(len(ids)), Entries: uint16(len(ids))}
	for _, id := range ids {
		body := fmt.Sprint(id) // not AMQP 1.0, so it becomes the body
		b.Data = append(binary.BigEndian.AppendUint32(b.Data, uint32(len(body))), body...)
		b.Filters = binary.LittleEndian.AppendUint64(b.Filters, id%2*stream.FilterHash("odd"))
	}
	s.Append(&stream.Append{Batch: b, Producer: producer, IDs: ids}, func(err error) {
		s.calls = append(s.calls, fmt.Sprint(ids, err == nil))
	})
}

func (s *testSession) query(kind stream.QueryKind, name string) {
	s.Query(stream.Query{Kind: kind, Name: name}, func(a stream.Answer, err error) {
		s.calls = append(s.calls, fmt.Sprint(a, err))
	})
}

func TestSessionConfirmsWhenDurable(t *testing.T) {
	f := newFilesFixture(t)
	f.log.manualSync = true
	s, other := f.connect(), f.connect()
	s.append("p", 0, 1)
	other.append("p", 1) // a duplicate of a message that is not durable yet
	other.query(stream.QuerySequence, "p")
	equal(t, []any{s.calls, other.calls, f.q.stream.store.Status().Committed}, "[[] [] 0]")
	f.log.sync()
	equal(t, []any{s.take(), other.take()}, "[[[0 1] true] [[1] true {0 2 1 true} <nil>]]")
	equal(t, f.q.stream.store.Status().Committed, 2)
}

func TestSessionDeduplicates(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.append("p", 1, 2, 5)
	f.publish("amqp")
	s.append("p", 2, 5, 7, 8)
	s.append("", 1)
	s.append("q", 3)
	for i := range 3 {
		s.append("p", 8)
		_, r := f.attachReader(offsetArgument, int32(1))
		equal(t, []any{r.got, r.offsets}, "[[2 5 amqp 7 8 1 3] [1 2 3 4 5 6 7]]")
		_, r = f.attachReader(offsetArgument, "first", filterArgument, "odd")
		equal(t, r.got, "[1 5 7 1 3]")
		equal(t, f.q.Producers(), "map[p:8 q:3]")
		if i == 1 {
			equal(t, []any{f.flush(), f.log.liveRefs() - fileRecords}, "[<nil> 2]")
		}
		f.restartWith(false, "x-queue-type", "stream")
		s = f.connect()
	}
}

// TestBatchAndSequenceAreAtomic checks that a crash cannot keep a sequence without its batch, which
// would drop the retry as a duplicate.
func TestBatchAndSequenceAreAtomic(t *testing.T) {
	f := newFilesFixture(t)
	f.connect().append("p", 1)
	f.log.manualSync = true
	f.connect().append("p", 2)
	f.log.crash()
	f.log.manualSync = false
	f.restartWith(false, "x-queue-type", "stream")
	f.connect().append("p", 1, 2)
	_, r := f.attachReader(offsetArgument, "first")
	equal(t, r.got, "[1 2]")
}

func TestStoredOffsets(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.StoreOffset("a", 7)
	s.StoreOffset("a", 3)
	s.StoreOffset("b", 0)
	f.restartWith(false, "x-queue-type", "stream")
	s = f.connect()
	for _, name := range []string{"a", "b", "c"} {
		s.query(stream.QueryOffset, name)
	}
	equal(t, s.take(), "[{0 0 3 true} <nil> {0 0 0 true} <nil> {0 0 0 false} <nil>]")
	equal(t, f.log.liveRefs(), 2)
}

func TestRepeatedOffsetReplacesOnlyOlderOnes(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	s.WriteOffset(stream.OffsetWrite{Name: "advanced", Offset: 9, Issued: 3})
	s.WriteOffset(stream.OffsetWrite{Name: "older", Offset: 9, Issued: 1})
	s.WriteOffset(stream.OffsetWrite{Name: "rewound", Offset: 0, Issued: 1})
	s.StoreOffset("rewound", 0)
	f.restartWith(false, "x-queue-type", "stream")
	s = f.connect()
	for _, name := range []string{"advanced", "new", "older", "rewound"} {
		s.WriteOffset(stream.OffsetWrite{Name: name, Offset: 5, Issued: 2, Late: true})
	}
	equal(t, f.q.StoredOffsets(), "map[advanced:9 new:5 older:5 rewound:0]")
	s.WriteOffset(stream.OffsetWrite{Name: "advanced", Offset: 1, Issued: 1}) // from a node with a slow clock
	s.WriteOffset(stream.OffsetWrite{Name: "advanced", Offset: 9, Issued: 3, Late: true})
	equal(t, f.q.StoredOffsets()["advanced"], 1)

	now := f.sched.now.UnixNano()
	s.WriteOffset(stream.OffsetWrite{Name: "ahead", Offset: 1, Issued: now + 720*3600e9})
	s.WriteOffset(stream.OffsetWrite{Name: "ahead", Offset: 2, Issued: now})
	s.WriteOffset(stream.OffsetWrite{Name: "ahead", Offset: 3, Issued: now + 1, Late: true})
	equal(t, f.q.StoredOffsets()["ahead"], 3)
}

func TestSessionEnds(t *testing.T) {
	f := newFilesFixture(t)
	f.log.manualSync = true
	closed, invalid, s := f.connect(), f.connect(), f.connect()
	closed.append("", 1)
	closed.Close()
	closed.append("", 2)
	equal(t, closed.take(), "[[1] false [2] false]")
	invalid.append("p")
	invalid.append("", 3)
	equal(t, invalid.take(), `[[] false ended:"the stream has no reachable leader" [3] false]`)
	f.checkCounts(1, 0)
	s.append("", 4)
	if _, _, err := f.q.Delete(false, false); err != nil {
		t.Fatal(err)
	}
	f.log.sync()
	equal(t, s.take(), `[[4] false ended:"the stream was deleted"]`)
	equal(t, f.log.liveRefs(), 0)
}

func TestSingleActiveConsumerGroups(t *testing.T) {
	f := newFilesFixture(t)
	a, b := f.connect(), f.connect()
	a.Join(1, "plain", -1)
	a.Join(2, "plain", -1)
	b.Join(1, "plain", -1)
	a.Join(3, "partitioned", 1)
	b.Join(2, "partitioned", 1)
	b.Deactivated(2) // it was never active
	equal(t, []any{a.take(), b.take()}, "[[1:true 3:true 3:false] []]")
	a.Deactivated(3)
	equal(t, b.take(), "[2:true]")
	a.Close()
	equal(t, []any{a.take(), b.take()}, "[[] [1:true]]")
}

func TestLaterMemberSetsPartitionOfGroup(t *testing.T) {
	f := newFilesFixture(t)
	a, b := f.connect(), f.connect()
	a.Join(1, "group", -1)
	b.Join(1, "group", 1)
	a.Deactivated(1)
	a.Join(2, "group", -1)
	equal(t, []any{a.take(), b.take()}, "[[1:true 1:false] [1:true]]")
}

// TestFormat2TrackedOffsets checks that recovery turns the tracked offsets of data format 2 into state
// records.
func TestFormat2TrackedOffsets(t *testing.T) {
	f := newFilesFixture(t)
	f.publish("0", "1", "2")
	a := f.log.Begin()
	a.Store([]uint64{1, auxIndexBase}, 0, []byte{attrOldTag, 1, 'a'}, nil, nil, nil)
	a.Store([]uint64{1, auxIndexBase + 1}, 0, []byte{attrOldTag, 1, 'b'}, nil, nil, nil)
	a.Control(controlOldOffset, 1, auxIndexBase, 3)
	a.Commit()
	for range 2 {
		f.restartWith(false, "x-queue-type", "stream")
		equal(t, []any{f.q.TrackedOffsets(), f.log.liveRefs()}, "[map[a:2] 4]")
	}
	_, s := f.attachTracked("a", offsetArgument, "first")
	equal(t, s.got, "[2]")
}

// A deposed leader must not answer a query. An operation that logs nothing must therefore not
// complete the query before it, whose entry is not committed yet.
func TestLaterOperationDoesNotCompleteQuery(t *testing.T) {
	f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), replicated: true}
	f.q = f.queue(1, true, table("x-queue-type", "stream"))
	f.log.manualSync = true
	s := f.connect()
	s.StoreOffset("a", 1)
	f.log.sync()
	s.query(stream.QueryOffset, "a")
	s.StoreOffset("a", 1)
	equal(t, s.take(), "[]")
	f.log.sync()
	equal(t, s.take(), "[{0 0 1 true} <nil>]")
}

// TestOnlyProgressQueryLogsNothing checks that reporting the lag of many consumers costs no Raft entries.
func TestOnlyProgressQueryLogsNothing(t *testing.T) {
	for kind, logs := range map[stream.QueryKind]bool{stream.QueryBounds: true, stream.QueryProgress: false} {
		f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), replicated: true}
		f.q = f.queue(1, true, table("x-queue-type", "stream"))
		counting := &countingLog{Log: f.log}
		f.q.opt.Log = counting
		s := f.connect()
		s.query(kind, "")
		equal(t, []any{len(s.calls), counting.appends > 0}, fmt.Sprint([]any{1, logs}))
	}
}

type countingLog struct {
	Log
	appends int
}

func (l *countingLog) Begin() Append {
	l.appends++
	return l.Log.Begin()
}

package queue

import (
	"errors"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
)

// attachTracked attaches and starts a stream consumer whose offset is tracked under tag.
func (f *fixture) attachTracked(tag string, args ...any) (*Consumer, *streamSink) {
	f.t.Helper()
	s := &streamSink{testSink: *newSink()}
	c, err := f.q.Attach(ConsumerOptions{Tag: tag, Prefetch: 4,
		Arguments: table(append([]any{offsetTrackingArgument, true}, args...)...), Sink: s})
	if err != nil {
		f.t.Fatal(err)
	}
	c.Start()
	f.sched.runPageIns()
	return c, s
}

func TestTrackedOffset(t *testing.T) {
	f := newStreamFixture(t)
	f.publish("0", "1", "2", "3", "4", "5", "6", "7")
	c, s := f.attachTracked("a", offsetArgument, "first")
	equal(t, s.take(), "[0 1 2 3]")
	f.settle(func(b *Batch) { b.Settle(c, 1, 1) })
	f.settle(func(b *Batch) { b.Settle(c, 3, 3) })
	c.Release()
	next := []string{"[1 2 3 4]", "[5 6 7]", "[]"}
	for i, want := range next {
		if i == 1 { // relocate the record and crash
			r := f.q.stream.table.byKey[stateKey{stateTag, "a"}]
			Relocate([]*Queue{f.q}, r.loc, []uint64{1, r.index},
				func(live []uint64) uint64 { return f.log.move(r.loc, live) })
			f.restartWith(false, "x-queue-type", "stream")
		}
		c, s = f.attachTracked("a", offsetArgument, "first")
		equal(t, s.take(), want)
		f.settle(func(b *Batch) { b.Settle(c, 1, 9) })
		f.sched.runPageIns()
		if i == 0 { // leave the first of the new deliveries unacknowledged
			equal(t, s.take(), "[5 6 7]")
			f.settle(func(b *Batch) { b.Settle(c, 6, 7) })
		}
		c.Release()
	}
	_, s = f.attachTracked("b")
	equal(t, s.got, "[]") // RabbitMQ's default is next
	c, s = f.attachTracked("c", offsetArgument, "first")
	equal(t, s.take(), "[0 1 2 3]")
	visited := 0
	f.q.VisitLive(func(uint64, uint32) { visited++ })
	equal(t, visited, 8+1)
	if _, _, err := f.q.Delete(false, false); err != nil {
		t.Fatal(err)
	}
	f.settle(func(b *Batch) { b.Settle(c, 1, 9) })
	equal(t, f.log.liveRefs(), 0)
}

// TestOffsetIsNotTracked checks that tracking requires both the argument and a tag chosen by the
// client.
func TestOffsetIsNotTracked(t *testing.T) {
	f := newStreamFixture(t)
	f.publish("0", "1")
	for _, o := range []ConsumerOptions{
		{Tag: "a", Arguments: table(offsetArgument, "first")},
		{Tag: "a", Arguments: table(offsetArgument, "first", offsetTrackingArgument, false)},
		{Tag: "amq.ctag-x", Arguments: table(offsetArgument, "first", offsetTrackingArgument, true)},
	} {
		for range 2 {
			s := &streamSink{testSink: *newSink()}
			o.Sink, o.Prefetch = s, 10
			c, err := f.q.Attach(o)
			if err != nil {
				t.Fatal(err)
			}
			c.Start()
			f.sched.runPageIns()
			equal(t, s.got, "[0 1]")
			f.settle(func(b *Batch) { b.Settle(c, 1, 2) })
			c.Release()
		}
	}
	_, err := f.q.Attach(ConsumerOptions{Tag: "a", Prefetch: 1, Arguments: table(offsetTrackingArgument, "yes"),
		Sink: newSink()})
	var e *message.Error
	if !errors.As(err, &e) || e.Code != message.PreconditionFailed {
		t.Fatal(err)
	}
	equal(t, f.q.Stats().Consumers, 0)
	f.q.stream.table.offsets = stream.MaxOffsets
	if _, err = f.q.Attach(ConsumerOptions{Tag: "b", Prefetch: 1, Arguments: table(offsetTrackingArgument,
		true), Sink: newSink()}); !errors.As(err, &e) || e.Code != message.ResourceError {
		t.Fatal(err)
	}
	equal(t, f.q.Stats().Consumers, 0)
}

// TestTrackedInMemory checks that a stream without a log also tracks offsets.
func TestTrackedInMemory(t *testing.T) {
	f := &fixture{t: t, sched: newTestScheduler()}
	a, err := ParseArguments("/", "q", table("x-queue-type", "stream"))
	if err != nil {
		t.Fatal(err)
	}
	f.q = New(Options{ID: 1, VHost: "/", Name: "q", Durable: true, Arguments: a, Clock: f.sched, Scheduler: f.sched})
	send := func(body string) {
		b := NewBatch()
		b.Publish(newMessage(body, true), []*Queue{f.q})
		b.Commit(nil)
	}
	send("0")
	send("1")
	c, s := f.attachTracked("a", offsetArgument, "first")
	send("2")
	f.sched.runPageIns()
	equal(t, s.got, "[0 1 2]")
	b := NewBatch()
	b.Settle(c, 1, 2)
	b.Commit(nil)
	c.Release()
	_, s = f.attachTracked("a")
	equal(t, s.got, "[2]")
	f.checkCounts(3, 0)
}

// TestAwaitReplayKeepsStateRecords tracks an offset in a stream whose records in the log are orphans.
func TestAwaitReplayKeepsStateRecords(t *testing.T) {
	f := newFilesFixture(t)
	f.fill(10)
	f.connect().StoreOffset("old", 7)
	last := f.q.stream.table.lastIndex
	f.q.Close()
	f.q = f.queue(1, true, table("x-queue-type", "stream"))
	f.q.AwaitReplay(last)
	c, _ := f.attachTracked("new", offsetArgument, "first")
	f.settle(func(b *Batch) { b.Settle(c, 1, 2) })
	c.Release()
	f.restartWith(true, "x-queue-type", "stream")
	equal(t, []any{f.q.StoredOffsets(), f.q.TrackedOffsets()}, "[map[old:7] map[new:2]]")
}

func TestAwaitReplayDoesNotSkipArchivedOffsets(t *testing.T) {
	f := newFilesFixture(t)
	f.fill(10)
	f.q.Close()
	f.q = f.queue(1, true, table("x-queue-type", "stream"))
	f.q.stream.store.Trim(5) // as local retention has left the files
	f.q.AwaitReplay(0)
	f.q.Configure(Settings{Archive: &ArchiveSettings{Store: "cold"}}) // the broker applies policies afterwards
	_, err := f.q.stream.store.Read(0, new([]byte))
	equal(t, err, stream.ErrUnavailable)
}

package queue

import (
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// newStores returns the Stores of a node that keeps its files in fs.
func newStores(t *testing.T, fs persistence.FS, flushBytes int) *stream.Stores {
	t.Helper()
	logger := slog.New(slog.DiscardHandler)
	dir, err := persistence.OpenStreams(fs, false, logger)
	if err != nil {
		t.Fatal(err)
	}
	return stream.NewStores(stream.Options{Directory: dir, FlushBytes: flushBytes, Logger: logger})
}

// openStore recovers a Store from the fixture's files. It has no workers, so only flush writes files.
func (f *fixture) openStore(id uint64) *stream.Store {
	f.t.Helper()
	stores := newStores(f.t, f.files, 0)
	stores.Close()
	store, err := stores.Open(id, stream.Name{}, false)
	if err != nil {
		f.t.Fatal(err)
	}
	return store
}

// newFilesFixture creates a stream with segment files.
func newFilesFixture(t *testing.T, args ...any) *fixture {
	f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), files: memfs.New()}
	f.q = f.queue(1, true, table(append([]any{"x-queue-type", "stream"}, args...)...))
	return f
}

// flush writes the durable messages to the files.
func (f *fixture) flush() error {
	err := f.q.stream.store.Flush() // asks the queue to commit
	f.q.PageIn()
	if err != nil {
		return err
	}
	return f.q.stream.store.Flush()
}

// fill publishes n messages, one per second, and flushes after each offset that ends with 9.
func (f *fixture) fill(n int) {
	for range n {
		f.publish(fmt.Sprint(f.q.stream.end))
		f.sched.advance(time.Second)
		if f.sched.runPageIns(); f.q.stream.end%10 == 0 {
			_ = f.flush() // the tests check the outcome
		}
	}
}

func (f *fixture) fileNames() []string {
	names, _ := f.files.ReadDir("stream")
	return names
}

// corruptChunk changes a byte in the nth chunk of the first file, which fill has written.
func (f *fixture) corruptChunk(n int) {
	f.t.Helper()
	file, err := f.files.OpenFile("stream/"+f.fileNames()[0], false)
	if err == nil {
		_, err = file.WriteAt([]byte{0xff}, int64(200+n*318))
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// fileRecords is the number of log records in which a stream keeps the range of its files.
const fileRecords = 2

func TestStreamFiles(t *testing.T) {
	f := newFilesFixture(t)
	f.fill(105)
	equal(t, f.log.liveRefs(), 5+fileRecords)
	f.checkCounts(105, 0)
	if stats := f.q.Stats(); stats.Ready != 105 || stats.Settled != 0 || stats.Bytes != 1570 {
		t.Fatalf("%+v", stats)
	}
	for range 2 {
		for at, want := range map[any]string{int32(7): "[7 104]", int32(98): "[98 104]", int32(101): "[101 104]",
			"last": "[104 104]", "2s": "[103 104]", "30s": "[75 104]", "99s": "[6 104]"} {
			c, s := f.attachReader(offsetArgument, at)
			if got := fmt.Sprint([]int64{s.offsets[0], s.offsets[len(s.offsets)-1]}); got != want ||
				len(s.got) != int(s.offsets[len(s.offsets)-1]-s.offsets[0])+1 {
				t.Fatalf("%v: %s in %d, want %s", at, got, len(s.got), want)
			}
			c.Release()
		}
		f.restartWith(false, "x-queue-type", "stream")
	}
}

// TestCrashBetweenFlushAndCut checks that messages that a crash left in both the files and the log are
// delivered once.
func TestCrashBetweenFlushAndCut(t *testing.T) {
	f := newFilesFixture(t)
	f.log.manualSync = true
	for range 30 {
		f.publish("x")
	}
	f.log.sync()
	equal(t, []any{f.flush(), f.log.liveRefs() - fileRecords}, "[<nil> 0]")
	f.log.crash()
	f.sched.pageIns = nil
	f.restartWith(false, "x-queue-type", "stream")
	f.checkCounts(30, 0)
	equal(t, len(f.q.stream.records), 0)
	_, s := f.attachReader(offsetArgument, "first")
	equal(t, len(s.got), 30)
	equal(t, len(f.sched.tasks), 0)
}

// TestOnlyDurableMessagesAreFlushed checks that a file never has a message that a crash can take from
// the log.
func TestOnlyDurableMessagesAreFlushed(t *testing.T) {
	f := newFilesFixture(t)
	f.log.manualSync = true
	f.publish("x")
	equal(t, []any{f.flush(), f.fileNames()}, "[<nil> []]")
}

func TestRetentionDeletesFiles(t *testing.T) {
	f := newFilesFixture(t, segmentArgument, int32(400), "x-max-length-bytes", int32(1000))
	f.fill(500)
	ready, _, _ := f.q.Counts()
	if ready > 90 || len(f.fileNames()) > 3 {
		t.Fatalf("%d messages in %v", ready, f.fileNames())
	}
	_, reader := f.attachReader(offsetArgument, "first")
	equal(t, len(reader.got), ready)
	s := f.q.Settings()
	s.MaxAge = 10 * time.Second
	f.q.Configure(s)
	f.sched.advance(time.Minute)
	equal(t, f.flush(), "<nil>")
	if now, _, _ := f.q.Counts(); now >= ready || len(f.fileNames()) > 1 {
		t.Fatalf("%d messages in %v after a minute", now, f.fileNames())
	}
	if _, _, err := f.q.Delete(false, false); err != nil {
		t.Fatal(err)
	}
	equal(t, []any{f.flush(), f.fileNames()}, "[<nil> []]")
}

// TestMissingFileIsReported removes files of a stream whose log has nothing left but its live records.
func TestMissingFileIsReported(t *testing.T) {
	for name, pick := range map[string]func(all []string) []string{
		"none":   func([]string) []string { return nil },
		"oldest": func(all []string) []string { return all[:1] },
		"middle": func(all []string) []string { return all[1:2] },
		"newest": func(all []string) []string { return all[len(all)-1:] },
		"all":    func(all []string) []string { return all },
	} {
		t.Run(name, func(t *testing.T) {
			args := []any{"x-queue-type", "stream", segmentArgument, int32(400), "x-max-length-bytes", int32(2000)}
			f := newFilesFixture(t, args[2:]...)
			f.fill(500)
			before := f.q.stream.store.Status()
			for _, file := range pick(f.fileNames()) {
				equal(t, f.files.Remove("stream/"+file), "<nil>")
			}
			f.log.order = slices.DeleteFunc(f.log.order, func(item any) bool {
				r, isRecord := item.(*memoryRecord)
				return !isRecord || r.live == 0
			})
			f.restartWith(false, args[:4]...)
			after := f.q.stream.store.Status()
			equal(t, []any{before.Start > 0, after.Start == before.Start, f.q.stream.end}, "[true true 500]")
			equal(t, f.q.Stats().Corrupt > 0, name != "none")
		})
	}
}

// TestFilesOutliveUnsyncedStart checks that a crash cannot make a file that retention has deleted look lost.
func TestFilesOutliveUnsyncedStart(t *testing.T) {
	args := []any{"x-queue-type", "stream", segmentArgument, int32(400)}
	f := newFilesFixture(t, args[2:]...)
	f.fill(200)
	files := len(f.fileNames())
	f.log.sync()
	f.log.manualSync = true
	f.q.stream.store.Trim(100)
	equal(t, []any{f.flush(), len(f.fileNames()) - files}, "[<nil> 0]")
	f.log.sync()
	equal(t, []any{f.flush(), len(f.fileNames()) < files}, "[<nil> true]")
	f.log.crash()
	f.restartWith(false, args...)
	equal(t, []any{f.q.stream.store.Status().Start, f.q.Stats().Corrupt}, "[100 0]")
}

// TestSegmentsRollByAge checks that a quiet stream completes its segments, so that max-age can remove them.
func TestSegmentsRollByAge(t *testing.T) {
	f := newFilesFixture(t, "x-stream-max-segment-age", "10s", "x-max-age", "30s")
	f.fill(100)
	if stats := f.q.Stats(); stats.Ready < 30 || stats.Ready > 40 || stats.Segments > 4 {
		t.Fatalf("%d messages in %d segments", stats.Ready, stats.Segments)
	}
}

// acceptDamage is an operator's decision on all known damage.
func (f *fixture) acceptDamage() {
	session, err := f.q.ConnectStream(nil)
	equal(f.t, err, "<nil>")
	defer session.Close()
	for _, d := range f.q.stream.store.Damage() {
		session.(stream.LocalLeader).AcceptDamage(d, func(err error) { equal(f.t, err, "<nil>") })
	}
	f.sched.advance(time.Second)
	f.sched.runPageIns()
}

// TestCorruptChunkStopsConsumers checks that consumers pass corrupt messages only after a decision, which outlasts a
// restart and covers no other chunk.
func TestCorruptChunkStopsConsumers(t *testing.T) {
	f := newFilesFixture(t)
	f.fill(60)
	f.corruptChunk(2)
	_, s := f.attachReader(offsetArgument, "first")
	tasks := f.q.TakeTasks(10)
	equal(t, []any{tasks[0].Kind, tasks[0].Seq}, fmt.Sprint([]any{TaskReportCorrupt, 21}))
	f.sched.advance(time.Second)
	f.sched.runPageIns()
	equal(t, []any{len(s.got), len(f.q.TakeTasks(10)), f.q.stream.store.Damage()}, "[20 0 [{20 30}]]")
	f.acceptDamage()
	equal(t, []any{len(s.got), s.offsets[19], s.offsets[20]}, "[50 19 30]")
	f.corruptChunk(3)
	f.restartWith(false, "x-queue-type", "stream")
	_, s = f.attachReader(offsetArgument, "first")
	equal(t, []any{len(s.got), f.q.stream.store.Damage()}, "[20 [{30 40}]]")
}

// failFiles makes an operation on the files fail, or none if op is empty.
func (f *fixture) failFiles(op string) {
	f.files.SetFault(func(_ int, have, _ string) error {
		if have == op {
			return fmt.Errorf("cannot %s now", op)
		}
		return nil
	})
}

// TestFlushFailureKeepsMessagesInLog checks that messages that cannot be flushed stay in the log, and
// stay readable.
func TestFlushFailureKeepsMessagesInLog(t *testing.T) {
	f := newFilesFixture(t)
	f.failFiles("sync")
	f.fill(50)
	equal(t, f.log.liveRefs(), 50)
	_, s := f.attachReader(offsetArgument, "first")
	equal(t, len(s.got), 50)
	f.failFiles("")
	f.fill(10)
	equal(t, f.log.liveRefs(), fileRecords)
	_, s = f.attachReader(offsetArgument, "first")
	equal(t, len(s.got), 60)
}

// unreadableFS fails to open files while failing is set.
type unreadableFS struct {
	persistence.FS
	failing bool
}

func (u *unreadableFS) OpenFile(name string, create bool) (persistence.File, error) {
	if u.failing {
		return nil, fmt.Errorf("cannot open %s now", name)
	}
	return u.FS.OpenFile(name, create)
}

// TestStreamRetriesTemporaryReadError checks that temporarily unreadable messages are read later
// instead of being skipped.
func TestStreamRetriesTemporaryReadError(t *testing.T) {
	f, fs := newFilesFixture(t), &unreadableFS{FS: memfs.New()}
	stores := newStores(t, fs, 0)
	stores.Close()
	store, _ := stores.Open(1, stream.Name{}, false)
	f.q.AttachStore(store)
	f.fill(20)
	fs.failing = true
	_, s := f.attachReader(offsetArgument, "first")
	f.sched.advance(time.Second)
	f.sched.runPageIns()
	equal(t, []any{len(s.got), len(f.q.TakeTasks(10))}, "[0 1]")
	fs.failing = false
	f.sched.advance(time.Second)
	f.sched.runPageIns()
	equal(t, len(s.got), 20)
}

// TestCorruptRecordBecomesGap checks that a message that recovery finds corrupt in the log keeps its
// offset.
func TestCorruptRecordBecomesGap(t *testing.T) {
	f := newFilesFixture(t)
	f.publish("0", "1", "2", "3")
	f.log.corrupt[f.q.stream.records[1].loc] = true
	f.restartWith(false, "x-queue-type", "stream")
	equal(t, []any{len(f.sched.tasks), f.q.Stats().Corrupt}, "[1 1]")
	f.fill(50)
	_, s := f.attachReader(offsetArgument, "first")
	equal(t, s.offsets, "[0]")
	f.acceptDamage()
	equal(t, []any{s.offsets[:3], len(s.got)}, "[[0 2 3] 53]")
}

// TestUnreadableRecordStopsPublishing checks that a record that may become readable is neither skipped
// nor released.
func TestUnreadableRecordStopsPublishing(t *testing.T) {
	f := newFilesFixture(t)
	f.publish("0", "1", "2")
	f.log.busy = map[uint64]bool{f.q.stream.records[1].loc: true}
	f.restartWith(false, "x-queue-type", "stream")
	b := NewBatch()
	b.Publish(newMessage("3", true), []*Queue{f.q})
	b.Commit(f.log)
	equal(t, []any{len(b.Refused()), f.flush()}, "[1 <nil>]")
	if _, err := f.q.Persist(1); err == nil {
		t.Fatal("Persist lets a conversion begin that Convert refuses")
	}
	f.log.busy = nil
	f.restartWith(false, "x-queue-type", "stream")
	_, s := f.attachReader(offsetArgument, "first")
	equal(t, s.got, "[0 1 2]")
}

// TestMissingStreamMessagesAreReported checks that recovery reports messages that are in neither the
// log nor the files, and does not reuse their offsets.
func TestMissingStreamMessagesAreReported(t *testing.T) {
	for _, count := range []int{60, 65} { // without and with later messages in the log
		f := newFilesFixture(t)
		f.fill(count)
		file, _ := f.files.OpenFile("stream/"+f.fileNames()[0], false)
		if err := file.Truncate(400); err != nil {
			t.Fatal(err)
		}
		f.restartWith(false, "x-queue-type", "stream")
		f.fill(120 - count)
		f.checkCounts(120, 0)
		_, s := f.attachReader(offsetArgument, "first")
		equal(t, len(s.got), 10)
		f.acceptDamage()
		equal(t, []any{len(s.got), s.offsets[9], s.offsets[10]}, "[70 9 60]")
		tasks := f.q.TakeTasks(10)
		equal(t, []any{tasks[len(tasks)-1].Kind, tasks[len(tasks)-1].Seq}, fmt.Sprint([]any{TaskReportCorrupt, 11}))
		_, s = f.attachReader(offsetArgument, message.Timestamp(f.sched.now.Unix()-30))
		equal(t, s.offsets[len(s.offsets)-1], 119)
	}
}

// TestConcurrentStream publishes from several goroutines while readers consume and the workers flush.
// Every reader must receive every message.
func TestConcurrentStream(t *testing.T) {
	const publishers, batches, size = 3, 60, 10
	const total = publishers * batches * size
	sched, log, stores := &asyncScheduler{}, newMemoryLog(), newStores(t, memfs.New(), 1000)
	store, _ := stores.Open(1, stream.Name{}, false)
	a, err := ParseArguments("/", "q", table("x-queue-type", "stream", segmentArgument, int32(5000)))
	if err != nil {
		t.Fatal(err)
	}
	q := New(Options{ID: 1, Durable: true, Arguments: a, Log: log, Clock: sched, Scheduler: sched, Stream: store})
	var wg sync.WaitGroup
	for i := range 4 {
		s := &ackSink{wake: make(chan struct{}, 1), seen: map[string]int{}}
		c, err := q.Attach(ConsumerOptions{Sink: s, Prefetch: uint16(10 * (i + 1)),
			Arguments: table(offsetArgument, "first")})
		if err != nil {
			t.Fatal(err)
		}
		c.Start()
		wg.Go(func() {
			ackAll(c, s, log, total)
			if len(s.seen) != total {
				t.Errorf("reader %d saw %d messages, want %d", i, len(s.seen), total)
			}
			c.Release()
		})
	}
	for p := range publishers {
		wg.Go(func() {
			b := NewBatch()
			for n := range batches {
				for i := range size {
					b.Publish(newMessage(strconv.Itoa(p*1e6+n*1000+i), true), []*Queue{q})
				}
				b.Commit(log)
				stores.Wait(nil)
			}
		})
	}
	wg.Wait()
	stores.Close()
	sched.wg.Wait()
	if n := q.Stats(); n.Ready != total || log.liveRefs() > 200 {
		t.Fatalf("%d messages, %d of them in the log", n.Ready, log.liveRefs())
	}
}

// TestCrashDuringStreamDeletion checks that a stream whose definition survives its deletion has all its
// messages if the tombstone was lost, and otherwise none.
func TestCrashDuringStreamDeletion(t *testing.T) {
	for _, durable := range []bool{false, true} {
		f := newFilesFixture(t)
		f.fill(25)
		f.log.sync()
		f.log.manualSync = true
		if _, _, err := f.q.Delete(false, false); err != nil {
			t.Fatal(err)
		}
		equal(t, []any{f.flush(), len(f.fileNames())}, "[<nil> 1]")
		want := 25
		if durable { // the crash precedes the removal of the files
			f.log.sync()
			want = 0
		}
		f.log.crash()
		f.log.manualSync, f.sched.pageIns = false, nil
		for range 2 { // the files of the next messages must survive the tombstone
			f.restartWith(false, "x-queue-type", "stream")
			_, s := f.attachReader(offsetArgument, "first")
			equal(t, len(s.got), want)
			f.fill(15)
			want += 15
		}
	}
}

// TestFilesAreDeletedWhileTheStartMoves checks that a stream frees its disk even if retention is faster than an fsync.
func TestFilesAreDeletedWhileTheStartMoves(t *testing.T) {
	f := newFilesFixture(t, segmentArgument, int32(400))
	f.fill(200)
	files := len(f.fileNames())
	f.log.sync()
	f.log.manualSync = true
	for _, start := range []uint64{100, 150} {
		f.log.sync()
		f.q.stream.store.Trim(start)
		equal(t, f.flush(), "<nil>")
	}
	equal(t, len(f.fileNames()) < files, true)
	f.log.crash()
	f.restartWith(false, "x-queue-type", "stream", segmentArgument, int32(400))
	equal(t, []any{f.q.stream.store.Status().Start, f.q.Stats().Corrupt}, "[100 0]")
}

// TestUnreadableJumpLosesNoMessage damages a jump in the log, and removes it with the messages before it in its file.
func TestUnreadableJumpLosesNoMessage(t *testing.T) {
	for _, inLog := range []bool{true, false} {
		f := newFilesFixture(t, segmentArgument, int32(400))
		f.fill(10)
		f.q.opt.Retention.Losses = &fixedLoss{stream.Loss{Offsets: 1}}
		f.q.Loss().Repair()
		want := "[[] 50]"
		if inLog {
			f.log.corrupt[f.q.stream.records[0].loc] = true
			f.restartWith(false, "x-queue-type", "stream")
		}
		f.fill(40)
		if !inLog {
			equal(t, []any{f.flush(), f.files.Remove("stream/" + f.fileNames()[0])}, "[<nil> <nil>]")
			f.restartWith(false, "x-queue-type", "stream")
			lost, jump := f.q.stream.store.Damage(), f.q.stream.jumps[0]
			equal(t, []any{lost[0], lost[1].First == jump.End}, "[{0 10} true]")
			f.acceptDamage()
			want = fmt.Sprintf("[[] %d]", 40-(lost[1].End-lost[1].First))
		}
		page, err := f.q.stream.store.Read(10, new([]byte))
		equal(t, []any{page.End-page.Offset > stream.MinJump, err}, "[true <nil>]")
		_, s := f.attachReader(offsetArgument, "first")
		equal(t, []any{f.q.stream.store.Damage(), len(s.got)}, want)
	}
}

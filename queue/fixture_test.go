package queue

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// memoryLog is an in-memory Log. It keeps every record and control record in order, counts live
// references, and can replay itself into new queues.
type memoryLog struct {
	mu          sync.Mutex
	records     map[uint64]*memoryRecord
	order       []any  // *memoryRecord and memoryControl values in append order
	end         uint64 // position of the next record
	appends     int
	cached      uint64 // records at or after this position are cached in memory
	corrupt     map[uint64]bool
	busy        map[uint64]bool // positions whose reads fail temporarily
	reads       int
	beforeRead  func() // called before each Read
	manualSync  bool   // appends become durable only when sync is called
	synced      uint64 // positions before this are durable
	syncedItems int    // number of items in order that are durable
	waiters     []interface{ OnDurable(uint64) }
}

type memoryRecord struct {
	pos     uint64
	refs    []uint64
	flags   uint8
	attr    []byte
	payload []byte
	live    int
}

type memoryControl struct {
	kind        uint8
	group, x, y uint64
}

var (
	errMoved   = errors.New("moved")
	errCorrupt = checksumError{}
	errBusy    = errors.New("temporarily unreadable")
)

// checksumError is the error for a corrupt record.
type checksumError struct{}

func (checksumError) Error() string { return "bad checksum" }
func (checksumError) Corrupt() bool { return true }

func newMemoryLog() *memoryLog {
	return &memoryLog{records: map[uint64]*memoryRecord{}, end: 1 << 32, corrupt: map[uint64]bool{}}
}

func (l *memoryLog) Begin() Append { return &memoryAppend{l: l} }

func (l *memoryLog) Cached(pos uint64, size uint32, dst []byte) ([]byte, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.records[pos]
	if r == nil || pos < l.cached || l.corrupt[pos] || l.busy[pos] {
		return dst, false
	}
	if len(r.payload) != int(size) {
		panic(fmt.Sprintf("requested size %d, but the record has %d bytes", size, len(r.payload)))
	}
	return append(dst, r.payload...), true
}

func (l *memoryLog) Read(pos uint64, size uint32, dst []byte) ([]byte, error) {
	if l.beforeRead != nil {
		l.beforeRead()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads++
	r := l.records[pos]
	switch {
	case r == nil:
		return dst, errMoved
	case l.corrupt[pos]:
		return dst, errCorrupt
	case l.busy[pos]:
		return dst, errBusy
	}
	return append(dst, r.payload...), nil
}

func (l *memoryLog) ReadBatch(pos []uint64, size []uint32, dst []byte, visit func(int, []byte)) error {
	for i := range pos {
		p, err := l.Read(pos[i], size[i], dst[:0])
		if err != nil {
			return err
		}
		visit(i, p)
	}
	return nil
}

// Notify treats every append as durable unless manualSync is set.
func (l *memoryLog) Notify(pos uint64, w interface{ OnDurable(pos uint64) }) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.manualSync || pos < l.synced {
		return true
	}
	l.waiters = append(l.waiters, w)
	return false
}

// sync makes everything durable.
func (l *memoryLog) sync() {
	l.mu.Lock()
	waiters := l.waiters
	l.waiters, l.synced, l.syncedItems = nil, l.end, len(l.order)
	l.mu.Unlock()
	for _, w := range waiters {
		w.OnDurable(l.end)
	}
}

// crash discards everything that is not durable.
func (l *memoryLog) crash() {
	for _, o := range l.order[l.syncedItems:] {
		switch o := o.(type) {
		case *memoryRecord:
			delete(l.records, o.pos)
		case memoryControl:
			l.unsettle(o)
		}
	}
	l.order, l.waiters = l.order[:l.syncedItems:l.syncedItems], nil
}

// unsettle restores the references that a lost ControlSettle had released.
func (l *memoryLog) unsettle(f memoryControl) {
	for _, r := range l.records {
		for i := 0; i < len(r.refs) && f.kind == ControlSettle; i += 2 {
			if r.refs[i] == f.group && r.refs[i+1] >= f.x && r.refs[i+1] <= f.y {
				r.live++
			}
		}
	}
}

// move relocates the record at pos, as the cleaner does.
func (l *memoryLog) move(pos uint64, live []uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := *l.records[pos]
	delete(l.records, pos)
	r.pos, r.refs, r.live = l.end, append([]uint64(nil), live...), len(live)/2
	l.end += 1000
	l.records[r.pos] = &r
	l.order = append(l.order, &r)
	return r.pos
}

// restore replays the log into new queues, which are keyed by ID, and finishes their recovery.
func (l *memoryLog) restore(queues map[uint64]*Queue, clean bool) {
	l.replay(queues)
	for _, q := range queues {
		q.FinishRestore(clean)
	}
}

func (l *memoryLog) replay(queues map[uint64]*Queue) {
	for _, o := range l.order {
		switch o := o.(type) {
		case memoryControl:
			q := queues[o.group]
			if q != nil && o.kind == ControlSettle {
				q.RestoreSettled(o.x, o.y)
			} else if q != nil {
				q.RestoreControl(o.kind, o.x, o.y)
			}
		case *memoryRecord:
			for i := 0; i < len(o.refs) && o.flags&FlagVolatile == 0; i += 2 {
				queues[o.refs[i]].Restore(o.pos, uint32(len(o.payload)), o.flags, o.refs[i+1], o.attr)
			}
		}
	}
	for _, r := range l.records {
		r.live = 0
	}
	for _, q := range queues {
		q.VisitLive(func(pos uint64, _ uint32) { l.records[pos].live++ })
	}
}

// settledRanges returns the ranges of a queue's ControlSettle records, in order.
func (l *memoryLog) settledRanges(group uint64) (spans []seqRange) {
	for _, o := range l.order {
		if f, ok := o.(memoryControl); ok && f.kind == ControlSettle && f.group == group {
			spans = append(spans, seqRange{f.x, f.y})
		}
	}
	return spans
}

func (l *memoryLog) liveRefs() (n int) {
	for _, r := range l.records {
		n += r.live
	}
	return n
}

type memoryAppend struct {
	l     *memoryLog
	items []any
	drops []uint64
	size  uint64
}

func (a *memoryAppend) Store(refs []uint64, flags uint8, attr, route, props, body []byte) uint64 {
	c := Content{Route: route, Props: props, Body: body}
	r := &memoryRecord{refs: append([]uint64(nil), refs...), flags: flags, attr: append([]byte(nil), attr...),
		payload: append(c.appendHead(nil), body...), live: len(refs) / 2, pos: a.size}
	a.items = append(a.items, r)
	a.size += uint64(len(r.payload)) + 20
	return r.pos
}

func (a *memoryAppend) Control(kind uint8, group, x, y uint64) {
	a.items = append(a.items, memoryControl{kind, group, x, y})
}

func (a *memoryAppend) Release(pos uint64, size uint32) { a.drops = append(a.drops, pos) }

func (a *memoryAppend) Commit() uint64 {
	l := a.l
	l.mu.Lock()
	defer l.mu.Unlock()
	base := l.end
	for _, o := range a.items {
		if r, ok := o.(*memoryRecord); ok {
			r.pos += base
			l.records[r.pos] = r
		}
	}
	for _, pos := range a.drops {
		l.records[pos].live--
	}
	l.order = append(l.order, a.items...)
	l.end += a.size + 20
	l.appends++
	return base
}

// testScheduler records the requests of queues so that tests can run them explicitly. It is also a
// Clock that moves only when told to.
type testScheduler struct {
	now     time.Time
	tasks   []*Queue
	ticks   map[*Queue]time.Time
	pageIns []*Queue
}

func newTestScheduler() *testScheduler {
	return &testScheduler{now: time.Now(), ticks: map[*Queue]time.Time{}}
}

func (s *testScheduler) ScheduleTasks(q *Queue)  { s.tasks = append(s.tasks, q) }
func (s *testScheduler) SchedulePageIn(q *Queue) { s.pageIns = append(s.pageIns, q) }
func (s *testScheduler) ScheduleTick(q *Queue, at time.Time) {
	if s.ticks[q] = at; at.IsZero() {
		delete(s.ticks, q)
	}
}
func (s *testScheduler) Now() time.Time { return s.now }
func (s *testScheduler) AfterFunc(d time.Duration, f func()) func() bool {
	return time.AfterFunc(d, f).Stop
}

// advance moves the clock forward by d and ticks the queues that are due.
func (s *testScheduler) advance(d time.Duration) {
	s.now = s.now.Add(d)
	for q, at := range s.ticks {
		if !at.After(s.now) {
			delete(s.ticks, q)
			q.Tick(s.now)
		}
	}
}

// runPageIns runs the scheduled page-ins.
func (s *testScheduler) runPageIns() {
	for len(s.pageIns) > 0 {
		q := s.pageIns[0]
		s.pageIns = s.pageIns[1:]
		q.PageIn()
	}
}

// testSink is a Sink that records its deliveries.
type testSink struct {
	got       []string // "body", or "body*" if redelivered, followed by formatCounts
	ids       []uint64
	capacity  int // deliveries that it still accepts; negative means unlimited
	credit    int // channel-wide prefetch credit for Admit
	cancelled int
	channel   *channelSink // if set, also collects the deliveries of several sinks
	step      *int         // if set, a delivery counter shared by several sinks
	steps     []int
}

func newSink() *testSink { return &testSink{capacity: -1} }

func (s *testSink) Deliver(ds []Delivery) int {
	for i, d := range ds {
		if s.capacity == 0 {
			return i
		}
		s.capacity--
		body := string(d.Body)
		if d.Redelivered {
			body += "*"
		}
		body += formatCounts(d.Props)
		s.got = append(s.got, body)
		s.ids = append(s.ids, d.ID)
		if s.step != nil {
			*s.step++
			s.steps = append(s.steps, *s.step)
		}
		if s.channel != nil {
			s.channel.got = append(s.channel.got, body)
		}
	}
	return len(ds)
}
func (s *testSink) Cancelled() { s.cancelled++ }
func (s *testSink) Admit() bool {
	if s.credit == 0 {
		return false
	}
	s.credit--
	return true
}

// take returns the deliveries received since the last call.
func (s *testSink) take() []string {
	got := s.got
	s.got, s.ids, s.steps = nil, nil, nil
	return got
}

// fixture is a queue with a fake log and scheduler.
type fixture struct {
	t     *testing.T
	sched *testScheduler
	log   *memoryLog
	q     *Queue
	files *memfs.FS // the segment files of streams; created on first use
	// rules applies to the fixture's queues. With Rules43, quorum queues also get priorities.
	rules      Rules
	replicated bool
}

// newFixture creates a queue. If it is durable, persistent messages are logged.
func newFixture(t *testing.T, durable bool, args message.Table) *fixture {
	t.Helper()
	return newFixtureWithRules(t, Rules310, durable, args)
}

func newFixtureWithRules(t *testing.T, rules Rules, durable bool, args message.Table) *fixture {
	t.Helper()
	f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), rules: rules}
	f.q = f.queue(1, durable, args)
	return f
}

func (f *fixture) queue(id uint64, durable bool, args message.Table) *Queue {
	f.t.Helper()
	a, err := ParseArguments("/", "q", args)
	if err != nil {
		f.t.Fatal(err)
	}
	o := Options{ID: id, VHost: "/", Name: "q", Durable: durable, Arguments: a, Log: f.log, Clock: f.sched,
		Scheduler: f.sched, Rules: f.rules, Replicated: f.replicated, Memory: &MemoryPool{Quotas: &quota.Ledger{}}}
	if f.rules == Rules43 && a.Type == "quorum" {
		o.Arguments.MaxPriority = 31
	}
	if a.Type == "stream" {
		if f.files == nil {
			f.files = memfs.New()
		}
		o.Stream = f.openStore(id)
	}
	return New(o)
}

var testRoute = []byte("\x01x\x03key")

func newMessage(body string, persistent bool) Message {
	return Message{Content: Content{Route: testRoute, Props: []byte{0x10, 0, 1}, Body: []byte(body)},
		Persistent: persistent, TTL: -1}
}

// publish publishes persistent messages in one batch.
func (f *fixture) publish(bodies ...string) uint64 {
	b := NewBatch()
	for _, body := range bodies {
		b.Publish(newMessage(body, true), []*Queue{f.q})
	}
	return b.Commit(f.log)
}

// publishTTL publishes one message with a TTL in milliseconds.
func (f *fixture) publishTTL(body string, ms int64) {
	b := NewBatch()
	m := newMessage(body, true)
	m.TTL = ms
	b.Publish(m, []*Queue{f.q})
	b.Commit(f.log)
}

func (f *fixture) consume(o ConsumerOptions) (*Consumer, *testSink) {
	f.t.Helper()
	s := newSink()
	if o.Sink == nil {
		o.Sink = s
	}
	c, err := f.q.Attach(o)
	if err != nil {
		f.t.Fatal(err)
	}
	c.Start()
	return c, o.Sink.(*testSink)
}

// get fetches one message and formats it as testSink does. It returns "" if the queue is empty.
func (f *fixture) get(c *Consumer, noAck bool) (body string) {
	f.q.Get(c, noAck, func(d Delivery, _ int, ok bool) {
		if ok {
			body = string(d.Body)
			if d.Redelivered {
				body += "*"
			}
			body += formatCounts(d.Props)
		}
	})
	f.sched.runPageIns()
	return body
}

// drain fetches all ready messages with no-ack.
func (f *fixture) drain() (got []string) {
	c := f.q.NewGetter()
	defer c.Release()
	for {
		body := f.get(c, true)
		if body == "" {
			return got
		}
		got = append(got, body)
	}
}

func (f *fixture) settle(op func(b *Batch)) uint64 {
	b := NewBatch()
	op(b)
	return b.Commit(f.log)
}

func (f *fixture) checkCounts(ready, unacked int) {
	f.t.Helper()
	if r, u, _ := f.q.Counts(); r != ready || u != unacked {
		f.t.Fatalf("ready %d unacked %d, want %d and %d", r, u, ready, unacked)
	}
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if g, w := fmt.Sprint(got), fmt.Sprint(want); g != w {
		t.Fatalf("got %s, want %s", g, w)
	}
}

package schedule

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
)

const (
	minRetry, maxRetry = time.Second, 30 * time.Second
	// recheckInterval makes a leader notice a step of the wall clock, which timers ignore.
	recheckInterval = 5 * time.Second
	// maxAhead is how far a cursor may be ahead of the clock before the schedule counts as blocked.
	maxAhead = time.Minute
	// maxRunsPerAdvance limits the attempts of one schedule while a test clock advances.
	maxRunsPerAdvance = 1000
	// maxReloadsPerLock keeps the table's mutex available, because metrics and lists of queues wait for it.
	maxReloadsPerLock = 100
)

// entry is a schedule on its leader. leader.mu guards it.
type entry struct {
	name    string
	record  broker.ScheduleRecord
	def     *definition // nil if this node cannot parse it
	row     row
	counted *definition // the one whose times row counts; differs from def until plan has seen a change
	shift   int64       // how far this node's time zone rules have moved the stored cursor ahead

	inFlight bool
	dueSince int64 // the first planned time after the last success; never if the schedule does not run
	wakeAt   int64
	position int // in leader.waiting, or -1

	err       string // why the last attempt has failed
	retry     time.Duration
	attempted int64 // the planned time of that attempt
	hasMissed bool  // this leader has moved the cursor past a missed run, and no further
}

// missedAt returns Progress.MissedAt. The row tells it to the next leader too, unless the schedule has ever skipped an
// overlapping run, which also moves the cursor beyond the last published one.
func (e *entry) missedAt() int64 {
	r := &e.row
	if r.Missed == 0 || r.Cursor-e.shift <= max(r.Last, r.Start) || r.Skipped > 0 && !e.hasMissed {
		return 0
	}
	return r.Cursor
}

// leader runs the schedules of a virtual host while this node hosts or leads its table.
type leader struct {
	m           *Manager
	table       broker.Table
	ctx         context.Context // ends with the leadership
	cancel      context.CancelFunc
	wake        signal
	loaded      atomic.Bool // entries is complete
	index       index       // guarded by the mutex of table.Local, which is taken before mu
	flightsDone sync.WaitGroup

	mu      sync.Mutex        // guards the fields below
	entries map[string]*entry // by name
	changed map[string]bool   // the names whose entries are out of date
	deleted []uint64          // the IDs whose rows are to be removed
	unsaved []queue.Content   // rows that have changed outside of a flight
	waiting entryHeap         // the entries that run and are not in flight
	flights map[*flight]bool
	idlers  []chan struct{} // see awaitIdle
	err     error           // why no run can begin
	// advance is the time to which a test clock is advancing, and attempts counts the runs on its way.
	advance  int64
	attempts map[*entry]int
}

func newLeader(m *Manager, t broker.Table) *leader {
	l := &leader{m: m, table: t, wake: newSignal(), entries: map[string]*entry{},
		changed: map[string]bool{}, flights: map[*flight]bool{}, attempts: map[*entry]int{},
		index: index{rows: map[uint64]indexedRow{}}}
	l.ctx, l.cancel = context.WithCancel(m.ctx)
	return l
}

func (l *leader) noteChange(names ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range names {
		l.changed[name] = true
	}
	l.wake.notify()
}

// run works until the leadership ends.
func (l *leader) run() {
	defer l.flightsDone.Wait()
	defer l.cancel()
	if !l.load() {
		return
	}
	for l.ctx.Err() == nil {
		err := l.step()
		next := l.endStep(err)
		if err != nil {
			clocks.Sleep(minRetry/4, l.ctx.Done())
			continue
		}
		stop, recheck := func() bool { return false }, (<-chan time.Time)(nil)
		if next < never {
			wait := time.UnixMilli(next).Sub(l.m.b.Now())
			if wait <= 0 {
				continue
			}
			stop, recheck = l.m.b.AfterFunc(wait, l.wake.notify), time.After(recheckInterval)
		}
		l.releaseIdlers() // only now, because a test clock must find the timer
		select {
		case <-l.wake:
		case <-recheck:
		case <-l.ctx.Done():
		}
		stop()
	}
}

// load reads the rows and the definitions. It returns false if the leadership ends first.
func (l *leader) load() bool {
	unreadable, err := l.table.Load(l.ctx, &l.index)
	if err != nil {
		return false
	} else if unreadable > 0 {
		l.m.log.Error("cannot read the progress of schedules from disk; they repeat the runs that their catch-up "+
			"window allows", "vhost", l.table.VHost, "count", unreadable)
	}
	// A node that lags behind the metadata would take the row of a new schedule for that of a deleted one.
	l.noteChange(l.m.b.Schedules.NamesIn(l.table.VHost)...)
	for l.m.b.StateQueues.CatchUpTables(l.ctx) != nil || l.m.b.Schedules.MayBeStale() || l.reload() != nil {
		if !clocks.Sleep(minRetry/4, l.ctx.Done()) {
			return false
		}
	}
	l.loaded.Store(true)
	return l.withRows(func(t *queue.Table) {
		exists := map[uint64]bool{}
		for _, e := range l.entries {
			exists[e.record.ID] = true
		}
		for id := range l.index.rows {
			if !exists[id] && len(l.changed) == 0 {
				l.index.remove(t, id)
			}
		}
	}) == nil
}

// withRows calls f with both mutexes held.
func (l *leader) withRows(f func(*queue.Table)) error {
	_, err := l.table.Local.UseTable(func(t *queue.Table) {
		l.mu.Lock()
		defer l.mu.Unlock()
		f(t)
	})
	return err
}

// reload updates the entries of the changed schedules.
func (l *leader) reload() error {
	l.mu.Lock()
	var fresh []*entry
	for name := range l.changed {
		fresh = append(fresh, &entry{name: name, position: -1})
	}
	if len(fresh) == 0 {
		l.mu.Unlock()
		return nil
	}
	l.changed = map[string]bool{}
	l.mu.Unlock()
	store := l.m.b.Schedules
	if err := store.ReadCommitted(l.ctx, func() {
		for _, e := range fresh {
			if s, _ := store.Get(l.table.VHost, e.name); s.ID != 0 {
				var err error
				if e.def, err = parse(s.Parameter, l.m.zones); err != nil { // as on a node that lacks the time zone
					e.err = err.Error()
				}
				e.record = s.ScheduleRecord
			}
		}
	}); err != nil {
		for _, e := range fresh {
			l.noteChange(e.name)
		}
		return err
	}
	for some := range slices.Chunk(fresh, maxReloadsPerLock) {
		now := l.m.now()
		if err := l.withRows(func(*queue.Table) {
			for _, e := range some {
				l.replace(e, now)
			}
			for f := range l.flights {
				l.cancelIfOutdated(f)
			}
		}); err != nil {
			return err
		}
	}
	return nil
}

// replace applies a schedule's new definition, or its deletion if fresh has no record. Both mutexes must be held.
func (l *leader) replace(fresh *entry, now int64) {
	e := l.entries[fresh.name]
	if e != nil && e.record.ID != fresh.record.ID {
		delete(l.entries, e.name)
		e.def, l.deleted = nil, append(l.deleted, e.record.ID)
		l.plan(e, now)
		e = nil
	}
	switch {
	case fresh.record.ID == 0:
		return
	case e == nil:
		e, l.entries[fresh.name] = fresh, fresh
		stored := l.index.rows[e.record.ID]
		e.row = stored.row
		e.row.ID, e.row.Cursor = e.record.ID, stored.cursorIn(e.def, e.record.Start)
		e.shift = max(e.row.Cursor-stored.Cursor, 0)
	default:
		e.record, e.def, e.err, e.retry = fresh.record, fresh.def, fresh.err, 0
	}
	l.plan(e, now)
}

// plan decides when an entry is due, unless it is in flight. mu must be held.
func (l *leader) plan(e *entry, now int64) {
	if e.position >= 0 {
		heap.Remove(&l.waiting, e.position)
	}
	if e.inFlight {
		return
	}
	dropped := int64(0)
	if d := e.counted; e.row.Start != e.record.Start && d != nil && !d.paused && e.def != nil {
		dropped, _ = d.skip(e.row.Cursor, e.record.Start, never)
	}
	if e.row.restart(e.record.Start, now); dropped > 0 {
		e.row.Version, e.row.Missed = e.row.Version+1, e.row.Missed+dropped
		l.unsaved = append(l.unsaved, l.encode(e.def, e.row))
		l.wake.notify()
	}
	if e.counted = e.def; e.def == nil || e.def.paused {
		e.dueSince = never
		return
	}
	if e.wakeAt = e.def.next(e.row.Cursor); e.retry == 0 {
		e.dueSince = e.wakeAt
	} else {
		e.wakeAt = now + e.retry.Milliseconds()
	}
	if l.attempts[e] >= maxRunsPerAdvance {
		e.wakeAt = max(e.wakeAt, l.advance)
	}
	heap.Push(&l.waiting, e)
}

var (
	errNoMajority = errors.New("its node cannot reach a majority of the cluster; start the nodes that are down")
	errSuspended  = errors.New("force_boot --alone has suspended all schedules; run `leveret ctl resume_links`, " +
		"unless the original cluster still runs")
)

// step applies the changes, and starts the runs that are due.
func (l *leader) step() error {
	if err := errors.Join(l.reload(), l.tidy()); err != nil {
		return err
	}
	if l.m.b.Schedules.MayBeStale() {
		return errNoMajority
	}
	if l.m.closing.Load() {
		return nil
	}
	if l.m.b.Links.SchedulesSuspended() {
		return errSuspended
	}
	if !l.hasDue() {
		return nil
	}
	// Confirm can take long, and a schedule that was deleted meanwhile must not run.
	if l.table.Confirm(l.ctx, false) != nil || l.reload() != nil {
		return errNoMajority
	}
	for _, f := range l.groupRuns(l.takeDue()) {
		l.launch(f)
	}
	return nil
}

// endStep records the result of a step, and returns when the next entry is due.
func (l *leader) endStep(err error) (next int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err = err; len(l.waiting) == 0 || l.m.closing.Load() {
		return never
	}
	return l.waiting[0].wakeAt
}

// tidy stores the unsaved rows, and removes those of deleted schedules. It compacts the table once most rows have been
// replaced several times.
func (l *leader) tidy() error {
	l.mu.Lock()
	unsaved, compact := l.unsaved, false
	l.unsaved = nil
	l.mu.Unlock()
	l.write(unsaved)
	err := l.withRows(func(t *queue.Table) {
		for _, id := range l.deleted {
			l.index.remove(t, id)
		}
		l.deleted = nil
		if compact = l.index.added > 4096+4*len(l.index.rows); compact {
			l.index.added = 0
		}
	})
	if compact {
		return l.table.Compact(l.ctx)
	}
	return err
}

// hasDue reports whether an entry is due. It first releases those that an earlier advance of a test clock has held.
func (l *leader) hasDue() bool {
	now, advance := l.m.now(), l.m.advancingTo()
	l.mu.Lock()
	defer l.mu.Unlock()
	if attempts := l.attempts; advance != l.advance {
		l.advance, l.attempts = advance, map[*entry]int{}
		for e, n := range attempts {
			if n >= maxRunsPerAdvance {
				l.plan(e, now)
			}
		}
	}
	return len(l.waiting) > 0 && l.waiting[0].wakeAt <= now
}

func (l *leader) takeDue() (runs []*run) {
	now := l.m.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.waiting) > 0 && l.waiting[0].wakeAt <= now {
		e := heap.Pop(&l.waiting).(*entry)
		if e.inFlight = true; l.advance != 0 {
			l.attempts[e]++
		}
		runs = append(runs, &run{outgoing: outgoing{def: e.def}, entry: e, owner: e.record.User, row: e.row,
			unsure: []int64{e.dueSince, e.attempted}})
	}
	return runs
}

// stall shows the schedules of a slow flight as blocked.
func (l *leader) stall(f *flight) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f.stalled = true; l.flights[f] {
		for _, r := range f.runs {
			r.entry.err = errUnconfirmed.Error()
		}
		l.cancelIfOutdated(f)
		l.wake.notify()
	}
}

// cancelIfOutdated frees a changed schedule from a stalled flight, whose other runs are tried again. mu must be held.
func (l *leader) cancelIfOutdated(f *flight) {
	if f.stalled && slices.ContainsFunc(f.runs, func(r *run) bool { return r.entry.def != r.def }) {
		f.cancel()
	}
}

// land applies the results of a flight.
func (l *leader) land(f *flight) {
	if l.ctx.Err() != nil {
		return
	}
	var blocked, missing []*run
	now := l.m.now()
	l.mu.Lock()
	for _, r := range f.runs {
		e := r.entry
		if r.err != nil && e.retry == 0 {
			blocked = append(blocked, r)
		} else if r.err == nil && r.row.Missed > e.row.Missed {
			missing = append(missing, r)
		}
		switch {
		case e.def == nil:
		case r.err != nil && e.def == r.def:
			e.err, e.retry = r.err.Error(), min(max(2*e.retry, minRetry), maxRetry)
		case r.planned == 0 && e.retry > 0: // the run has left the window, and only the next one can show a recovery
			e.err, e.retry = "it has missed its last run: "+e.err, 0
		case r.planned != 0 || f.stalled:
			e.err, e.retry = "", 0
		}
		if l.entries[e.name] != e {
			l.deleted = append(l.deleted, e.record.ID) // the flight has written its row again
		}
		if e.attempted = 0; r.err != nil {
			e.attempted = r.planned
		}
		if r.row.Cursor != e.row.Cursor {
			e.hasMissed = r.row.Missed > e.row.Missed && r.row.Skipped == e.row.Skipped
		}
		e.row, e.inFlight = r.row, false
		l.plan(e, now)
	}
	delete(l.flights, f)
	l.m.landed.Add(1)
	l.wake.notify()
	l.mu.Unlock()
	if len(blocked) > 0 {
		l.m.log.Warn("schedule is blocked; retrying", "vhost", l.table.VHost, "schedule", blocked[0].def.name,
			"others", len(blocked)-1, "err", blocked[0].err)
	}
	if len(missing) > 0 {
		l.m.log.Warn("schedule has missed runs; its keys missed and catch-up-window decide which late runs are published",
			"vhost", l.table.VHost, "schedule", missing[0].def.name, "others", len(missing)-1)
	}
}

// awaitIdle waits until the leader has done what is due now, apart from stalled flights.
func (l *leader) awaitIdle(ctx context.Context) {
	idle := make(chan struct{})
	l.mu.Lock()
	l.idlers = append(l.idlers, idle)
	l.wake.notify()
	l.mu.Unlock()
	select {
	case <-idle:
	case <-ctx.Done():
	case <-l.ctx.Done():
	}
}

// releaseIdlers relies on each change notifying wake with mu held.
func (l *leader) releaseIdlers() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.idlers) == 0 || len(l.wake) > 0 {
		return
	}
	for f := range l.flights {
		if !f.stalled {
			return
		}
	}
	for _, idle := range l.idlers {
		close(idle)
	}
	l.idlers = nil
}

// visit calls f, with mu held, for the schedule with a name, or for all if it is empty.
func (l *leader) visit(name string, f func(Progress)) {
	now := l.m.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	add := func(e *entry) {
		p := Progress{VHost: l.table.VHost, Name: e.name, ID: e.record.ID, Counts: e.row.Counts, Error: e.err,
			Overdue: max(now-e.dueSince, 0), MissedAt: e.missedAt()}
		if e.def != nil {
			p.Doubts = e.def.Doubts
		}
		if l.err != nil && p.Overdue > 0 || l.err == errSuspended && e.dueSince < never {
			p.Error = l.err.Error()
		} else if e.dueSince < never && e.row.Cursor-e.shift > now+maxAhead.Milliseconds() {
			p.Error = fmt.Sprintf("it continues after %s, which is ahead of the clock of node %s; correct the clock, "+
				"or pause and resume the schedule", time.UnixMilli(e.row.Cursor).UTC().Format(time.RFC3339), l.table.Leader)
		}
		f(p)
	}
	if name == "" {
		for _, e := range l.entries {
			add(e)
		}
	} else if e := l.entries[name]; e != nil {
		add(e)
	}
}

// entryHeap is a min-heap for container/heap, ordered by wakeAt.
type entryHeap []*entry

func (h entryHeap) Len() int           { return len(h) }
func (h entryHeap) Less(i, j int) bool { return h[i].wakeAt < h[j].wakeAt }

func (h entryHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].position, h[j].position = i, j
}

// Push is called by container/heap.
func (h *entryHeap) Push(x any) {
	x.(*entry).position = len(*h)
	*h = append(*h, x.(*entry))
}

// Pop is called by container/heap.
func (h *entryHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last], *h, e.position = nil, (*h)[:last], -1
	return e
}

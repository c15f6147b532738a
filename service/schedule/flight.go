package schedule

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

const (
	// A node works on maxFlights flights at a time. A flight that takes longer than slotTime stops counting, so that
	// unavailable targets cannot take all slots. Such flights are limited too, because a schedule is in at most one.
	maxFlights = 256
	slotTime   = 100 * time.Millisecond

	maxFlightRuns  = 512
	maxFlightBytes = 512 << 10
	// stallTime is how long a flight may take before its schedules count as blocked.
	stallTime = 10 * time.Second
)

// run is one attempt of a schedule. Its flight's goroutine owns it, and works on a copy of the entry's state.
type run struct {
	outgoing // planned is 0 if all due runs are missed
	entry    *entry
	owner    string
	row      row
	// unsure lists the planned times of runs that an earlier attempt or leader may have stored without counting them.
	unsure  []int64
	skipped bool
}

// flight is the runs that one goroutine publishes together. Confirms arrive in order, so they have one target.
type flight struct {
	runs    []*run
	bytes   int
	cancel  context.CancelFunc
	stalled bool // guarded by leader.mu
}

// groupRuns forms flights. Runs share one only if they reach the same queues.
func (l *leader) groupRuns(runs []*run) (all []*flight) {
	type target struct{ owner, exchange, key string }
	open := map[target]*flight{}
	for _, r := range runs {
		t := target{r.owner, r.def.exchange, r.def.key}
		f := open[t]
		canShare := r.def.extraKeys == nil &&
			(f != nil || l.m.b.Views.RoutesByKeyOnly(l.table.VHost, t.exchange, t.key))
		if !canShare || f == nil || len(f.runs) == maxFlightRuns || f.bytes >= maxFlightBytes {
			f = &flight{}
			if all = append(all, f); canShare {
				open[t] = f
			}
		}
		f.runs, f.bytes = append(f.runs, r), f.bytes+len(r.def.body)
	}
	return all
}

// launch starts a flight as soon as the node has a slot for it.
func (l *leader) launch(f *flight) {
	select {
	case l.m.slots <- struct{}{}:
	case <-l.ctx.Done():
		return
	}
	release := sync.OnceFunc(func() { <-l.m.slots })
	ctx, cancel := context.WithCancel(l.ctx)
	l.mu.Lock()
	f.cancel, l.flights[f] = cancel, true
	l.mu.Unlock()
	l.flightsDone.Go(func() {
		defer cancel()
		defer release()
		defer time.AfterFunc(slotTime, release).Stop()
		defer time.AfterFunc(stallTime, func() { l.stall(f) }).Stop()
		l.fly(ctx, f)
		l.land(f)
	})
}

// fly does steps 2 and 3 of the runs. It waits for an unavailable target instead of trying again, because the attempts
// would pile up on their way to it. ctx ends if one of the schedules changes meanwhile.
func (l *leader) fly(ctx context.Context, f *flight) {
	var due []*run
	now := l.m.now()
	for _, r := range f.runs {
		if r.planned = r.def.dropMissed(&r.row, now); r.planned != 0 {
			r.id, r.sequence = runID(r.def.vhost, r.def.name, r.planned), l.sequenceOf(r)
			due = append(due, r)
		}
	}
	if err := l.publishRuns(ctx, due); err != nil {
		for _, r := range due {
			r.err = err
		}
	}
	var rows []queue.Content
	for _, r := range f.runs {
		switch {
		case r.err != nil:
			continue // its missed runs are stored with its next run, or counted again by the next leader
		case r.skipped:
			r.row.Cursor, r.row.Skipped = r.planned, r.row.Skipped+1
		case r.planned != 0:
			r.row.Cursor, r.row.Last, r.row.Published = r.planned, r.planned, r.row.Published+1
		}
		r.row.Version++
		rows = append(rows, l.encode(r.def, r.row))
	}
	// No further run of these schedules begins before their rows are stored, so a crash repeats at most one.
	l.write(rows)
}

// write stores rows, unless the leadership ends first.
func (l *leader) write(rows []queue.Content) {
	for len(rows) > 0 {
		refused, err := l.table.Write(l.ctx, rows)
		if err == nil && len(refused) == 0 || !clocks.Sleep(minRetry, l.ctx.Done()) {
			return
		}
	}
}

// publishRuns returns an error that applies to all runs, or sets the result of each.
func (l *leader) publishRuns(ctx context.Context, runs []*run) error {
	if len(runs) == 0 {
		return nil
	}
	first := runs[0]
	s, err := l.m.openAsOwner(ctx, l.table.VHost, first.owner)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := cmp.Or(l.m.checkAccess(s, first.def), l.m.checkTarget(first.def)); err != nil {
		return err
	}
	l.skipOverlapping(ctx, slices.DeleteFunc(slices.Clone(runs), func(r *run) bool { return !r.def.skips }))
	var messages []*outgoing
	for _, r := range runs {
		if r.err == nil && !r.skipped {
			messages = append(messages, &r.outgoing)
		}
	}
	publish(ctx, s, messages)
	return nil
}

// skipOverlapping marks the runs whose predecessor is unfinished in their common queue.
func (l *leader) skipOverlapping(ctx context.Context, runs []*run) {
	if len(runs) == 0 {
		return
	}
	type predecessor struct {
		of      *run
		planned int64
	}
	byID, q := map[string]predecessor{}, findRequest{VHost: l.table.VHost, Queue: runs[0].def.key}
	for _, r := range runs {
		for _, t := range append([]int64{r.row.Last}, r.unsure...) {
			if id := runID(q.VHost, r.def.name, t); t != 0 && t != r.planned {
				byID[id], q.IDs = predecessor{r, t}, append(q.IDs, id)
			}
		}
	}
	found, err := l.m.find(ctx, q)
	for _, r := range runs {
		if r.err = l.m.checkIndex(r.def); r.err == nil && err != nil {
			r.err = fmt.Errorf("cannot look for the previous run in queue %q: %w", q.Queue, err)
		}
	}
	for _, id := range found.Unfinished {
		if p, ok := byID[id]; ok {
			p.of.skipped, p.of.row.Last = true, max(p.of.row.Last, p.planned)
		}
	}
}

// checkIndex returns an error if a schedule skips overlapping runs, and its queue exists but cannot find them.
func (m *Manager) checkIndex(d *definition) error {
	q, exists := m.b.Views.QueueRef(d.vhost, d.key)
	if !d.skips || !exists {
		return nil
	}
	id, route := runID(d.vhost, d.name, 0), message.AppendRoute(nil, "", d.key)
	if w := q.DefinedSettings().Work; w != nil && string(w.IDBy.Key(route, d.encodeProperties(id, 0), nil)) == id {
		return nil
	}
	return fmt.Errorf("overlap is skip, but queue %q does not index the run ID; set its policy key id-by to "+
		"message-id, or to correlation-id for Celery, unless it is a stream, which cannot skip", d.key)
}

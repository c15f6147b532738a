package compaction

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// checkInterval is how often a leader looks for work, and asks followers that have not finished theirs.
	checkInterval = 2 * time.Second
	// idlePollInterval is how often it asks otherwise, so that a new replica gets its order.
	idlePollInterval = time.Minute
)

// leadership decides on the compaction of one stream while this node leads it.
type leadership struct {
	// These fields are immutable.
	n      *Node
	name   stream.Name
	leader stream.CompactionLeader
	store  *stream.Store

	// sinceAt is when this leadership began, or has last set Purge.Since. Only its goroutine uses it.
	sinceAt   time.Time
	polledAt  time.Time       // only its goroutine uses it
	urgent    bool            // a disk alarm is raised; only its goroutine uses it
	followers []stream.Report // from the last poll; only its goroutine writes it, with Node.mu held
}

// Lead implements stream.Compactor.
func (n *Node) Lead(id uint64, name stream.Name, leader stream.CompactionLeader) {
	l := &leadership{n: n, name: name, leader: leader, store: leader.Store(), sinceAt: n.opt.Now()}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx.Err() != nil {
		return
	}
	n.led[id] = l
	n.running.Go(func() {
		for clocks.Sleep(checkInterval, n.ctx.Done()) && l.check() {
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.led[id] == l {
			delete(n.led, id)
		}
	})
}

// check returns false when the session has ended.
func (l *leadership) check() bool {
	state, ok := l.leader.Compaction()
	if !ok || state.Archived || !l.n.opt.Enabled() {
		return ok
	}
	if l.urgent = l.n.opt.DiskAlarm(); l.urgent { // blocked publishers cannot raise the ratio
		state.Policy.DirtyPercent = 0
	}
	if target := l.due(&state); target > 0 {
		l.store.Compact(target)
	}
	own, purge := l.store.Progress(), state.Purge
	if own.Failure != "" || hasWork(l.store) {
		l.n.Clean(l.store)
	}
	// The monotonic clock also counts, because Since may stem from a clock that was ahead.
	now := l.n.opt.Now()
	waited := max(now.UnixMilli()-purge.Since, now.Sub(l.sinceAt).Milliseconds())
	if waited >= state.Policy.TombstoneRetention.Milliseconds() {
		purge.Below = max(purge.Below, purge.Next)
	}
	lags := func(r stream.Report) bool { return r.Cleaned < own.Target || r.Failure != "" }
	if own.Cleaned > purge.Clean || time.Since(l.polledAt) >= idlePollInterval ||
		slices.ContainsFunc(l.followers, lags) {
		purge.Clean = max(purge.Clean, min(l.poll(own.Target), own.Cleaned))
	}
	if purge.Next <= purge.Below && purge.Clean > purge.Below {
		l.sinceAt = l.n.opt.Now()
		purge.Next, purge.Since = purge.Clean, l.sinceAt.UnixMilli()
	}
	if purge != state.Purge {
		committed := make(chan struct{})
		l.leader.SetPurge(purge, func(error) { close(committed) }) // an error has ended the session
		select {
		case <-committed:
		case <-l.n.ctx.Done():
		}
	}
	return true
}

// due returns the offset below which the stream should be compacted now, or 0. It is the end of a segment.
func (l *leadership) due(state *stream.CompactionState) (target uint64) {
	at, policy, ordered := l.n.opt.Now(), state.Policy, l.store.Progress().Target
	segments, limits := l.store.Layout()
	now, timeline := at.UnixMilli(), l.store.Timeline(at)
	limit := l.store.Decided(state.Exported)
	var total, dirty int64
	overdue := false
	for i, g := range segments {
		g = timeline.Correct(g)
		isOpen := i == len(segments)-1 && g.Bytes < limits.SegmentBytes &&
			now-g.Oldest < limits.SegmentAge.Milliseconds()
		if isOpen && !l.urgent || g.End > limit || max(now-g.Newest, 0) < policy.MinLag.Milliseconds() {
			break
		}
		if total += g.Bytes; g.End > ordered {
			target, dirty = g.End, dirty+g.Bytes
			overdue = overdue || policy.MaxLag > 0 && now-g.Oldest >= policy.MaxLag.Milliseconds()
		}
	}
	if !overdue && 100*dirty < policy.DirtyPercent*total {
		return 0
	}
	return target
}

// poll orders the followers to compact below target, and returns how far all of them have done so.
func (l *leadership) poll(target uint64) (cleaned uint64) {
	reports, err := l.store.CompactFollowers(target)
	if err != nil {
		return 0
	}
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	l.followers, l.polledAt, cleaned = reports, time.Now(), target
	for _, r := range reports {
		cleaned = min(cleaned, r.Cleaned)
	}
	return cleaned
}

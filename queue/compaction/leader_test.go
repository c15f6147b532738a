package compaction

import (
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// testLeader is the leadership of a replica, and its owner with one follower.
type testLeader struct {
	stream.Owner
	store *stream.Store

	mu       sync.Mutex // guards the fields below
	state    stream.CompactionState
	follower uint64 // how far it has compacted
}

func (r *replica) lead(policy stream.CompactionPolicy) *testLeader {
	l := &testLeader{store: r.Store, state: stream.CompactionState{Policy: policy, Exported: math.MaxUint64}}
	r.node.Lead(1, stream.Name{}, l)
	return l
}

func (l *testLeader) with(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *testLeader) Store() *stream.Store { return l.store }

func (l *testLeader) Compaction() (state stream.CompactionState, ok bool) {
	l.with(func() { state = l.state })
	return state, true
}

func (l *testLeader) SetPurge(p stream.Purge, done func(error)) {
	l.with(func() { l.state.Purge = p })
	l.store.SetPurge(p.Below)
	done(nil)
}

func (l *testLeader) CompactFollowers(uint64) (all []stream.Report, _ error) {
	l.with(func() { all = []stream.Report{{Cleaned: l.follower}} })
	return all, nil
}

func (r *replica) expectAfter(d time.Duration, offsets ...uint64) {
	r.t.Helper()
	time.Sleep(d)
	r.expectOffsets(offsets...)
}

func TestTombstoneWaitsForEveryReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 1)
		l := r.lead(stream.CompactionPolicy{TombstoneRetention: time.Minute})
		r.SetOwner(l)
		r.add(set("a", "1"), set("a", "-"))
		r.expectAfter(time.Hour, 1)
		l.with(func() { l.follower = 2 })
		r.expectAfter(59*time.Second, 1)
		r.expectAfter(10 * time.Second)
	})
}

func TestCleanOffsetDoesNotWaitForTombstones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 1)
		l := r.lead(stream.CompactionPolicy{TombstoneRetention: time.Hour})
		for range 2 {
			end := r.add(set("a", "-"))
			r.expectAfter(time.Minute, end-1)
			if state, _ := l.Compaction(); state.Purge.Clean != end {
				t.Fatalf("got %+v, want it clean up to offset %d", state.Purge, end)
			}
		}
	})
}

func TestIdleSegmentIsCompactedAtItsAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 1<<20)
		r.lead(stream.CompactionPolicy{DirtyPercent: 100})
		r.add(set("a", "1"), set("a", "2"))
		r.expectAfter(59*time.Minute, 0, 1)
		r.expectAfter(2*time.Minute, 1)
	})
}

func TestLagsAndDirtyPercent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 1)
		r.lead(stream.CompactionPolicy{DirtyPercent: 50, MinLag: time.Minute, MaxLag: time.Hour})
		r.add(set("a", "1"), set("a", strings.Repeat("2", 1000)))
		r.expectAfter(59*time.Second, 0, 1)
		r.expectAfter(10*time.Second, 1)
		r.add(set("a", "3"))
		r.expectAfter(59*time.Minute, 1, 2)
		r.expectAfter(2*time.Minute, 2)
	})
}

func TestArchiveAndExportComeFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 1)
		l := r.lead(stream.CompactionPolicy{})
		l.with(func() { l.state.Archived, l.state.Exported = true, 2 })
		r.add(set("a", "1"), set("a", "2"), set("a", "3"))
		r.expectAfter(time.Minute, 0, 1, 2)
		if all := r.node.Streams(); len(all) != 1 || all[0].State != Archived || all[0].DirtyBytes != all[0].Bytes {
			t.Errorf("the status is %+v", all)
		}
		l.with(func() { l.state.Archived = false })
		r.expectAfter(time.Minute, 1, 2)
	})
}

func TestNothingIsRemovedUntilEnabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 1)
		r.node.opt.Enabled = func() bool { return false }
		r.lead(stream.CompactionPolicy{})
		r.add(set("a", "1"), set("a", "2"))
		r.expectAfter(time.Minute, 0, 1)
	})
}

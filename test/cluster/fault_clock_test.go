package cluster

import "time"

// restartWithOffset restarts a node with an adjustable wall clock. Its next start uses the normal clock again.
func (f *faultRun) restartWithOffset(n *node, offset time.Duration) {
	n.Stop()
	f.setOffset(n, offset)
	n.UseAdjustableClock(true)
	n.Start()
	n.UseAdjustableClock(false)
}

// setOffset steps the wall clock of a node that restartWithOffset started.
func (f *faultRun) setOffset(n *node, offset time.Duration) {
	f.t.Helper()
	f.note("the clock of %s is off by %v", f.nameOf(n), offset)
	n.SetClockOffset(offset)
}

// pauseTimed drains the workloads that wait for a wall-clock time, and pauses them until resume is
// called. Otherwise a message with a timestamp an hour ahead would correctly be delivered an hour
// late.
func (f *faultRun) pauseTimed() (resume func()) {
	var timed []*load
	for _, l := range f.loads {
		if l.indirect() || l.scheduled {
			timed = append(timed, l)
			l.paused.Store(true)
			l.backlog.Store(false)
		}
	}
	for _, l := range timed {
		if err := l.verify(f.apis[0]); err != nil {
			f.t.Fatal(err)
		}
	}
	return func() {
		for _, l := range timed {
			l.paused.Store(false)
		}
	}
}

// stepClock steps the clock of a running node forward and back: by seconds under all workloads, then by an hour.
func (f *faultRun) stepClock() {
	n := f.randomNode()
	f.restartWithOffset(n, 0)
	swing := func(size time.Duration) {
		for _, sign := range [][]time.Duration{{1, -1, 0}, {-1, 1, 0}}[f.random.IntN(2)] {
			f.setOffset(n, sign*size)
			f.awaitAvailable()
			f.holdFault(3)
		}
	}
	swing(10 * time.Second)
	defer f.pauseTimed()()
	swing(time.Hour)
	n.Restart()
}

// restoreWithEarlierClock runs a node with its clock an hour ahead, and then restores it from an
// older backup with the correct clock. The other nodes restart too, so that the node's future
// timestamps remain only on their disks.
func (f *faultRun) restoreWithEarlierClock() {
	defer f.pauseTimed()()
	n := f.randomNode()
	b := f.backUp(n)
	f.restartWithOffset(n, time.Hour)
	f.awaitAvailable()
	f.holdFault(3)
	f.expectRestore(n, b.began)
	for _, each := range f.nodes {
		each.Stop()
	}
	f.restoreFrom(n, b)
	f.startAll(f.nodes...)
}

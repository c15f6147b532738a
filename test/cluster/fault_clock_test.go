package cluster

import (
	"fmt"
	"time"
)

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

// correctClock runs a node with its clock far ahead, and corrects it with or without a restart. A stream that the node
// has led meanwhile must then expire its messages.
func (f *faultRun) correctClock() {
	defer f.pauseTimed()()
	n, name := f.randomNode(), fmt.Sprint("aged.", f.steps)
	f.restartWithOffset(n, 0)
	f.awaitAvailable()
	args := streamWithReplicas(3)
	args["x-max-age"], args["x-stream-max-segment-size-bytes"], args["x-queue-leader-locator"] = "2s", 1, "client-local"
	ch := n.open()
	ch.Declare(name, true, args)
	ch.Close()
	f.setOffset(n, farAhead)
	publishRange(n, name, 0, 1)
	f.awaitAvailable()
	f.holdFault(3)
	if f.setOffset(n, 0); f.random.IntN(2) == 0 {
		n.Restart()
	}
	f.awaitAvailable()
	publishRange(n, name, 1, 2)
	publishRange(n, name, 2, 3)
	f.await(name+" has only its last message", func() error {
		if count := getJSON[struct{ Messages int }](n, "/api/queues/%2F/"+name).Messages; count != 1 {
			return fmt.Errorf("it has %d", count)
		}
		return nil
	})
	n.deleteByAPI("queues/%2F/"+name, "")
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

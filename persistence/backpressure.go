package persistence

import (
	"sync"
	"sync/atomic"
)

// appendGate blocks publishers while the disk is too slow or full.
type appendGate struct {
	full            atomic.Bool // the disk has no space for another segment
	preallocPending atomic.Bool // the log has rolled, and the following files are not preallocated yet
	writeNoSpace    atomic.Bool // writes fail even within preallocated files
	low             atomic.Bool // see Log.SetLowDisk
	stopped         atomic.Bool // err is set
	onFullMu        sync.Mutex  // held while OnFull runs

	mu     sync.Mutex    // guards the fields below
	wakeCh chan struct{} // closed by the next wake; nil if there are no waiters
	err    error         // why the log has stopped
}

func (g *appendGate) isFull() bool { return g.full.Load() }

// isShortOfSpace reports whether the log should minimize its use of disk space.
func (g *appendGate) isShortOfSpace() bool { return g.full.Load() || g.low.Load() }

// setFull stores full and calls notify if the value changed. Calls of notify are serialized.
func (g *appendGate) setFull(full bool, notify func()) {
	g.onFullMu.Lock()
	defer g.onFullMu.Unlock()
	if g.full.Swap(full) != full {
		g.wake()
		notify()
	}
}

// stop wakes all current and future waiters with err.
func (g *appendGate) stop(err error) {
	g.mu.Lock()
	if g.err == nil {
		g.err = err
		g.stopped.Store(true)
	}
	g.mu.Unlock()
	g.wake()
}

// wake makes all waiters check their condition again.
func (g *appendGate) wake() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wakeCh != nil {
		close(g.wakeCh)
		g.wakeCh = nil
	}
}

// watch returns a channel that the next wake closes, and a non-nil error if the log has stopped.
func (g *appendGate) watch() (<-chan struct{}, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wakeCh == nil {
		g.wakeCh = make(chan struct{})
	}
	return g.wakeCh, g.err
}

// Wait applies backpressure to a publisher that is about to append n bytes. It blocks while more
// than 8 MiB are unsynced, and while the disk has, or may have, no space for another segment. It
// returns nil when the publisher may proceed, ErrStopped if stop is closed, and otherwise the error
// that stopped the log. Wait must not be called with a queue locked, because consumers need the
// queue to free space. Settles are appended without calling Wait.
func (l *Log) Wait(n int, stop <-chan struct{}) error {
	for {
		if l.canAppend(n) {
			return l.stopErr()
		}
		changed, err := l.space.watch()
		if err != nil {
			return err
		}
		if l.canAppend(n) { // the state changed before watch
			continue
		}
		l.mu.Lock()
		l.requestSyncLocked(l.end)
		l.mu.Unlock()
		select {
		case <-changed:
		case <-stop:
			return ErrStopped
		}
	}
}

// Backlogged reports whether Wait would block.
func (l *Log) Backlogged() bool { return !l.canAppend(0) && !l.space.stopped.Load() }

func (l *Log) canAppend(n int) bool {
	backlog := l.backlog.Load()
	return !l.space.isFull() && (backlog == 0 || backlog+int64(n) <= maxBacklog) && !l.isSpaceUncertain()
}

// ampleFreeSpace is the free disk space above which preallocation is assumed to succeed.
const ampleFreeSpace = 1 << 30

// isSpaceUncertain reports whether the disk may lack space for the files that follow the active
// segment. Publishers must not fill the active segment until their preallocation has succeeded or
// failed: on a full disk, the rest of the active segment is the space for settles, without which
// nothing can be reclaimed.
//
// Half of the active segment stays free even if the disk seems to have some space, because btrfs
// accounts for an allocation only after a delay.
func (l *Log) isSpaceUncertain() bool {
	if !l.space.preallocPending.Load() {
		return false
	}
	free, err := l.files.fs.Free()
	if err != nil || free >= ampleFreeSpace {
		return false
	}
	if free < l.opts.SegmentSize {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	active := l.segs.active()
	return active.allocated.Load() == 0 || int64(offsetOf(l.end)) > active.size/2
}

// stopErr returns the error that stopped the log, or nil.
func (l *Log) stopErr() error {
	if l.space.stopped.Load() {
		_, err := l.space.watch()
		return err
	}
	return nil
}

// ThrottleMove is called before n bytes of messages are moved from one queue to another. It blocks
// while more than 4 MiB are unsynced, and returns true if the disk has no space for the move now. A
// full disk alone blocks publishers but not moves, because a move also settles its messages and so
// eventually frees space.
func (l *Log) ThrottleMove(n int) bool {
	if l.waitForBacklog(); l.backlog.Load() > maxBacklog/2 {
		return true
	}
	// Until preallocation has caught up, the disk may be full without the log knowing it.
	hasSpace := n <= maxSmallAppend && !l.space.isFull() && !l.isSpaceUncertain()
	if hasSpace || l.tryGrant(int64(max(n, maxSmallAppend)), false) {
		return false
	}
	l.wakeCleaner() // to preallocate the demanded space
	return true
}

// waitForBacklog blocks until at most 4 MiB are unsynced, the disk is full, or the log has stopped.
func (l *Log) waitForBacklog() {
	done := func() bool { return l.backlog.Load() <= maxBacklog/2 || l.space.isFull() }
	for !done() {
		changed, err := l.space.watch()
		if err != nil {
			return
		}
		if done() { // the state changed before watch
			return
		}
		l.mu.Lock()
		l.requestSyncLocked(l.end)
		l.mu.Unlock()
		<-changed
	}
}

package persistence

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/leveretmq/leveret/internal/diskwait"
)

// Messages from other nodes cannot block their connection as publishers do, because votes and acknowledgements share
// it. Nor may they be appended without space: the log would stall, with the settles that could free some behind them.
// Their receiver therefore asks first, and sets them aside if it must.

// Room tells how well an append fits on the disk.
type Room uint8

// The values of Room.
const (
	NoRoom     Room = iota // it would leave no space for settles
	ScarceRoom             // it would leave the cleaner too little space for its copies
	EnoughRoom
)

// remoteDemandTimeout is the demandTimeout of Demand. A leader repeats its entries every few seconds.
const remoteDemandTimeout = 10 * time.Second

// admission is the state of Room and Admit.
type admission struct {
	reads diskwait.Group
	// alarms runs OnFull for Demand, whose callers hold locks. alarming is set meanwhile.
	alarms   sync.WaitGroup
	alarming atomic.Bool
	// In Unix nanoseconds: until when the free space counts as ample, and when Admit last logged a refusal.
	ampleUntil, warnedAt atomic.Int64
}

// Room tells whether n bytes fit in the preallocated files and the free space. It asks the disk only if the files are
// too small, and then waits at most diskwait.Limit.
func (l *Log) Room(n int) Room {
	l.mu.Lock()
	left := l.availableLocked(int64(n)) + l.files.lastSpareBytes.Load() - l.reserved - int64(n) - l.settleSpace()
	copySize := max(l.segs.active().size, l.opts.SegmentSize) // saves a search through the segments
	if left < copySize {
		copySize = l.maxSegmentLiveLocked()
	}
	l.mu.Unlock()
	if left < copySize {
		left += l.freeSpace()
	}
	switch {
	case left >= copySize:
		return EnoughRoom
	case left >= 0:
		return ScarceRoom
	}
	return NoRoom
}

// settleSpace is what appends that can wait leave to those that cannot.
func (l *Log) settleSpace() int64 { return min(maxSmallAppend, l.opts.SegmentSize/4) }

// freeSpace takes a disk that does not respond for one with ample space.
func (l *Log) freeSpace() int64 {
	a, began := &l.admission, time.Now()
	if until := a.ampleUntil.Load(); began.UnixNano() < until && until-began.UnixNano() < int64(time.Minute) {
		return ampleFreeSpace
	}
	free, ok := diskwait.Read(&a.reads, func() int64 {
		if free, err := l.files.fs.Free(); err == nil {
			return free
		}
		return ampleFreeSpace
	})
	if ok && free < ampleFreeSpace {
		return free
	}
	a.ampleUntil.Store(time.Now().Add(100*time.Millisecond + 20*time.Since(began)).UnixNano())
	return ampleFreeSpace
}

// Demand is for an append that has found less than EnoughRoom. It raises the disk alarm without waiting for the
// cleaner's next preallocation, and keeps it raised for a while unless space is freed.
func (l *Log) Demand(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recordDemandLocked(int64(n)+l.maxSegmentLiveLocked()+l.settleSpace(), remoteDemandTimeout)
	if a := &l.admission; !l.stopped && !l.space.isFull() && !a.alarming.Swap(true) {
		a.alarms.Go(func() {
			defer a.alarming.Store(false)
			l.setFull(true, syscall.ENOSPC)
		})
	}
}

// Admit reports whether n bytes of messages that another node has forwarded may be appended. If not, the caller keeps
// them in memory, where they can be lost, and asks again. Admit therefore refuses only as the last resort.
func (l *Log) Admit(n int) bool {
	room := l.Room(n)
	if room != EnoughRoom {
		l.Demand(n)
	}
	if room != NoRoom {
		return true
	}
	if now := time.Now().UnixNano(); now-l.admission.warnedAt.Load() >= int64(time.Minute) {
		l.admission.warnedAt.Store(now)
		l.opts.Logger.LogAttrs(context.Background(), slog.LevelWarn,
			"the disk is full; messages that were published through other nodes are waiting. Free disk space on this node",
			slog.Int("bytes", n))
	}
	return false
}

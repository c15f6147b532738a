package remote

import (
	"sync/atomic"
	"time"
)

// A delivery of a replicated queue occupies its consumer's window until it is committed. A window of
// windowSize would limit the consumer to 256 KiB per replication round, while a publisher may send
// 16 MiB. The consumer's node therefore enlarges the window of a consumer that reads fast, by
// returning more bytes in msgWindowUpdate than the consumer has accepted.
const (
	maxWindowSize = 8 << 20
	// maxWindowGrowth limits what all windows of a node together may exceed windowSize by. It bounds
	// the memory that the node needs if all its fast consumers stop reading.
	maxWindowGrowth = 128 << 20
	// A window doubles when its consumer accepts a whole window within windowPeriod, and halves after
	// a period with less than a quarter.
	windowPeriod = 200 * time.Millisecond
	// minWindowUpdate is the least that a msgWindowUpdate returns. It must be below windowSize.
	minWindowUpdate = windowSize / 4
)

// windowBudget counts the bytes by which the windows of a node exceed windowSize.
type windowBudget struct{ used atomic.Int64 }

// take reserves n bytes, and reports whether they were available.
func (b *windowBudget) take(n int64) bool {
	if b.used.Add(n) > maxWindowGrowth {
		b.used.Add(-n)
		return false
	}
	return true
}

// receiveWindow is the window of a replicated queue's consumer, on the consumer's node. Client.mu
// guards it.
type receiveWindow struct {
	growth      int64 // the window's size minus windowSize
	unreturned  int64 // bytes that the leader has not been told of; negative after the window shrinks
	accepted    int64 // bytes since periodStart
	periodStart time.Time
	closed      bool // the consumer was removed, and has no part of the budget
}

// accept records that the consumer has accepted n bytes, and returns how many bytes to return to the
// leader now, or 0.
func (w *receiveWindow) accept(n int64, budget *windowBudget) (update int64) {
	w.accepted += n
	if w.unreturned += n; w.unreturned < minWindowUpdate {
		return 0
	}
	size, now := windowSize+w.growth, time.Now()
	switch elapsed := now.Sub(w.periodStart); {
	case elapsed <= windowPeriod && w.accepted < size:
	case elapsed <= windowPeriod:
		if size < maxWindowSize && !w.closed && budget.take(size) {
			w.growth, w.unreturned = w.growth+size, w.unreturned+size
		}
		w.accepted, w.periodStart = 0, now
	default:
		if w.accepted < size/4 && w.growth > 0 {
			w.growth, w.unreturned = w.growth-size/2, w.unreturned-size/2
			budget.used.Add(-size / 2)
		}
		w.accepted, w.periodStart = 0, now
	}
	update = max(w.unreturned, 0)
	w.unreturned -= update
	return update
}

// reset returns the window to windowSize, with which a new leader starts.
func (w *receiveWindow) reset(budget *windowBudget) {
	budget.used.Add(-w.growth)
	*w = receiveWindow{closed: w.closed}
}

// close returns the window's part of the budget permanently.
func (w *receiveWindow) close(budget *windowBudget) {
	w.closed = true
	w.reset(budget)
}

package remote

import (
	"encoding/binary"
	"sync/atomic"
	"time"
)

// A delivery of a replicated queue occupies its consumer's window until it is committed. A window of
// windowSize would limit the consumer to 256 KiB per replication round, while a publisher may send
// 16 MiB. The consumer's node therefore enlarges the window of a consumer that reads fast, by granting
// more bytes in msgWindowUpdate than the consumer has accepted. A negative grant takes them back.
const (
	maxWindowSize = 8 << 20
	// maxWindowGrowth limits what all windows of a node together may exceed windowSize by, and with
	// that the deliveries that the node buffers if its fast consumers stop reading.
	maxWindowGrowth = 128 << 20
	// A window doubles when its consumer accepts a whole window within growthPeriod. It returns to
	// windowSize when the consumer accepts less than that in shrinkPeriod.
	growthPeriod = 200 * time.Millisecond
	shrinkPeriod = 2 * time.Second
	// minWindowUpdate is the least that a msgWindowUpdate grants. It must be below windowSize.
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
	growth        int64 // the window's size minus windowSize
	pendingCredit int64 // bytes that the leader has not been granted yet
	accepted      int64 // bytes since periodStart
	periodStart   time.Time
	sinceCheck    int64       // bytes accepted since shrinkTimer was started
	shrinkTimer   *time.Timer // runs while growth is positive; resetWindow stops it
}

// creditFor records that the consumer has accepted n bytes, and returns how many bytes to grant the
// leader now, or 0. Client.mu must be held.
func (cp *consumerProxy) creditFor(n int64) (credit int64) {
	w := &cp.resume.window
	w.accepted, w.sinceCheck = w.accepted+n, w.sinceCheck+n
	if w.pendingCredit += n; w.pendingCredit < minWindowUpdate {
		return 0
	}
	size, now := windowSize+w.growth, time.Now()
	if inTime := now.Sub(w.periodStart) <= growthPeriod; !inTime || w.accepted >= size {
		isAttached := cp.remote.consumers[cp.consumer.RemoteID()] == cp
		if inTime && isAttached && size < maxWindowSize && cp.remote.leaderClient.node.windows.take(size) {
			w.growth, w.pendingCredit = w.growth+size, w.pendingCredit+size
			if w.shrinkTimer == nil {
				w.sinceCheck, w.shrinkTimer = 0, time.AfterFunc(shrinkPeriod, cp.shrinkIfSlow)
			}
		}
		w.accepted, w.periodStart = 0, now
	}
	credit, w.pendingCredit = w.pendingCredit, 0
	return credit
}

// shrinkIfSlow takes back the growth of a window that its consumer no longer needs. Buffered
// deliveries keep their part of the budget.
func (cp *consumerProxy) shrinkIfSlow() {
	cp.remote.mu.Lock()
	defer cp.remote.mu.Unlock()
	w := &cp.resume.window
	switch {
	case w.shrinkTimer == nil:
	case w.sinceCheck >= windowSize+w.growth || cp.resume.bufferedBytes > windowSize:
		w.sinceCheck = 0
		w.shrinkTimer.Reset(shrinkPeriod)
	default:
		cp.sendCreditLocked(w.pendingCredit-w.growth, 0)
		cp.resetWindow()
	}
}

// resetWindow returns the window to windowSize, with which a new leader starts, and releases its part
// of the budget. Client.mu must be held.
func (cp *consumerProxy) resetWindow() {
	w := &cp.resume.window
	if w.shrinkTimer != nil {
		w.shrinkTimer.Stop()
	}
	cp.remote.leaderClient.node.windows.used.Add(-w.growth)
	*w = receiveWindow{}
}

// sendWindowUpdate tells the queue that the consumer has accepted the deliveries up to last, which
// frees that much of the window.
func (cp *consumerProxy) sendWindowUpdate(freed int64, last uint64) {
	cp.remote.mu.Lock()
	defer cp.remote.mu.Unlock()
	cp.received = max(cp.received, last)
	if cp.resume != nil {
		cp.resume.bufferedBytes -= freed
		cp.resume.acceptedID = max(cp.resume.acceptedID, last)
		if freed = cp.creditFor(freed); freed == 0 {
			return
		}
	}
	cp.sendCreditLocked(freed, last)
}

// sendCreditLocked sends a msgWindowUpdate. The credit is a signed number.
func (cp *consumerProxy) sendCreditLocked(credit int64, last uint64) {
	_ = cp.remote.sender.Send(msgWindowUpdate, func(dst []byte) []byte {
		return binary.AppendUvarint(binary.AppendUvarint(cp.appendID(dst), uint64(credit)), last)
	})
}

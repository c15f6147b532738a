package broker

import (
	"container/list"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/shrink"
	"github.com/leveretmq/leveret/queue"
)

// dedupSweepDelay is how long an expired key may wait for a publish to evict it. It lets one sweep evict many keys.
const dedupSweepDelay = time.Minute

// dedupExpiry frees expired keys while nothing is published, as during an alarm that the keys themselves have caused.
// dedup.mu guards its fields, except for sweeping.
type dedupExpiry struct {
	sweeping  sync.Mutex // held during a sweep, so that none follows close; taken before a queue's mutex
	stopTimer func() bool
	timerFor  int64 // the expiry that the timer follows
	unordered bool  // a key expires before an older one
	peak      int   // the most keys that the map has held
	closed    bool
	wake      func() // makes a leader settle the stale records; nil otherwise
}

// noteExpiry sets the timer for a key that is about to be added. d.mu must be held.
func (d *dedup) noteExpiry(until, now int64) {
	if last := d.order.Back(); last != nil && until < last.Value.(*dedupEntry).expiresAt {
		d.unordered = true
	}
	d.peak = max(d.peak, len(d.entries))
	d.armLocked(until, now)
}

func (d *dedup) armLocked(until, now int64) {
	if until == neverExpires || d.closed || d.stopTimer != nil && d.timerFor <= until {
		return
	}
	if d.stopTimer != nil {
		d.stopTimer()
	}
	d.timerFor, d.stopTimer = until, d.clock.source.AfterFunc(time.Duration(until-now)+dedupSweepDelay, d.sweep)
}

// sweep is the timer's callback.
func (d *dedup) sweep() {
	d.sweeping.Lock()
	defer d.sweeping.Unlock()
	switch hasStale := d.forgetExpired(); {
	case !hasStale:
	case d.wake != nil:
		d.wake()
	default:
		batch := queue.NewBatch()
		d.settleStale(batch)
		batch.Commit(nil) // to the queue's own log
	}
}

// forgetExpired reports whether there are records to settle.
func (d *dedup) forgetExpired() (hasStale bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.stopTimer = nil; d.closed {
		return false
	}
	now, earliest := d.now(), int64(neverExpires)
	var next *list.Element
	for at := d.order.Front(); at != nil; at = next {
		e := at.Value.(*dedupEntry)
		if next = at.Next(); e.expiresAt <= now {
			d.forget(e)
		} else if earliest = min(earliest, e.expiresAt); !d.unordered {
			break
		}
	}
	if shrink.IsDue(len(d.entries), &d.peak) {
		d.entries = shrink.Map(d.entries)
	}
	d.unordered = d.unordered && len(d.entries) > 0
	d.armLocked(earliest, now)
	return len(d.stale) > 0
}

// close stops the timer, and waits for a sweep.
func (d *dedup) close() {
	d.sweeping.Lock()
	defer d.sweeping.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed = true; d.stopTimer != nil {
		d.stopTimer()
	}
}

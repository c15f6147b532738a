package broker

import (
	"sync/atomic"
	"time"
)

// lowDiskGrace is how long a node that is low on disk waits for the metadata before it applies the limits that it
// knows. It may need the space to catch up.
const lowDiskGrace = time.Minute

// limitGate holds back retention and compaction while the cluster may have raised a limit without this node.
type limitGate struct {
	opt    *Options
	alarms *Alarms

	// caughtUp is set once the node has had the write lock. A lease alone may come from a node that is also starting.
	caughtUp   atomic.Bool
	staleSince atomic.Pointer[time.Time] // nil unless the last check has found the limits stale
	checkedAt  atomic.Int64              // the time of that check, in Unix nanoseconds
}

// isStale implements queue.RetentionOptions.Stale. It takes no lock.
func (g *limitGate) isStale() bool {
	since := g.staleSince.Load()
	if log := g.opt.MetadataLog; log == nil || g.caughtUp.Load() && log.HasLease() {
		if since != nil {
			g.staleSince.Store(nil)
		}
		return false
	}
	// A waiting stream asks all the time, so a long silence has ended the earlier wait.
	now := g.opt.Clock.Now()
	if last := g.checkedAt.Swap(now.UnixNano()); since == nil || now.Sub(time.Unix(0, last)) > 2*lowDiskGrace {
		g.staleSince.Store(new(now))
		return true
	}
	return !g.alarms.lowOnDisk.Load() || now.Sub(*since) < lowDiskGrace
}

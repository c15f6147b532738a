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
}

// isStale implements queue.RetentionOptions.Stale. It takes no lock.
func (g *limitGate) isStale() bool {
	since := g.staleSince.Load()
	switch log := g.opt.MetadataLog; {
	case log == nil || g.caughtUp.Load() && log.HasLease():
		if since != nil {
			g.staleSince.Store(nil)
		}
		return false
	case since == nil:
		g.staleSince.Store(new(g.opt.Clock.Now()))
		return true
	}
	return !g.alarms.lowOnDisk.Load() || g.opt.Clock.Now().Sub(*since) < lowDiskGrace
}

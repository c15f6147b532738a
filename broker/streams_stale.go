package broker

import "sync/atomic"

// limitGate holds back retention and compaction while the cluster may have raised a limit without this node. A full
// disk is no exception: an operator can free space, but cannot bring back messages.
type limitGate struct {
	opt *Options
	// caughtUp is set once the node has had the write lock. A lease alone may come from a node that is also starting.
	caughtUp atomic.Bool
}

// isStale implements queue.RetentionOptions.Stale. It takes no lock.
func (g *limitGate) isStale() bool {
	log := g.opt.MetadataLog
	return log != nil && !(g.caughtUp.Load() && log.HasLease())
}

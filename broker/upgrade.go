package broker

import (
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

// upgradeRetryInterval is how often a node tries to store its migrated definitions.
const upgradeRetryInterval = 2 * time.Second

// storeMigrated returns the changes that store what package upgrade has migrated in memory. It waits for the cluster
// version, because a node of the previous release would refuse the redeclarations and imports that still have a removed
// setting. mu must be held.
func (b *Broker) storeMigrated() []meta.Change {
	if len(b.migrated) == 0 {
		return nil
	}
	if b.opt.MetadataLog != nil { // the change can also be rolled back
		b.opt.Clock.AfterFunc(upgradeRetryInterval, b.retryMigrated)
	}
	if b.Version.MixedCluster() {
		return nil
	}
	cs, log := b.migrated.Store(b.meta, b.opt.Logger)
	b.updates.onCommit(log)
	return cs
}

func (b *Broker) retryMigrated() {
	select {
	case <-b.closing:
		return
	default:
	}
	hasRun := false
	b.updates.updateTopology(internalUser, func(error) {
		if !hasRun { // there is no majority
			b.opt.Clock.AfterFunc(upgradeRetryInterval, b.retryMigrated)
		}
	}, func() (uint64, []meta.Change, error) {
		hasRun = true
		return 0, b.storeMigrated(), nil
	})
}

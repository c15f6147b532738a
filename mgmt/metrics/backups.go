package metrics

import (
	"time"

	"github.com/leveretmq/leveret/service/backup"
)

// backups writes the age of the node's last backups, which is a Leveret extension.
func (x *scrape) backups() {
	x.family("backup_age_seconds", gauge, "Age of this node's data in its last complete backup, by scope: cluster or node")
	last := x.src.Backups.Last()
	for _, scope := range []backup.Scope{backup.ScopeCluster, backup.ScopeNode} {
		if at, ok := last[scope]; ok {
			x.sample("backup_age_seconds", label("scope", string(scope)), max(0, time.Since(at).Seconds()))
		}
	}
}

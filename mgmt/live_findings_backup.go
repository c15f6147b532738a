package mgmt

import (
	"time"

	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// firstBackupPeriod is how long a standalone node runs before it counts as more than a trial.
// A daily job has run by then.
const firstBackupPeriod = 26 * time.Hour

// backupFindings reports a node with stored data that was never backed up.
func (d *diagnosis) backupFindings() []diagnose.Finding {
	isTrial := len(d.broker.Nodes.List()) <= 1 && time.Since(d.node.Started) < firstBackupPeriod
	if d.backups == nil || isTrial || len(d.backups.Last()) > 0 {
		return nil
	}
	return []diagnose.Finding{diagnose.New("no_backup")}
}

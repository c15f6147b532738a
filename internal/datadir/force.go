package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/persistence"
)

// ForceStart makes the next start of a stopped node use the data in its directory dir, even if
// other nodes have seen newer data from it. Call it for every node after restoring all nodes from
// backups or snapshots. It does nothing for a node that has never been in a cluster. It corresponds
// to rabbitmqctl force_boot.
func ForceStart(dir string) error {
	return requestForcedStart(dir, "")
}

// ForceStartAlone makes the next start of a stopped node continue as a single-node cluster. Use it
// only if all other nodes are permanently lost: they must not come back with their data. That start
// deletes the queues that [ForceStartAloneLosses] lists, and suspends recurring schedules and links to
// other brokers until `leveret ctl resume_links`. A standalone node stays standalone, and is no longer
// stopped by a cluster that lists its name; see cluster.ForgottenError.
func ForceStartAlone(dir string) error { return requestForcedStart(dir, cluster.ForceAlone) }

// ForceStartAloneLosses returns the queues that the next start would delete after a call of
// [ForceStartAlone]. The node must be stopped.
func ForceStartAloneLosses(dir string) ([]broker.QueueLoss, error) {
	return WithMeta(dir, cluster.ForceAloneLosses)
}

// requestForcedStart writes the force file if dir belongs to a cluster node.
func requestForcedStart(dir, mode string) error {
	// A standalone node and a restored backup both lack the WAL; the metadata tells them apart.
	if _, err := os.Stat(filepath.Join(dir, "cluster", "changes")); errors.Is(err, fs.ErrNotExist) {
		switch member, err := WithMeta(dir, cluster.IsMember); {
		case Damaged(err): // Start will report the corruption
			return nil
		case err != nil:
			return err
		case !member:
			if _, err := os.Stat(filepath.Join(dir, "meta.db")); err != nil || mode != cluster.ForceAlone {
				return nil
			}
			return writeForceFile(dir, cluster.LeftFile, mode)
		}
	}
	// The data may be older than the archive, and a former cluster may still be using the archive.
	if err := markRestored(dir, mode == cluster.ForceAlone); err != nil {
		return err
	}
	return writeForceFile(dir, cluster.ForceFile, mode)
}

// writeForceFile durably writes mode to cluster.ForceFile or cluster.LeftFile. The file appears complete or not at
// all, because an empty one is an instruction too.
func writeForceFile(dir, file, mode string) error {
	disk, temporary := persistence.OS(dir), file+".new"
	name := filepath.Join(dir, temporary)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	_ = os.Remove(name) // a killed command may have left it, with another owner
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(mode)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = disk.Rename(temporary, file)
	}
	if err != nil {
		_ = os.Remove(name) // nothing reads it
		return err
	}
	return errors.Join(disk.SyncDir("cluster"), disk.SyncDir("."))
}

// AloneMark is the line of persistence.RestoredFile that force_boot --alone adds.
const AloneMark = "alone\n"

// markRestored makes the next start of the node in dir turn on the read-only mode of the archive. If alone is set, that
// start also suspends links and schedules.
func markRestored(dir string, alone bool) error {
	f, err := os.OpenFile(filepath.Join(dir, persistence.RestoredFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	if alone {
		_, err = f.WriteString(AloneMark)
	}
	return errors.Join(err, f.Sync(), f.Close(), persistence.OS(dir).SyncDir("."))
}

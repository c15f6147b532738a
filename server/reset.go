package server

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/persistence"
)

// Reset deletes a node's messages and metadata from the data directory dir, so that its next start
// is a first boot. Log files are kept. Reset returns an error if a running node uses the directory.
// [ResetLosses] lists the queues that it deletes.
func Reset(dir string) error {
	lock, err := persistence.LockDir(dir)
	if err != nil {
		return err
	}
	_, statErr := os.Stat(filepath.Join(dir, "cluster"))
	var errs []error
	// The metadata is removed last, because a node refuses to start on a log without metadata.
	for _, name := range []string{persistence.IndexDir, "log", "stream", "cluster", persistence.RestoredFile,
		"meta.db"} {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
	}
	if err = errors.Join(errs...); err == nil && statErr == nil { // the node was in a cluster
		err = writeForceFile(dir, cluster.ForceFile, cluster.ForceReset)
	}
	return errors.Join(err, lock.Close())
}

// ForceStart makes the next start of a stopped node use the data in its directory dir, even if
// other nodes have seen newer data from it. Call it for every node after restoring all nodes from
// backups or snapshots. It does nothing for a node that has never been in a cluster. It corresponds
// to rabbitmqctl force_boot.
func ForceStart(dir string) error {
	return requestForcedStart(dir, "")
}

// ForceStartAlone makes the next start of a stopped node continue as a single-node cluster. Use it
// only if all other nodes are permanently lost: they must not come back with their data. That start
// deletes the queues that [ForceStartAloneLosses] lists. A standalone node stays standalone, and is no
// longer stopped by a cluster that lists its name; see [Forgotten].
func ForceStartAlone(dir string) error { return requestForcedStart(dir, cluster.ForceAlone) }

// requestForcedStart writes the force file if dir belongs to a cluster node.
func requestForcedStart(dir, mode string) error {
	// A standalone node and a restored backup both lack the WAL; the metadata tells them apart.
	if _, err := os.Stat(filepath.Join(dir, "cluster", "changes")); errors.Is(err, fs.ErrNotExist) {
		switch member, err := readStoppedMeta(dir, cluster.IsMember); {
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
	if err := markRestored(dir); err != nil {
		return err
	}
	return writeForceFile(dir, cluster.ForceFile, mode)
}

// writeForceFile durably writes mode to cluster.ForceFile or cluster.LeftFile.
func writeForceFile(dir, file, mode string) error {
	name := filepath.Join(dir, file)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(mode)
	return errors.Join(err, f.Sync(), f.Close(), persistence.OS(dir).SyncDir("cluster"),
		persistence.OS(dir).SyncDir("."))
}

// readStoppedMeta calls read with the metadata of a stopped node. It returns the zero value if the
// directory has no metadata.
func readStoppedMeta[T any](dir string, read func(persistence.Meta) (T, error)) (result T, err error) {
	name := filepath.Join(dir, "meta.db")
	if _, err := os.Stat(name); errors.Is(err, fs.ErrNotExist) {
		return result, nil
	}
	lock, err := persistence.LockDir(dir)
	if err != nil {
		return result, err
	}
	store, err := persistence.OpenMeta(name)
	if err != nil {
		return result, errors.Join(err, lock.Close())
	}
	result, err = read(store)
	return result, errors.Join(err, store.Close(), lock.Close())
}

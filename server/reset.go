package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/persistence"
)

// A reset takes effect in one step that needs no free space: the metadata file gets one of these names. The file stays
// until everything else is deleted, so that the next start can finish the reset.
const (
	resetMarker       = "reset-incomplete"
	memberResetMarker = "reset-incomplete-member" // the node was in a cluster
)

// Reset deletes a node's messages and metadata from the data directory dir, so that its next start
// is a first boot. Text logs are kept, except in the subdirectory "log". Reset returns an error if a
// running node uses the directory. [ResetLosses] lists the queues that it deletes. If Reset is
// interrupted, either it has deleted nothing, or the next start finishes it.
func Reset(dir string) error { return reset(dir, os.RemoveAll) }

func reset(dir string, removeAll func(string) error) error {
	lock, err := persistence.LockDir(dir)
	if err != nil {
		return err
	}
	if _, err = finishReset(dir, removeAll); err == nil { // finish an earlier reset first
		err = beginReset(dir)
	}
	if err == nil {
		_, err = finishReset(dir, removeAll)
	}
	return errors.Join(err, lock.Close())
}

func beginReset(dir string) error {
	marker := resetMarker
	if _, err := os.Stat(filepath.Join(dir, "cluster")); err == nil {
		marker = memberResetMarker
	}
	err := persistence.OS(dir).Rename("meta.db", marker)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.WriteFile(filepath.Join(dir, marker), nil, 0o600)
	}
	return err
}

// findReset returns the name of the reset marker in dir, or "". unfinished is false for a marker beside a metadata
// file: an older build has used the directory since, or someone has copied data into it, and that data must stay.
func findReset(dir string) (marker string, unfinished bool) {
	for _, name := range []string{memberResetMarker, resetMarker} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			_, err = os.Lstat(filepath.Join(dir, "meta.db"))
			return name, errors.Is(err, fs.ErrNotExist)
		}
	}
	return "", false
}

// finishReset completes a reset that has begun, if there is one. The caller holds the lock of dir.
func finishReset(dir string, removeAll func(string) error) (finished bool, err error) {
	marker, unfinished := findReset(dir)
	if marker == "" {
		return false, nil
	}
	if unfinished {
		err = deleteData(dir, removeAll)
	}
	if err == nil && unfinished && marker == memberResetMarker {
		err = writeForceFile(dir, cluster.ForceFile, cluster.ForceReset)
		// The data is gone, so the old metadata in the marker is of no use.
		if persistence.IsNoSpace(err) && os.Truncate(filepath.Join(dir, marker), 0) == nil {
			err = writeForceFile(dir, cluster.ForceFile, cluster.ForceReset)
		}
	}
	if err == nil {
		err = removeAll(filepath.Join(dir, marker))
	}
	if err == nil {
		err = persistence.OS(dir).SyncDir(".")
	}
	if err != nil {
		return false, fmt.Errorf("finish the reset of %s: %w; remove the cause, and start the node again", dir, err)
	}
	return unfinished, nil
}

// finishResetAtStart completes an interrupted reset, unless the start has promised to delete nothing.
func (s *Server) finishResetAtStart() error {
	dir := s.opt.DataDir
	if marker, unfinished := findReset(dir); unfinished && s.opt.Salvage {
		return fmt.Errorf("a reset of %s was interrupted and may have deleted messages; to recover the remaining data, "+
			"rename %s to meta.db in that directory and start again; to finish the reset, start without --salvage "+
			"(Options.Salvage)", dir, marker)
	}
	finished, err := finishReset(dir, os.RemoveAll)
	if finished {
		s.opt.Logger.Warn("finished an interrupted reset; the node has no data", "dir", dir)
	}
	return err
}

// deleteData durably deletes what a reset deletes besides the metadata.
func deleteData(dir string, removeAll func(string) error) error {
	disk := persistence.OS(dir)
	if err := disk.SyncDir("."); err != nil { // no deletion may become durable before the marker
		return err
	}
	for _, name := range []string{persistence.IndexDir, "log", "stream", "cluster", persistence.RestoredFile,
		persistence.ScanFile} {
		err := removeAll(filepath.Join(dir, name))
		if left, readErr := os.ReadDir(filepath.Join(dir, name)); readErr == nil && len(left) == 0 {
			err = disk.SyncDir(name) // a mount point can only be emptied
		}
		if err != nil {
			return err
		}
	}
	return disk.SyncDir(".")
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
// deletes the queues that [ForceStartAloneLosses] lists, and suspends recurring schedules and links to
// other brokers until `leveret ctl resume_links`. A standalone node stays standalone, and is no longer
// stopped by a cluster that lists its name; see [Forgotten].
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

// QueueLoss describes a queue whose messages would be lost or put at risk by resetting or removing
// a node.
type QueueLoss = broker.QueueLoss

// ResetLosses returns the queues that [LeaveCluster] and [Reset] would delete or put at risk. The
// node must be stopped. A cluster member asks the other members, and relies on its own definitions
// if it cannot reach any. The result has no message counts; see [Server.MessageCounts].
func ResetLosses(ctx context.Context, o Options) ([]QueueLoss, error) {
	local, err := readStoppedMeta(o.DataDir, cluster.ResetLosses)
	if err != nil {
		return nil, err
	}
	if member, err := readStoppedMeta(o.DataDir, cluster.IsMember); err != nil || !member {
		return local, err
	}
	nodeOpts, cleanup, err := openOffline(ctx, o)
	if err != nil { // the node cannot contact the others, for example without the secret
		return local, nil
	}
	current, err := cluster.CorrectLosses(ctx, nodeOpts, local)
	return current, errors.Join(err, cleanup())
}

// ForceStartAloneLosses returns the queues that the next start would delete after a call of
// [ForceStartAlone]. The node must be stopped.
func ForceStartAloneLosses(dir string) ([]QueueLoss, error) {
	return readStoppedMeta(dir, cluster.ForceAloneLosses)
}

// ForgetNodeLosses returns the queues that [Server.ForgetNode] would delete or put at risk, or the
// error with which it would refuse. During a rolling upgrade the list also names the exchanges
// whose delayed messages are not replicated.
func (s *Server) ForgetNodeLosses(name string) ([]QueueLoss, error) {
	if s.clusterNode == nil {
		return nil, broker.ErrNoNode
	}
	losses, err := s.clusterNode.ForgetLosses(name)
	if err != nil {
		return nil, err
	}
	return append(losses, s.broker.UnreplicatedDelayedMessages()...), nil
}

// MessageCounts returns the number of messages in each queue that this node hosts or leads, keyed
// by QueueLoss.ID. After Shutdown it returns the final counts.
func (s *Server) MessageCounts() map[uint64]int { return s.broker.Views.MessageCounts() }

// LocalDelayedMessages returns one entry for each exchange with delayed messages that only this node
// stores. A reset deletes these messages. After Shutdown it returns the final counts.
func (s *Server) LocalDelayedMessages() []QueueLoss { return s.broker.LocalDelayedMessages() }

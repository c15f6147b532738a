package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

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
// running node uses the directory. server.ResetLosses lists the queues that it deletes. If Reset is
// interrupted, either it has deleted nothing, or the next start finishes it.
func Reset(dir string) error { return ResetWith(dir, os.RemoveAll) }

// ResetWith is Reset with another function in place of os.RemoveAll.
func ResetWith(dir string, removeAll func(string) error) error {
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
// file: someone has copied data into the directory since, and that data must stay.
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

// FinishReset completes an interrupted reset at a node's start, unless salvage promises to delete nothing. The caller
// holds the lock of dir.
func FinishReset(dir string, salvage bool, logger *slog.Logger) error {
	if marker, unfinished := findReset(dir); unfinished && salvage {
		return fmt.Errorf("a reset of %s was interrupted and may have deleted messages; to recover the remaining data, "+
			"rename %s to meta.db in that directory and start again; to finish the reset, start without --salvage "+
			"(Options.Salvage)", dir, marker)
	}
	finished, err := finishReset(dir, os.RemoveAll)
	if finished {
		logger.Warn("finished an interrupted reset; the node has no data", "dir", dir)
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

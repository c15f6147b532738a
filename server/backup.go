package server

import (
	"context"
	"errors"
	"io"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/persistence"
)

// backupGuard allows one backup at a time, and none after shutdown.
type backupGuard struct {
	running iolock.Mutex    // held during a backup, and permanently after stop
	ctx     context.Context // cancelled at shutdown; other background work uses it too
	cancel  context.CancelFunc
}

// stop cancels a running backup, waits for it to return and prevents further backups.
func (b *backupGuard) stop() {
	b.cancel()
	b.running.Lock()
}

// Backup writes an online backup of the node's data to w, as a tar archive that [Restore] accepts.
// The backup contains every message that was confirmed before the call, and no message whose
// acknowledgement had been synced to disk before the call.
//
// Only one backup can run at a time; a concurrent call returns persistence.ErrBackupInProgress. The
// message store cannot reclaim disk space while a backup runs. An in-memory node cannot be backed
// up.
func (s *Server) Backup(ctx context.Context, w io.Writer) error {
	if s.opt.DataDir == "" {
		return errors.New("cannot back up an in-memory node: it has no data directory")
	}
	if !s.backup.running.TryLock() { // also fails after shutdown
		return persistence.ErrBackupInProgress
	}
	defer s.backup.running.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(s.backup.ctx, cancel)()
	defer cancel()
	store := persistence.Store{Meta: s.meta, Log: s.log, Streams: s.streams}
	return store.Backup(ctx, w)
}

// Restore creates the data directory dir from an archive that [Server.Backup] wrote. The directory
// must be empty or missing. If Restore fails, for example because the archive is corrupt, it leaves
// the directory empty.
//
// The node that the backup came from may still be running. The restored node therefore only reads the
// object stores of Options.Archive, until an operator resumes the archive.
func Restore(dir string, backup io.Reader) error { return persistence.Restore(dir, backup) }

// Damaged reports whether an error from [Start] or [Inspect] was caused by corrupt or missing data.
// A node starts on such data only with Options.Salvage.
func Damaged(err error) bool {
	return errors.As(err, new(*persistence.CorruptionError)) || errors.As(err, new(*meta.CorruptionError))
}

// Inspect checks a data directory without starting a node on it. If a running process has locked
// the directory, held is true and nothing is checked. Otherwise err is the reason why a node could
// not start there, or nil if it could.
func Inspect(dir string) (held bool, err error) {
	err = persistence.Inspect(dir)
	if errors.Is(err, persistence.ErrLocked) {
		return true, nil
	}
	return false, err
}
